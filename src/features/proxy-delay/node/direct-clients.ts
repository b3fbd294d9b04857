import { PROTO_TCP } from '../../../core/net/packet.ts';
import type { Loop, Scope } from '../../../core/scope.ts';
import type { Json } from '../../../core/store.ts';
import type { Topic, VisibleEntry } from '../../../node/gossip/endpoint-index.ts';
import type { FlowEvent } from '../../../routing-mesh/connections/flow-event.ts';
import type { Party, PartyDirectory } from '../../flows/node/party-directory.ts';

const KEY_PREFIX = 'direct/';
/** Time for which a service counts as having direct clients. A proxy may use it only now and then. */
export const REMEMBER_MS = 3_600_000;
/** Interval between two searches for the services that have lost their direct clients. */
export const REVIEW_MS = 300_000;

export interface DirectClientsDeps {
  readonly scope: Scope;
  readonly directory: Pick<PartyDirectory, 'update' | 'find'>;
  /** Visits the connections of this node's table, also those that have just ended. */
  readonly listConnections: (visit: (flow: FlowEvent) => void) => Promise<void>;
  readonly announce: (key: string, value: true | undefined) => void;
}

/** Use of a service by this node's direct clients. The times are on the monotonic clock. */
interface Use {
  /** Time of the last sign of a client: a new connection, or one that is still open. */
  seenAtMs: number;
  connectedAtMs: number;
}

/**
 * Knowledge of the services that get *direct* connections: TCP to a task's own address, from
 * outside the task's service. Only a client's node can tell those from connections to a VIP, so
 * that node announces the service.
 */
export class DirectClients implements Topic {
  readonly keyPrefix = KEY_PREFIX;
  readonly #deps: DirectClientsDeps;
  /** Uses by service ID. BOUNDED by the services of the last {@link REMEMBER_MS}. */
  readonly #own = new Map<string, Use>();
  /** Announcing peers by key. No set is empty. BOUNDED by the endpoint table. */
  readonly #peers = new Map<string, Set<string>>();
  readonly #reviews: Loop;

  constructor(deps: DirectClientsDeps) {
    this.#deps = deps;
    this.#reviews = deps.scope.loop('direct clients', async () => {
      await this.adopt();
      return this.#forgetOld();
    });
  }

  /** Checks whether any node has had a direct client of a service lately. */
  has(serviceId: string): boolean {
    return this.#own.has(serviceId) || this.#peers.has(KEY_PREFIX + serviceId);
  }

  /** Returns the monotonic time of this node's last new direct connection to a service. */
  connectedAtMs(serviceId: string): number {
    return this.#own.get(serviceId)?.connectedAtMs ?? Number.NEGATIVE_INFINITY;
  }

  /** Takes an event of the data plane. The directory must be current. */
  observe(event: FlowEvent): void {
    const use = event.kind === 'open' ? this.#note(event) : undefined;
    if (use !== undefined) use.connectedAtMs = use.seenAtMs;
  }

  /** Notes the clients in the connection table. A kept connection causes no further event. */
  async adopt(): Promise<void> {
    await this.#list((flow) => flow.isOrigin && this.#note(flow));
  }

  /**
   * Returns the time since the last packet of a local task's direct connections, or infinity.
   * Includes the connections that another node has balanced, which look the same here.
   */
  async idleMsOf(taskId: string): Promise<number> {
    let idleMs = Number.POSITIVE_INFINITY;
    await this.#list((flow) => {
      if (this.#serverOf(flow)?.names.taskId === taskId) idleMs = Math.min(idleMs, flow.idleMs);
    });
    return idleMs;
  }

  set(node: string, key: string, value: Json | undefined): void {
    const nodes = this.#peers.get(key) ?? new Set();
    if (value === undefined) nodes.delete(node);
    else nodes.add(node);
    if (nodes.size === 0) this.#peers.delete(key);
    else this.#peers.set(key, nodes);
  }

  *entries(): Generator<VisibleEntry> {
    for (const [key, nodes] of this.#peers)
      for (const node of nodes) yield { node, key, value: true };
  }

  async #list(visit: (flow: FlowEvent) => void): Promise<void> {
    this.#deps.directory.update();
    await this.#deps.listConnections(visit);
  }

  /** Returns the server of a direct connection, and undefined for any other flow. */
  #serverOf(flow: FlowEvent): Party | undefined {
    if (flow.protocol !== PROTO_TCP || flow.hasVip || flow.isRouted) return undefined;
    const { directory } = this.#deps;
    const server = directory.find(flow.server, flow, false);
    const client = directory.find(flow.client, flow, flow.isFromHost);
    // The members of a cluster, such as etcd's, talk until they stop.
    return client.names.serviceId === server.names.serviceId ? undefined : server;
  }

  #note(flow: FlowEvent): Use | undefined {
    const serviceId = this.#serverOf(flow)?.names.serviceId;
    if (serviceId === undefined) return undefined;
    const use = this.#own.get(serviceId) ?? this.#add(serviceId);
    use.seenAtMs = this.#deps.scope.clock.nowMs();
    return use;
  }

  #add(serviceId: string): Use {
    const use = { seenAtMs: 0, connectedAtMs: Number.NEGATIVE_INFINITY };
    this.#own.set(serviceId, use);
    this.#deps.announce(KEY_PREFIX + serviceId, true);
    this.#reviews.wake(REVIEW_MS);
    return use;
  }

  /** Returns the delay until the next review, if one is needed. */
  #forgetOld(): number | undefined {
    const nowMs = this.#deps.scope.clock.nowMs();
    for (const [serviceId, { seenAtMs }] of this.#own) {
      if (nowMs - seenAtMs < REMEMBER_MS) continue;
      this.#own.delete(serviceId);
      this.#deps.announce(KEY_PREFIX + serviceId, undefined);
    }
    return this.#own.size > 0 ? REVIEW_MS : undefined;
  }
}
