import { PROTO_IPV6_FRAGMENT } from '../core/net/ipv6-headers.ts';
import type { Packet } from '../core/net/packet.ts';
import {
  CONNECTION_BYTES,
  ConnectionRecords,
  LAST_SEEN,
  OWNER,
  RULE,
  VTEP_PORT,
} from './connections/connection-records.ts';
import {
  CLIENT_SIDE,
  type ConnectionTable,
  NO_CONNECTION,
} from './connections/connection-table.ts';
import { FlowKey, packOwner, scopeOf } from './connections/flow-key.ts';
import { ticksBetween, toTicks } from './connections/ticks.ts';
import { ACTION_FORWARD, ACTION_NONE, ACTION_RETURN, type Flow } from './flow.ts';
import type { Rewrite } from './nat.ts';
import type { Verdict } from './verdict.ts';

/** Maximum number of fragmented datagrams tracked at once, and their number per hash bucket. */
const DATAGRAMS_MAX = 2048;
const WAYS = 8;
/** Timeout of a fragmented datagram, equal to Linux's reassembly timeout `ipfrag_time`. */
const TIMEOUT_TICKS = toTicks(30_000);
/** Memory size of a {@link FragmentTable}. The memory of a new table must be zeroed. */
export const FRAGMENT_TABLE_BYTES: number = DATAGRAMS_MAX * CONNECTION_BYTES;

// An entry has the format of a connection's record, with the IP identification as the ports. These
// positions are its own.
const ACTION = 32;
const OUT_SCOPE = 33;
const FATE = 34;
const NEW_SOURCE = 36;
/** Position of the address after NAT, or of the VTEP of a return flow. */
const NEW_DESTINATION = 40;

/** Fates of a first fragment. Any other fate is twice its connection's slot, plus 1 for the client. */
export const FATE_UNKNOWN = -1;
export const FATE_REFUSED = -2;

/**
 * Decisions about first IP fragments. Later fragments carry no ports, and share the decision.
 *
 * The table is BOUNDED by {@link DATAGRAMS_MAX}: a full hash bucket evicts its oldest datagram.
 * Threads share it under the connection table's lock. Only the constructor allocates.
 */
export class FragmentTable {
  /** Fate of the datagram that {@link read} has looked up, and the rule that decided it. */
  fate: number = FATE_UNKNOWN;
  rule = 0;
  readonly #connections: ConnectionTable;
  readonly #records: ConnectionRecords;
  readonly #key = new FlowKey();

  constructor(
    connections: ConnectionTable,
    memory: ArrayBufferLike = new ArrayBuffer(FRAGMENT_TABLE_BYTES),
  ) {
    this.#connections = connections;
    this.#records = new ConnectionRecords(memory, 0, DATAGRAMS_MAX);
  }

  /** Copies the decision about the first fragment into `flow`, for a later fragment with `key`. */
  read(packet: Packet, key: FlowKey, flow: Flow): void {
    const records = this.#records;
    const slot = this.#lockAndFind(packet, key);
    const isKnown = records.matches(slot, this.#key, true) && this.#ageOf(slot) <= TIMEOUT_TICKS;
    flow.read(records, NO_CONNECTION, CLIENT_SIDE);
    this.fate = isKnown ? records.get(slot, FATE) : FATE_UNKNOWN;
    this.rule = records.get(slot, RULE);
    if (isKnown) flow.action = records.get(slot, ACTION);
    flow.outScope = records.get(slot, OUT_SCOPE);
    flow.vtepPort = records.get(slot, VTEP_PORT);
    records.readAddress(slot, NEW_SOURCE, flow.rewrite.source);
    records.readAddress(slot, NEW_DESTINATION, flow.rewrite.destination);
    flow.vtep.copy(flow.rewrite.destination);
    this.#connections.unlock();
  }

  /** Saves the verdict for a first fragment with `key`, and the NAT that `rewrite` has applied. */
  remember(packet: Packet, key: FlowKey, rewrite: Rewrite, verdict: Verdict): void {
    const records = this.#records;
    const slot = this.#lockAndFind(packet, key);
    const isReturn = verdict.kind === 'viaVtep';
    records.start(slot, this.#key, this.#connections);
    const action = verdict.changed ? ACTION_FORWARD : ACTION_NONE;
    records.set(slot, ACTION, isReturn ? ACTION_RETURN : action);
    records.set(slot, OUT_SCOPE, verdict.outScope);
    records.set(slot, FATE, FATE_UNKNOWN);
    records.set(slot, VTEP_PORT, verdict.vtepPort);
    records.setAddress(slot, NEW_SOURCE, rewrite.source);
    records.setAddress(slot, NEW_DESTINATION, isReturn ? verdict.vtep : rewrite.destination);
    this.#connections.unlock();
  }

  /** Adds the result of the rules to a first fragment that {@link remember} has saved. */
  judged(packet: Packet, key: FlowKey, fate: number, rule: number): void {
    const slot = this.#lockAndFind(packet, key);
    if (this.#records.matches(slot, this.#key, true)) {
      this.#records.set(slot, FATE, fate);
      this.#records.set(slot, RULE, rule);
    }
    this.#connections.unlock();
  }

  /**
   * Returns the entry of a fragment's datagram, or else the oldest entry of its bucket. IPv6
   * identifies a datagram by addresses and identification only (RFC 8200 section 4.5).
   */
  #lockAndFind(packet: Packet, { owner, source, destination }: FlowKey): number {
    const protocol = packet.family === 6 ? PROTO_IPV6_FRAGMENT : packet.protocol;
    const own = packOwner(scopeOf(owner), protocol);
    this.#key.set(own, source, destination, packet.identification | 0);
    const first = (this.#connections.hash(this.#key) & (DATAGRAMS_MAX / WAYS - 1)) * WAYS;
    let oldest = first;
    this.#connections.lock();
    for (let slot = first; slot < first + WAYS; slot++) {
      if (this.#records.matches(slot, this.#key, true)) return slot;
      if (this.#ageOf(slot) > this.#ageOf(oldest)) oldest = slot;
    }
    return oldest;
  }

  #ageOf(slot: number): number {
    if (this.#records.get(slot, OWNER) === 0) return TIMEOUT_TICKS + 1;
    return Math.abs(ticksBetween(this.#records.get(slot, LAST_SEEN), this.#connections.nowTicks));
  }
}
