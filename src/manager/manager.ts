import type { Hono } from 'hono';
import type { Clock, Log, Random, Schedule } from '../core/capabilities.ts';
import type { NodeState, TaskState } from '../core/docker-api.ts';
import type { EjectionLookup } from '../core/ejection.ts';
import type { HistogramCounts } from '../core/histogram.ts';
import type { Store } from '../core/store.ts';
import type { HostRoute } from '../ipam/address-space.ts';
import type { CertificateMaker } from '../pki/authority.ts';
import type { AddressHolder } from '../protocol/address-holders.ts';
import { ManagerError } from '../protocol/http/manager-error.ts';
import type { Recovery } from '../protocol/recovery.ts';
import {
  type CertificateRequest,
  type CertificateResponse,
  type JoinRequest,
  type JoinResponse,
  TASK_STATES,
} from '../protocol/session-protocol.ts';
import type { LocalNode, PortHolders } from './api/api-context.ts';
import { managerApi } from './api/manager-api.ts';
import { ClusterHealth } from './cluster-health.ts';
import { type ClusterEvent, clusterEvents } from './events/cluster-events.ts';
import { EventLog } from './events/event-stream.ts';
import { poolUsage } from './objects/addresses.ts';
import { inventoryOf } from './objects/lost-changes.ts';
import { managerAddresses } from './objects/managers.ts';
import { type RecoveryRequest, recoverCluster, sideFor } from './objects/recover-cluster.ts';
import { ClusterLoad } from './orchestration/cluster-load.ts';
import { Reconciler } from './orchestration/reconciler.ts';
import { Autoscaling } from './parts/autoscaling/autoscaling.ts';
import { Rebalancer } from './parts/rebalancing/rebalancer.ts';
import { Dispatcher } from './session/dispatcher.ts';
import { LogRelay } from './session/log-relay.ts';
import type { TaskLogs } from './session/log-stream.ts';
import { NetworkRequests } from './session/network-requests.ts';
import type { ProbeHost } from './session/node-monitor.ts';
import { type Invite, type SessionBindings, sessionApi } from './session/session-api.ts';
import { clusterOf } from './state/cluster.ts';
import { ClusterState } from './state/cluster-state.ts';
import { newId } from './state/ids.ts';
import { GOSSIP_KEYS_KEY } from './state/record-keys.ts';
import type { NodeRecord } from './state/records.ts';
import { StateWriter } from './state/state-writer.ts';
import { authorityOf } from './trust/cluster-ca.ts';
import { type JoinTokens, joinTokensOf, type Sha256 } from './trust/join-tokens.ts';

export interface ManagerDeps {
  /**
   * Cluster store, which must already hold an initialized cluster. The manager does not close the
   * store.
   */
  readonly store: Store;
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  readonly sha256: Sha256;
  readonly certificates: CertificateMaker;
  readonly schedule: Schedule;
  readonly probeHost: ProbeHost;
  /**
   * Lookup of the ports that this host's processes use. If absent, published ports are not checked
   * against those ports.
   */
  readonly portHolders?: PortHolders;
  /**
   * Returns this host's routes. If absent, a new subnet is only checked against the cluster's other
   * subnets.
   */
  readonly hostRoutes?: () => Promise<readonly HostRoute[]>;
  /**
   * Reports that the watch on the cluster store has failed permanently. The agent must then replace
   * this manager with a new instance.
   */
  readonly onStateLost?: (error: unknown) => void;
  /**
   * Gives a new manager access to the cluster store. If absent, no other node can become a manager.
   */
  readonly invite?: Invite;
  /**
   * Reader of this host's task logs. If absent, the leader fetches local logs over the node's
   * session, as for other nodes.
   */
  readonly taskLogs?: TaskLogs;
  /** Returns the holders of the floating addresses, as this host's gossip reports them. */
  readonly addressHolders?: () => readonly AddressHolder[];
}

/** Numbers of tasks, nodes, services and allocated addresses in the cluster, for metrics. */
export interface ManagerSnapshot {
  readonly tasksByState: ReadonlyMap<TaskState, number>;
  readonly nodesByState: ReadonlyMap<NodeState, number>;
  readonly services: number;
  /** Age of the primary gossip key. Absent while gossip is not encrypted. */
  readonly gossipKeyAgeMs?: number;
  readonly pools: readonly {
    readonly networkId: string;
    readonly networkName: string;
    readonly capacity: number;
    readonly used: number;
  }[];
}

/**
 * A cluster manager. Every manager serves reads of the cluster state. The leader also changes the
 * state and holds the nodes' sessions. The class opens no sockets: the Docker API and the session
 * API are plain request handlers.
 */
export class Manager {
  /**
   * Docker Engine API, served on this host's unix socket. Only the leader may handle requests that
   * change state.
   */
  readonly api: Hono;
  readonly #deps: ManagerDeps;
  readonly #local: LocalNode;
  readonly #state: ClusterState;
  readonly #writer: StateWriter;
  readonly #events = new EventLog();
  #leader: Leader | undefined;
  #endEvents: (() => void) | undefined;

  constructor(deps: ManagerDeps, local: LocalNode) {
    this.#deps = deps;
    this.#local = local;
    this.#state = new ClusterState(deps.store, deps.onStateLost);
    this.#writer = new StateWriter(deps.store, this.#state);
    this.api = managerApi({
      ...deps,
      state: this.#state,
      writer: this.#writer,
      events: this.#events,
      local,
      joinTokens: () => this.joinTokens(),
      portHolders: deps.portHolders,
      addressHolders: deps.addressHolders,
      hostRoutes: deps.hostRoutes,
      taskLogs: deps.taskLogs,
      logRelay: () => this.#requireLeader().logRelay,
      unconfirmedRules: () => this.#requireLeader().rules.unconfirmed(),
      scaling: () => this.#requireLeader().autoscaling.statuses(),
    });
  }

  /**
   * Loads the cluster state and starts watching the store. Call once, before serving the API.
   *
   * @throws {ManagerError} UNAVAILABLE if the store holds no cluster
   */
  async start(): Promise<void> {
    await this.#state.start();
    clusterOf(this.#state);
    this.#endEvents = this.#state.subscribe((changes) =>
      this.#events.add(clusterEvents(changes, this.#deps.clock.epochMs())),
    );
  }

  /** Makes this manager the leader. The caller must ensure that no other manager leads. */
  lead(): void {
    this.#leader?.stop();
    this.#leader = new Leader({
      ...this.#deps,
      state: this.#state,
      writer: this.#writer,
      hostRoutes: this.#deps.hostRoutes,
      isStateShared: () => this.#local.isStateShared(),
      invite: this.#deps.invite ?? refuseInvitation,
      ejectionOf: this.#local.ejectionOf,
      managers: () => managerAddresses(this.#state, this.#local.leaderId()),
      api: (request) => this.api.fetch(request),
    });
    this.#leader.start();
  }

  /**
   * Makes this manager a follower. Nodes keep running the tasks that were last assigned to them.
   */
  follow(): void {
    this.#leader?.stop();
    this.#leader = undefined;
  }

  /** Gives up leadership, closes the Docker event streams and stops watching the cluster store. */
  stop(): void {
    this.follow();
    this.#endEvents?.();
    this.#events.close();
    this.#state.stop();
  }

  get isLeading(): boolean {
    return this.#leader !== undefined;
  }

  /**
   * HTTP routes that nodes call on the managers' TCP port.
   *
   * @throws {ManagerError} UNAVAILABLE unless this manager is the leader
   */
  get sessionApi(): Hono<{ Bindings: SessionBindings }> {
    return this.#requireLeader().sessionApi;
  }

  /** Read-only, in-memory copy of the cluster state. */
  get state(): ClusterState {
    return this.#state;
  }

  /** Returns the cluster's join tokens. */
  joinTokens(): JoinTokens {
    return joinTokensOf(clusterOf(this.#state), authorityOf(this.#state));
  }

  /** Registers the leader's own host as a node of the cluster. See {@link Leader.join}. */
  async join(request: JoinRequest, nodeId?: string): Promise<JoinResponse> {
    return await this.#requireLeader().join(request, nodeId);
  }

  /**
   * Renews a node's certificate.
   *
   * @throws {ManagerError} UNAVAILABLE unless this manager is the leader
   */
  async renew(node: NodeRecord, request: CertificateRequest): Promise<CertificateResponse> {
    return await this.#requireLeader().renew(node, request);
  }

  /**
   * Makes this manager the cluster's only manager, as in `--force-new-cluster`. See
   * {@link recoverCluster}.
   */
  async recover(request: RecoveryRequest): Promise<Recovery> {
    const { clock, random } = this.#deps;
    return await this.#writer.write((draft) =>
      recoverCluster(draft, request, { nowMs: clock.epochMs(), id: newId(random) }),
    );
  }

  /**
   * Reports to the leader that gossip considers a node failed. See {@link Leader.nodeSuspected}.
   */
  nodeSuspected(nodeId: string): void {
    this.#leader?.nodeSuspected(nodeId);
  }

  /**
   * Counts the cluster's tasks, nodes, services and allocated addresses. Includes task and node
   * states whose count is zero.
   */
  snapshot(): ManagerSnapshot {
    const state = this.#state;
    const tasksByState = new Map<TaskState, number>(TASK_STATES.map((name) => [name, 0]));
    for (const { status } of state.all('tasks')) increment(tasksByState, status.state);
    const nodesByState = new Map<NodeState, number>([
      ['unknown', 0],
      ['ready', 0],
      ['down', 0],
    ]);
    for (const node of state.all('nodes')) increment(nodesByState, node.state);
    const pools = [...state.all('networks')].flatMap(({ id, name }) => {
      const usage = poolUsage(state, id);
      return usage === undefined ? [] : [{ networkId: id, networkName: name, ...usage }];
    });
    const services = [...state.all('services')].length;
    return { tasksByState, nodesByState, services, pools, ...this.#gossipKeyAge() };
  }

  /** Histogram of the durations of reconciliation passes. Undefined on a follower. */
  get reconcileSeconds(): HistogramCounts | undefined {
    return this.#leader?.reconcileSeconds;
  }

  /** Health of the cluster's services and nodes. Undefined on a follower. */
  get health(): ClusterHealth | undefined {
    return this.#leader?.health;
  }

  /** Control loops that scale services and move tasks. Undefined on a follower. */
  get scaling(): Pick<Leader, 'autoscaling' | 'rebalancer'> | undefined {
    return this.#leader;
  }

  /** Recent Docker events, oldest first. */
  get events(): readonly ClusterEvent[] {
    return this.#events.past;
  }

  /** Number of transactions that this manager could not commit to the cluster store. */
  get failedCommits(): number {
    return this.#writer.failedCommits;
  }

  #requireLeader(): Leader {
    if (this.#leader !== undefined) return this.#leader;
    throw new ManagerError({ code: 'UNAVAILABLE' }, 'this manager does not lead the cluster');
  }

  #gossipKeyAge(): Pick<ManagerSnapshot, 'gossipKeyAgeMs'> {
    const ring = this.#state.get(GOSSIP_KEYS_KEY);
    const primary = ring?.keys.find(({ id }) => id === ring.primaryId);
    if (primary === undefined) return {};
    return { gossipKeyAgeMs: Math.max(0, this.#deps.clock.epochMs() - primary.createdAtMs) };
  }
}

function refuseInvitation(): never {
  throw new ManagerError({ code: 'UNAVAILABLE' }, 'this manager does not share its state');
}

function increment<K>(counts: Map<K, number>, key: K): void {
  counts.set(key, (counts.get(key) ?? 0) + 1);
}

export interface LeaderDeps {
  readonly state: ClusterState;
  readonly writer: StateWriter;
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  readonly sha256: Sha256;
  readonly certificates: CertificateMaker;
  readonly schedule: Schedule;
  readonly probeHost: ProbeHost;
  readonly hostRoutes: (() => Promise<readonly HostRoute[]>) | undefined;
  /** Returns the `host:port` of every manager. */
  readonly managers: () => readonly string[];
  readonly isStateShared: () => boolean;
  readonly invite: Invite;
  readonly ejectionOf: EjectionLookup | undefined;
  /** Serves the Docker API requests that followers forward to the leader. */
  readonly api: (request: Request) => Response | Promise<Response>;
}

/**
 * Components that only the leader runs: the dispatcher for node sessions, and the reconciler. An
 * instance lasts for one leadership term.
 */
export class Leader {
  /** HTTP routes that nodes call on the managers' TCP port. See session-protocol.ts. */
  readonly sessionApi: Hono<{ Bindings: SessionBindings }>;
  /** Relay that fetches task logs from other nodes. */
  readonly logRelay: LogRelay;
  readonly health: ClusterHealth;
  readonly autoscaling: Autoscaling;
  readonly rebalancer: Rebalancer;
  readonly rules: Dispatcher['rules'];
  readonly #load: ClusterLoad;
  readonly #dispatcher: Dispatcher;
  readonly #reconciler: Reconciler;

  constructor(deps: LeaderDeps) {
    this.logRelay = new LogRelay({
      ...deps,
      sendLogMessage: (nodeId, message) => this.#dispatcher.sendLogMessage(nodeId, message),
    });
    this.#dispatcher = new Dispatcher({
      ...deps,
      onSessionEnd: (nodeId) => this.logRelay.sessionEnded(nodeId),
    });
    this.rules = this.#dispatcher.rules;
    const load = new ClusterLoad({ ...deps, onAwaited: (id) => this.autoscaling.wake(id) });
    this.#load = load;
    this.#reconciler = new Reconciler({ ...deps, load });
    this.autoscaling = new Autoscaling({ ...deps, load });
    this.rebalancer = new Rebalancer({ ...deps, load });
    this.health = new ClusterHealth(deps.state);
    this.sessionApi = sessionApi({
      dispatcher: this.#dispatcher,
      logRelay: this.logRelay,
      load,
      networkRequests: new NetworkRequests(deps),
      api: deps.api,
      side: (nodeId) => sideFor(deps.state, nodeId, deps.managers()),
      inventory: () => inventoryOf(deps.state),
      invite: deps.invite,
      log: deps.log,
    });
  }

  start(): void {
    this.health.start();
    this.#dispatcher.start();
    this.#reconciler.start();
    this.#load.start();
    this.autoscaling.start();
    this.rebalancer.start();
  }

  /**
   * Closes all sessions and stops reconciling. Nodes keep their last assignments and look for the
   * new leader.
   */
  stop(): void {
    this.rebalancer.stop();
    this.autoscaling.stop();
    this.#load.stop();
    this.#reconciler.stop();
    this.#dispatcher.stop();
    this.health.stop();
  }

  /** Adds a node to the cluster. See {@link Dispatcher.join}. */
  async join(request: JoinRequest, nodeId?: string): Promise<JoinResponse> {
    return await this.#dispatcher.join(request, { kind: 'none' }, nodeId);
  }

  /** Renews a node's certificate. See {@link Admission.renew}. */
  async renew(node: NodeRecord, request: CertificateRequest): Promise<CertificateResponse> {
    return await this.#dispatcher.admission.renew(node, request);
  }

  /**
   * Shortens the heartbeat timeout of a node that gossip reports as failed. See
   * {@link Dispatcher.nodeSuspected}.
   */
  nodeSuspected(nodeId: string): void {
    this.#dispatcher.nodeSuspected(nodeId);
  }

  /** Histogram of the durations of reconciliation passes. See {@link Reconciler.seconds}. */
  get reconcileSeconds(): HistogramCounts {
    return this.#reconciler.seconds;
  }
}
