import { AddressMap } from '../core/net/address-map.ts';
import type { AddressWords } from '../core/net/address-words.ts';
import type { Ip } from '../core/net/ip.ts';
import type { ClientTable } from './client-table.ts';
import { STATUS } from './connections/connection-records.ts';
import { IS_GONE, isClosing, isEndedGuess, SERVER_FIN } from './connections/connection-status.ts';
import {
  BEFORE_NAT,
  ConnectionTable,
  type ConnectionTableOptions,
  NO_CONNECTION,
} from './connections/connection-table.ts';
import { ConnectionTracker } from './connections/connection-tracker.ts';
import type { ConnectionWriterDeps } from './connections/connection-writer.ts';
import { FlowKey, scopeOf } from './connections/flow-key.ts';
import { TICK_MS } from './connections/ticks.ts';
import { ACTION_FORWARD, Flow } from './flow.ts';
import { FragmentTable } from './fragment-table.ts';
import type { OpenFlows } from './open-flows.ts';
import { PacketPath } from './packet-path.ts';
import {
  type BackendStatus,
  type MeshBackend,
  type MeshService,
  ServiceTable,
} from './service-table.ts';
import { HOST_SCOPE } from './verdict.ts';

/** Backend addresses of a service, by VNI. */
type BackendAddresses = ReadonlyMap<number, AddressMap<true>>;

export interface MeshOptions extends ConnectionTableOptions, ConnectionWriterDeps {
  readonly openFlows?: OpenFlows;
  readonly clients?: ClientTable;
  /** Zeroed {@link FRAGMENT_TABLE_BYTES} that all threads share. Private memory if absent. */
  readonly fragments?: ArrayBufferLike;
}

/**
 * Routing mesh: load-balances packets to VIPs over backends, and routes the replies back to the
 * clients. This class owns the tables, and keeps the flows in line with the services. Packets go
 * to {@link Mesh.path}.
 */
export class Mesh {
  readonly table: ConnectionTable;
  readonly tracker: ConnectionTracker;
  readonly fragments: FragmentTable;
  readonly path: PacketPath;
  readonly #services = new ServiceTable();
  /**
   * Changed VIPs whose flows must still be checked for removed backends, by VNI or HOST_SCOPE. The
   * map is BOUNDED, because it is emptied after each batch of service updates.
   */
  #unmarked = new Map<number, AddressMap<BackendAddresses>>();
  #isBatch = false;

  /**
   * @param options - Memory of the connection table. Connections of an earlier run are kept. Each
   *   thread that shares the memory has its own routing mesh, services and counters.
   * @throws {Error} as {@link ConnectionTable} does
   */
  constructor(options: MeshOptions) {
    this.table = new ConnectionTable(options);
    this.tracker = new ConnectionTracker(this.table, options);
    this.fragments = new FragmentTable(this.table, options.fragments);
    const { tracker, fragments } = this;
    this.path = new PacketPath({ ...options, services: this.#services, tracker, fragments });
  }

  /**
   * Adds or replaces a service. Scans the connection table if the backend addresses changed.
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

  /** Removes a service, as if all its backends were removed. Scans the connection table. */
  removeService(scope: number, vip: Ip): void {
    if (this.#services.delete(scope, vip)) this.#changed(scope, vip);
  }

  /** Runs `change` as one batch of updates, and scans the connection table only once at the end. */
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

  /**
   * Visits the closed TCP flows of removed backends from slot `first` on, until `visit` returns false.
   * Omits a flow whose backend has sent a FIN.
   *
   * @returns the slot at which to continue, or 0 at the end of the table
   */
  visitGone(first: number, visit: (key: FlowKey, idleMs: number) => boolean): number {
    const { table } = this;
    const key = new FlowKey();
    for (let slot = table.usedAfter(first - 1); slot > 0; slot = table.usedAfter(slot)) {
      const status = table.records.get(slot, STATUS);
      if (!isClosing(status) || (status & (IS_GONE | SERVER_FIN)) !== IS_GONE) continue;
      table.records.readOriginal(slot, key);
      if (!visit(key, table.idleTicks(slot) * TICK_MS)) return slot + 1;
    }
    return 0;
  }

  #changed(scope: number, vip: Ip): void {
    const vips = this.#unmarked.get(scope) ?? new AddressMap();
    this.#unmarked.set(scope, vips);
    vips.set(vip, this.#services.get(scope, vip)?.addresses() ?? new Map());
    if (!this.#isBatch) this.#markFlows();
  }

  /**
   * Marks the flows whose backend was removed, and unmarks those whose backend has returned. An ended
   * guess keeps its mark, so that the client's next segment starts a new search.
   */
  #markFlows(): void {
    const changed = this.#unmarked;
    if (changed.size === 0) return;
    this.#unmarked = new Map();
    const { table, writer } = this.tracker;
    const [key, flow] = [new FlowKey(), new Flow()];
    const isWrong = (slot: number): boolean => {
      flow.read(table.records, table.isUsed(slot) ? slot : NO_CONNECTION, BEFORE_NAT);
      if (flow.action !== ACTION_FORWARD || isEndedGuess(flow.status)) return false;
      table.records.readOriginal(slot, key);
      const listed = backendsOf(changed, key, flow);
      const isListed = listed?.get(flow.outScope)?.find(flow.rewrite.destination) === true;
      return listed !== undefined && isListed === ((flow.status & IS_GONE) !== 0);
    };
    for (let slot = table.usedAfter(0); slot !== NO_CONNECTION; slot = table.usedAfter(slot)) {
      if (!isWrong(slot)) continue;
      table.lock();
      if (isWrong(slot)) writer.mark(slot, IS_GONE, (flow.status & IS_GONE) === 0);
      table.unlock();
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
