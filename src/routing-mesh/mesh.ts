import { AddressMap } from '../core/net/address-map.ts';
import type { AddressWords } from '../core/net/address-words.ts';
import type { Ip } from '../core/net/ip.ts';
import type { Packet } from '../core/net/packet.ts';
import type { DirectFlows } from './balancer.ts';
import { ACTION_FORWARD, Flow, NO_SLOT } from './flow-entry.ts';
import { FlowKey, scopeOf } from './flow-key.ts';
import { type FlowRecord, listFlows } from './flow-listing.ts';
import { FlowTable, type FlowTableOptions } from './flow-table.ts';
import { FRAGMENT_TABLE_BYTES, FragmentTable } from './fragment-table.ts';
import { endOrphanFlows, type IsGone } from './orphan-flows.ts';
import { PacketPath } from './packet-path.ts';
import {
  type BackendStatus,
  type MeshBackend,
  type MeshService,
  ServiceTable,
} from './service-table.ts';
import { FLOW_CLOSING, MARK_GONE, MARK_SERVER_FIN } from './tcp-tracking.ts';
import { TICK_MS, toTicks } from './ticks.ts';
import {
  HOST_SCOPE,
  type HostTarget,
  type Release,
  type Verdict,
  type VtepOrigin,
} from './verdict.ts';

/** Backend addresses of a service, by VNI. */
type BackendAddresses = ReadonlyMap<number, AddressMap<true>>;

export interface MeshOptions extends FlowTableOptions {
  /** Zeroed {@link FRAGMENT_TABLE_BYTES}, shared like the flow table. Private memory if absent. */
  readonly fragments?: Uint8Array;
}

/**
 * Routing mesh: load-balances packets to VIPs over backends, and routes the replies back to the
 * clients.
 * The data plane calls the mesh once per frame or superframe and executes the {@link Verdict}. The
 * mesh never sends or blocks, and never throws or allocates per packet.
 */
export class Mesh {
  readonly #services = new ServiceTable();
  readonly #flows: FlowTable;
  readonly #path: PacketPath;
  /**
   * Changed VIPs whose flows must still be checked for removed backends, by VNI or HOST_SCOPE. The
   * map is BOUNDED, because it is emptied after each batch of service updates.
   */
  #unmarked = new Map<number, AddressMap<BackendAddresses>>();
  #isBatch = false;
  readonly #replyKey = new FlowKey();

  /**
   * @param options - Memory of the flow table. Flows from an earlier run are kept. Each thread that
   *   shares the memory has its own routing mesh, services and counters.
   * @throws {RangeError} if the flow table's capacity, memory size, alignment or hash key length is
   *   invalid
   * @throws {Error} if this thread joins a shared table that the first thread has not initialized
   */
  constructor(options: MeshOptions) {
    this.#flows = new FlowTable(options);
    const { fragments: memory, hashKey, sharing } = options;
    const fragments =
      memory === undefined
        ? new FragmentTable({ memory: new Uint8Array(FRAGMENT_TABLE_BYTES), hashKey })
        : new FragmentTable({ memory, hashKey, ...(sharing && { sharing }) });
    this.#path = new PacketPath(this.#services, this.#flows, fragments);
  }

  /**
   * Adds or replaces a service. Scans the flow table if the backend addresses changed.
   *
   * Flows to a removed backend are marked. The client's next TCP packet gets a reset, and its next
   * UDP packet gets another backend. If the backend returns before that packet, it keeps its flows.
   *
   * @throws {RangeError} if a backend or the gateway is invalid; the service stays unchanged
   */
  setService(spec: MeshService): void {
    const { scope, vip } = spec;
    const before = this.#services.get(scope, vip);
    const service = this.#services.set(spec);
    if (before === undefined || !service.hasSameAddresses(before)) this.#changed(scope, vip);
  }

  /** Removes a service, as if all its backends were removed. Scans the flow table. */
  removeService(scope: number, vip: Ip): void {
    if (this.#services.delete(scope, vip)) this.#changed(scope, vip);
  }

  /** Runs `change` as one batch of updates, and scans the flow table only once at the end. */
  together(change: () => void): void {
    this.#isBatch = true;
    try {
      change();
    } finally {
      this.#isBatch = false;
      this.#markFlows();
    }
  }

  /** Checks whether `address` is a VIP in `scope`, a VNI or HOST_SCOPE. Allocates nothing. */
  isVip(scope: number, address: AddressWords): boolean {
    return this.#services.find(scope, address) !== undefined;
  }

  /** Returns a service's backends sorted by ID, or an empty list for an unknown service. */
  backends(scope: number, vip: Ip): readonly MeshBackend[] {
    return this.#services.get(scope, vip)?.backends ?? [];
  }

  /** Returns a service's backends with their counters, or an empty list for an unknown service. */
  backendStatus(scope: number, vip: Ip): readonly BackendStatus[] {
    return this.#services.get(scope, vip)?.status() ?? [];
  }

  get size(): number {
    return this.#services.size;
  }

  *services(): Generator<MeshService> {
    for (const { scope, vip, gateway, backends, balancing } of this.#services.values()) {
      yield { scope, vip, gateway, backends, ...(balancing && { balancing }) };
    }
  }

  /** True if the flow table and its flows were kept from an earlier run of the agent. */
  get attached(): boolean {
    return this.#flows.attached;
  }

  /** See {@link FlowTable.evictions}. */
  get evictions(): number {
    return this.#flows.evictions;
  }

  /** See {@link FlowTable.served}. */
  get served(): number {
    return this.#flows.served;
  }

  set served(time: number) {
    this.#flows.served = time;
  }

  /** Counts the flows of an IP protocol in all threads. The two directions count once. */
  activeFlows(protocol: number): number {
    return this.#flows.activeFlows(protocol);
  }

  /** Yields copies of all flow table entries. Allocates, so the packet loop must not call it. */
  flows(nowMs: number): Generator<FlowRecord> {
    this.#flows.now = toTicks(nowMs);
    return listFlows(this.#flows);
  }

  /** See {@link FlowTable.sweep}. `nowMs` is wall-clock time. */
  sweep(budget: number, nowMs: number): number {
    this.#flows.now = toTicks(nowMs);
    return this.#flows.sweep(budget);
  }

  /**
   * Computes the verdict for a packet from a local switch port, and applies NAT.
   *
   * @param packet - Headers parsed from `view`. NAT updates both the bytes and this object.
   * @param scope - VNI of the task's network, or HOST_SCOPE for the host interface.
   * @param partialChecksum - True if the frame carries `VIRTIO_NET_HDR_F_NEEDS_CSUM`.
   * @param nowMs - Wall-clock milliseconds since the epoch.
   * @param verdict - Output; all fields are overwritten.
   */
  fromLocal(
    packet: Packet,
    view: DataView,
    scope: number,
    partialChecksum: boolean,
    nowMs: number,
    verdict: Verdict,
  ): void {
    this.#path.fromLocal(packet, view, scope, partialChecksum, nowMs, verdict);
  }

  /**
   * Applies load balancing and NAT to a packet from the host to an overlay address, like
   * {@link Mesh.fromLocal}. Creates a flow between the host interface and the network, whether the
   * destination is a VIP or an endpoint. Replies reach the host through that flow. Packets without
   * such a flow cannot reach the host.
   */
  fromHost(
    packet: Packet,
    view: DataView,
    target: HostTarget,
    partialChecksum: boolean,
    nowMs: number,
    verdict: Verdict,
  ): void {
    this.#path.fromHost(packet, view, target, partialChecksum, nowMs, verdict);
  }

  /**
   * Decides how to handle a packet from a peer, and applies NAT. If the peer routed the packet and
   * no flow matches, records the peer as the return path. Replies must leave through the node where
   * the client entered.
   *
   * @param packet - Headers parsed from `view`. NAT updates both the bytes and this object.
   * @param partialChecksum - True if the transport checksum is partial, as after coalescing.
   * @param nowMs - Wall-clock milliseconds since the epoch.
   * @param verdict - Output. Never `viaVtep`, because packets from the underlay do not return to
   *   it.
   */
  fromVtep(
    packet: Packet,
    view: DataView,
    origin: VtepOrigin,
    partialChecksum: boolean,
    nowMs: number,
    verdict: Verdict,
  ): void {
    this.#path.fromVtep(packet, view, origin, partialChecksum, nowMs, verdict);
  }

  /**
   * Assigns another source port to a SYN or datagram that the backend's node sent back because of
   * a 4-tuple conflict. The packet is that of the last {@link Mesh.fromVtep} call.
   *
   * @returns false if this node did not send the packet recently, or finds no free port
   */
  changePort(): boolean {
    return this.#path.changePort();
  }

  /** Keeps new NAT flows from the source ports that direct flows to the same backend use. */
  avoid(directFlows: DirectFlows): void {
    this.#path.avoid(directFlows);
  }

  /** Marks the following packets as held SYNs that the control thread has released. */
  setRelease(release: Release): void {
    this.#path.release = release;
  }

  /** Sets the minimum time after which a repeated SYN leaves a silent backend. */
  setSynRetryTicks(ticks: number): void {
    this.#path.synRetryTicks = ticks;
  }

  /** Flow key, before NAT, of the packet that the mesh handled last. */
  get key(): FlowKey {
    return this.#path.key;
  }

  /**
   * Copy of the entry that decided the last packet. Valid after the verdicts `forward` and
   * `viaVtep`, and after the reason `backend-gone`.
   */
  get flow(): Flow {
    return this.#path.flow;
  }

  /** Key of the entry that the last packet matched, if that packet was an ICMP error. */
  get quotedKey(): FlowKey {
    return this.#path.quotedKey;
  }

  /** Removes the flow of the last packet, which the caller has refused. Takes the lock. */
  removeFlow(): void {
    this.#path.removeFlow();
  }

  /** Copies the entry with `key` into `flow`. Returns false without an entry. May take the lock. */
  readFlow(key: FlowKey, flow: Flow): boolean {
    return this.#flows.read(key, flow);
  }

  /** Removes both directions of the flow with `key`, if there is one. Takes the lock. */
  endFlow(key: FlowKey): void {
    this.#flows.lock();
    const slot = this.#flows.find(key);
    if (slot !== NO_SLOT) this.#flows.remove(slot);
    this.#flows.unlock();
  }

  /** Ends the NAT flows and return flows of endpoints that have gone. Scans the flow table. */
  endOrphans(isGone: IsGone, nowMs: number): void {
    this.#flows.now = toTicks(nowMs);
    endOrphanFlows(this.#flows, isGone);
  }

  /** Acquires the lock of the flow table, which all packet threads share. */
  lock(): void {
    this.#flows.lock();
  }

  unlock(): void {
    this.#flows.unlock();
  }

  /**
   * Checks whether further packets like the last one would get the same verdict and change no flow.
   * The answer holds until {@link watchFlows} reports the key or its reply key. The caller must
   * hold the lock, because another thread may have changed the flow since the verdict.
   */
  isSettled(): boolean {
    return this.#path.isSettled();
  }

  /** Calls `onChange`, under the lock, for each key whose verdict this thread changes. */
  watchFlows(onChange: (key: FlowKey) => void): void {
    this.#flows.onChange = onChange;
  }

  /** Keeps a flow whose packets bypass the mesh from expiring. The caller must hold the lock. */
  refresh(key: FlowKey, nowMs: number): void {
    this.#flows.now = toTicks(nowMs);
    if (this.#flows.refresh(key)) return;
    this.#replyKey.setReplyTo(key); // A return flow has only the key of the replies.
    this.#flows.refresh(this.#replyKey);
  }

  /**
   * Visits the closed TCP flows of removed backends from slot `first` on, until `visit` returns false.
   * Omits a flow whose backend has sent a FIN. See {@link endOrphans}.
   *
   * @returns the slot at which to continue, or 0 at the end of the flow table
   */
  visitGone(
    first: number,
    nowMs: number,
    visit: (key: FlowKey, idleMs: number) => boolean,
  ): number {
    const flows = this.#flows;
    flows.now = toTicks(nowMs);
    if (flows.isEmpty) return 0;
    const [key, flow] = [new FlowKey(), new Flow()];
    for (let slot = flows.nextUsed(first); slot < flows.capacity; slot = flows.nextUsed(slot + 1)) {
      if (!flows.readSlot(slot, key, flow) || flow.action !== ACTION_FORWARD) continue;
      const marks = (flow.status >>> 8) & (MARK_GONE | MARK_SERVER_FIN);
      if ((flow.status & 0xff) !== FLOW_CLOSING || marks !== MARK_GONE) continue;
      if (!visit(key, flows.idleTicks(slot) * TICK_MS)) return slot + 1;
    }
    return 0;
  }

  #changed(scope: number, vip: Ip): void {
    const vips = this.#unmarked.get(scope) ?? new AddressMap();
    this.#unmarked.set(scope, vips);
    vips.set(vip, this.#services.get(scope, vip)?.addresses() ?? new Map());
    if (!this.#isBatch) this.#markFlows();
  }

  /** Marks the flows whose backend was removed, and unmarks those whose backend has returned. */
  #markFlows(): void {
    const changed = this.#unmarked;
    if (changed.size === 0) return;
    this.#unmarked = new Map();
    const flows = this.#flows;
    if (flows.isEmpty) return;
    const key = new FlowKey();
    const flow = new Flow();
    for (let slot = flows.nextUsed(0); slot < flows.capacity; slot = flows.nextUsed(slot + 1)) {
      if (!flows.readSlot(slot, key, flow) || flow.action !== ACTION_FORWARD) continue;
      const listed = backendsOf(changed, key, flow);
      if (listed === undefined) continue;
      const isListed = listed.get(flow.outScope)?.find(flow.rewrite.destination) === true;
      const isMarked = ((flow.status >>> 8) & MARK_GONE) !== 0;
      if (isListed === isMarked) flows.mark(key, slot, MARK_GONE, !isListed);
    }
  }
}

/** Returns the backend addresses of a flow's VIP, if that is among the `changed` VIPs. */
function backendsOf(
  changed: ReadonlyMap<number, AddressMap<BackendAddresses>>,
  { owner, destination }: FlowKey,
  { outScope }: Flow,
): BackendAddresses | undefined {
  const scope = scopeOf(owner);
  const listed = changed.get(scope)?.find(destination);
  // For a flow from the host, also look for the VIP on the backend's overlay network.
  return listed ?? (scope === HOST_SCOPE ? changed.get(outScope)?.find(destination) : undefined);
}
