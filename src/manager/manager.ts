import type { Hono } from 'hono';
import type { Clock, Log, Random } from '../core/capabilities.ts';
import type { HistogramCounts } from '../core/histogram.ts';
import type { Store } from '../core/store.ts';
import type { HostRoute } from '../ipam/address-space.ts';
import type { CertificateMaker } from '../pki/authority.ts';
import type { LocalNode, PortHolders } from './api/api-context.ts';
import { managerApi } from './api/manager-api.ts';
import { clusterEvents } from './events/cluster-events.ts';
import { EventLog } from './events/event-stream.ts';
import { Leader } from './leader.ts';
import { poolUsage } from './objects/addresses.ts';
import { authorityOf } from './objects/cluster-ca.ts';
import { type JoinTokens, joinTokensOf, type Sha256 } from './objects/join-tokens.ts';
import { managerAddresses } from './objects/managers.ts';
import { type RecoveryRequest, recoverCluster } from './objects/recover-cluster.ts';
import type { Schedule } from './orchestration/reconcile-pass.ts';
import type { Recovery } from './protocol/recovery.ts';
import {
  type CertificateRequest,
  type CertificateResponse,
  type JoinRequest,
  type JoinResponse,
  TASK_STATES,
  type TaskState,
} from './protocol/session-protocol.ts';
import type { TaskLogs } from './session/log-stream.ts';
import type { Invite, SessionBindings } from './session/session-api.ts';
import { ManagerError } from './spec/manager-error.ts';
import { clusterOf } from './state/cluster.ts';
import { ClusterState } from './state/cluster-state.ts';
import { newId } from './state/ids.ts';
import { GOSSIP_KEYS_KEY } from './state/record-keys.ts';
import type { NodeRecord, NodeState } from './state/records.ts';
import { StateWriter } from './state/state-writer.ts';

/** What a manager needs of the world. */
export interface ManagerDeps {
  /** Of a cluster that has been initialised; the manager does not close it. */
  readonly store: Store;
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  readonly sha256: Sha256;
  readonly certificates: CertificateMaker;
  readonly schedule: Schedule;
  /** Without it, ports that a process of this host holds are not refused. */
  readonly portHolders?: PortHolders;
  /** Without it, subnets are checked against each other only. */
  readonly hostRoutes?: () => Promise<readonly HostRoute[]>;
  /** The store cannot be followed any more: another manager is to take this one's place. */
  readonly onStateLost?: (error: unknown) => void;
  /** Without it, nobody can become a manager beside this one. */
  readonly invite?: Invite;
  /** The logs on this host. Without it, this host's node is asked like any other. */
  readonly taskLogs?: TaskLogs;
}

/** How the cluster is, counted: for metrics. */
export interface ManagerSnapshot {
  readonly tasksByState: ReadonlyMap<TaskState, number>;
  readonly nodesByState: ReadonlyMap<NodeState, number>;
  readonly services: number;
  /** Age of the key that gossip is sealed by; absent while it is not. */
  readonly gossipKeyAgeMs?: number;
  readonly pools: readonly {
    readonly networkId: string;
    readonly networkName: string;
    readonly capacity: number;
    readonly used: number;
  }[];
}

/**
 * A manager of a cluster: it shows people what there is, and while it leads it changes that, and has the
 * sessions of nodes. It opens no sockets: both APIs are fetch handlers.
 */
export class Manager {
  /** The Docker Engine API, for this host's unix socket. What changes anything is for the leader alone. */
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
      hostRoutes: deps.hostRoutes,
      taskLogs: deps.taskLogs,
      logRelay: () => this.#requireLeader().logRelay,
    });
  }

  /**
   * Reads the store, and follows it: people can look from now on. Call once, before the API is served.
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

  /** Begins to manage: no other manager does so now. */
  lead(): void {
    this.#leader?.stop();
    this.#leader = new Leader({
      ...this.#deps,
      state: this.#state,
      writer: this.#writer,
      hostRoutes: this.#deps.hostRoutes,
      isStateShared: () => this.#local.isStateShared(),
      invite: this.#deps.invite ?? inviteNobody,
      managers: () => managerAddresses(this.#state, this.#local.leaderId()),
      api: (request) => this.api.fetch(request),
    });
    this.#leader.start();
  }

  /** Leaves managing to another one; nodes go on with what they know. */
  follow(): void {
    this.#leader?.stop();
    this.#leader = undefined;
  }

  /** Ends everything. */
  stop(): void {
    this.follow();
    this.#endEvents?.();
    this.#events.close();
    this.#state.stop();
  }

  get isLeading(): boolean {
    return this.#leader !== undefined;
  }

  /** The routes of nodes, for the TCP address. @throws {ManagerError} UNAVAILABLE unless it leads */
  get sessionApi(): Hono<{ Bindings: SessionBindings }> {
    return this.#requireLeader().sessionApi;
  }

  /** What is known of the cluster. Read only. */
  get state(): ClusterState {
    return this.#state;
  }

  /** The tokens by which nodes join. */
  joinTokens(): JoinTokens {
    return joinTokensOf(clusterOf(this.#state), authorityOf(this.#state));
  }

  /** Makes this host a member of the cluster that it leads: see {@link Leader.join}. */
  async join(request: JoinRequest, nodeId?: string): Promise<JoinResponse> {
    return await this.#requireLeader().join(request, nodeId);
  }

  /** Gives a member another certificate. @throws {ManagerError} UNAVAILABLE unless it leads */
  async renew(node: NodeRecord, request: CertificateRequest): Promise<CertificateResponse> {
    return await this.#requireLeader().renew(node, request);
  }

  /** Makes this manager the only one: see {@link recoverCluster}. */
  async recover(request: RecoveryRequest): Promise<Recovery> {
    const { clock, random } = this.#deps;
    return await this.#writer.write((draft) =>
      recoverCluster(draft, request, { nowMs: clock.epochMs(), id: newId(random) }),
    );
  }

  /** Gossip has lost a node: see {@link Leader.nodeSuspected}. */
  nodeSuspected(nodeId: string): void {
    this.#leader?.nodeSuspected(nodeId);
  }

  /** Counts the cluster's objects; every state is listed, with 0 if there is none in it. */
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

  /** How long reconciliation passes took; undefined unless it leads. */
  get reconcileSeconds(): HistogramCounts | undefined {
    return this.#leader?.reconcileSeconds;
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

function inviteNobody(): never {
  throw new ManagerError({ code: 'UNAVAILABLE' }, 'this manager does not share its state');
}

function increment<K>(counts: Map<K, number>, key: K): void {
  counts.set(key, (counts.get(key) ?? 0) + 1);
}
