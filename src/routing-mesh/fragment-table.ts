import { PROTO_IPV6_FRAGMENT } from '../core/net/ipv6-headers.ts';
import type { Packet } from '../core/net/packet.ts';
import { ACTION_FORWARD, ACTION_RETURN, type Flow, NO_SLOT } from './flow-entry.ts';
import { FlowKey, packOwner, scopeOf } from './flow-key.ts';
import { FlowTable, type FlowTableOptions, flowTableBytes } from './flow-table.ts';
import type { Rewrite } from './nat.ts';
import { FLOW_FRAGMENTS } from './tcp-tracking.ts';
import type { Verdict } from './verdict.ts';

/** Maximum number of fragmented datagrams tracked at once. */
const DATAGRAMS_MAX = 1024;
/** Memory size of a {@link FragmentTable}, in bytes. The memory of a new table must be zeroed. */
export const FRAGMENT_TABLE_BYTES: number = flowTableBytes(DATAGRAMS_MAX);

/**
 * Cache of the NAT and forwarding decision for each first IP fragment. Later fragments carry no
 * ports and reuse that decision. The cache is a flow table keyed by IP identification instead of
 * ports.
 *
 * The cache is BOUNDED by {@link DATAGRAMS_MAX}: a full hash bucket evicts the datagram that has
 * been idle longest. Threads can share the cache. It does not survive an agent restart. Only the
 * constructor allocates.
 */
export class FragmentTable {
  readonly #table: FlowTable;
  readonly #key = new FlowKey();

  /** @param options - Options with {@link FRAGMENT_TABLE_BYTES} of memory. */
  constructor(options: Omit<FlowTableOptions, 'capacity'>) {
    this.#table = new FlowTable({ ...options, capacity: DATAGRAMS_MAX });
  }

  /**
   * Copies the decision for a datagram's first fragment into `flow`. Returns false if that fragment
   * was not seen. `key` is that of the later fragment, and `now` is in ticks.
   */
  read(packet: Packet, key: FlowKey, now: number, flow: Flow): boolean {
    this.#table.now = now;
    this.#setKey(packet, key);
    return this.#table.read(this.#key, flow);
  }

  /**
   * Saves the decision for a first IP fragment, if the fragment was translated or sent to a VTEP.
   *
   * @param packet - The fragment after NAT.
   * @param key - Flow key of the fragment before NAT.
   * @param rewritten - Translation that was applied. Used only for a `forward` verdict.
   * @param now - Current time in ticks.
   */
  remember(packet: Packet, key: FlowKey, rewritten: Rewrite, verdict: Verdict, now: number): void {
    if (verdict.kind !== 'forward' && verdict.kind !== 'viaVtep') return;
    const table = this.#table;
    table.now = now;
    this.#setKey(packet, key);
    table.lock();
    const known = table.find(this.#key);
    if (known !== NO_SLOT) table.remove(known);
    const action = verdict.kind === 'forward' ? ACTION_FORWARD : ACTION_RETURN;
    const slot = table.insert(this.#key, action, NO_SLOT);
    table.entries.setStatus(slot, FLOW_FRAGMENTS);
    if (action === ACTION_FORWARD) table.entries.setRewrite(slot, rewritten, verdict.outScope);
    else table.entries.setVtep(slot, verdict.vtep, verdict.vtepPort);
    table.unlock();
  }

  /**
   * Builds the lookup key that all fragments of a datagram share. IPv6 identifies a datagram by
   * addresses and identification only (RFC 8200 section 4.5).
   */
  #setKey(packet: Packet, key: FlowKey): void {
    const protocol = packet.family === 6 ? PROTO_IPV6_FRAGMENT : packet.protocol;
    const owner = packOwner(scopeOf(key.owner), protocol);
    this.#key.set(owner, key.source, key.destination, packet.identification);
  }
}
