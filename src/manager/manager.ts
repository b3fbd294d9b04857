import type { Hono } from 'hono';
import { Scope, type ScopeDeps } from '../core/scope.ts';
import type { Store } from '../core/store.ts';
import { ManagerError } from '../protocol/http/manager-error.ts';
import type { Recovery } from '../protocol/recovery.ts';
import type {
  CertificateRequest,
  CertificateResponse,
  JoinRequest,
  JoinResponse,
} from '../protocol/session-protocol.ts';
import type { ApiContext, HostFacilities, LocalNode } from './api/api-context.ts';
import { openLog } from './api/log-requests.ts';
import { managerApi } from './api/manager-api.ts';
import { ClusterHealth, type ManagerSnapshot, snapshotOf } from './cluster-health.ts';
import { Confirmations, confirmationRoutes } from './confirmation/confirmations.ts';
import { type ClusterEvent, clusterEvents } from './events/cluster-events.ts';
import { EventLog } from './events/event-stream.ts';
import { LeadingParts, type ManagerPart } from './manager-part.ts';
import { managerAddresses } from './objects/managers.ts';
import { nodeWarnings } from './objects/node-warnings.ts';
import { type RecoveryRequest, recoverCluster } from './objects/recover-cluster.ts';
import { ClusterLoad } from './orchestration/cluster-load.ts';
import { Reconciler } from './orchestration/reconciler.ts';
import type { PartWork } from './orchestration/term.ts';
import { authenticateToken } from './session/admission.ts';
import { Dispatcher } from './session/dispatcher.ts';
import type { SessionBindings } from './session/leader-callers.ts';
import type { ProbeHost } from './session/node-monitor.ts';
import type { LeaderGossip } from './session/reach-watch.ts';
import { type Invite, sessionApi } from './session/session-api.ts';
import { clusterOf } from './state/cluster.ts';
import { ClusterState } from './state/cluster-state.ts';
import { newId } from './state/ids.ts';
import type { ManagerContext } from './state/manager-context.ts';
import type { NodeRecord } from './state/records.ts';
import { StateWriter } from './state/state-writer.ts';
import { authorityOf } from './trust/cluster-ca.ts';
import { type JoinTokens, joinTokensOf } from './trust/join-tokens.ts';

export interface ManagerDeps
  extends ScopeDeps,
    HostFacilities,
    Pick<ManagerContext, 'random' | 'sha256' | 'certificates'> {
  readonly parts: readonly ManagerPart[];
  /** Must hold an initialized cluster. The manager does not close it. */
  readonly store: Store;
  readonly probeHost: ProbeHost;
  /** If absent, every node with a session counts as reachable. */
  readonly gossip?: LeaderGossip;
  /** Reports that the watch on the store has failed for good. The manager must then be replaced. */
  readonly onStateLost?: (error: unknown) => void;
  /** Gives a new manager access to the store. If absent, no other node can become a manager. */
  readonly invite?: Invite;
}

/** Components that run during one term of leadership. */
export interface LeaderTerm {
  readonly scope: Scope;
  readonly dispatcher: Dispatcher;
  readonly reconciler: Reconciler;
  readonly health: ClusterHealth;
  readonly confirmations: Confirmations;
  readonly parts: LeadingParts;
  readonly sessionApi: Hono<{ Bindings: SessionBindings }>;
}

/** A manager serves reads. The leader also writes and holds the sessions. Opens no sockets. */
export class Manager {
  /** Docker Engine API. Only the leader may handle requests that change state. */
  readonly api: Hono;
  /** Read-only, in-memory copy of the cluster state. */
  readonly state: ClusterState;
  readonly #context: ManagerDeps & ApiContext;
  readonly #writer: StateWriter;
  #term: LeaderTerm | undefined;

  constructor(deps: ManagerDeps, local: LocalNode) {
    const { parts } = deps;
    this.state = new ClusterState(deps.store, deps.onStateLost);
    this.#writer = new StateWriter(deps.store, this.state);
    this.#context = {
      ...deps,
      scope: new Scope(deps),
      state: this.state,
      writer: this.#writer,
      events: new EventLog(),
      local,
      joinTokens: () => this.joinTokens(),
      logRelay: () => this.#requireTerm().dispatcher.logRelay,
      openLog: (task, options) => openLog(this.#context, task, options),
      rules: parts,
      partWarnings: (...change) => parts.flatMap((part) => part.warnings?.(...change) ?? []),
    };
    this.api = managerApi(this.#context, (routes) => {
      confirmationRoutes(routes, () => this.#requireTerm().confirmations);
      for (const part of parts) {
        part.routes?.(routes, this.#context, () => this.#requireTerm().parts.workOf(part.name));
      }
    });
  }

  /** Loads and watches the store. Call once, first. Throws UNAVAILABLE without a cluster. */
  async start(): Promise<void> {
    const { state, events, clock, scope } = this.#context;
    await state.start();
    clusterOf(state);
    state.subscribe((changes) => events.add(clusterEvents(changes, clock.epochMs())), scope.signal);
  }

  /** Begins a term. The caller must ensure that no other manager leads. */
  lead(): void {
    this.follow();
    this.#term = this.#beginTerm();
  }

  /**
   * Ends the term, its sessions and its timers at once, but does not wait for a running write.
   * Nodes keep their last assignments and look for the new leader.
   */
  follow(): void {
    void this.#term?.scope.close();
    this.#term = undefined;
  }

  /** Ends the term and the event streams, and stops watching the cluster store. */
  stop(): void {
    this.follow();
    void this.#context.scope.close();
    this.#context.events.close();
    this.state.stop();
  }

  /** Undefined on a follower. */
  get term(): LeaderTerm | undefined {
    return this.#term;
  }

  get isLeading(): boolean {
    return this.#term !== undefined;
  }

  /** Warnings about the nodes, and those of the parts. Each names its remedy. */
  get warnings(): readonly string[] {
    const { state, parts, clock } = this.#context;
    const ofParts = parts.flatMap((part) => part.problems?.(state, clock.epochMs()) ?? []);
    return [...nodeWarnings(state), ...ofParts];
  }

  /** Describes each loop whose last run has failed. */
  get problems(): readonly string[] {
    return this.#context.scope.problems;
  }

  /** Routes that nodes call on the TCP port. Throws UNAVAILABLE on a follower. */
  get sessionApi(): Hono<{ Bindings: SessionBindings }> {
    return this.#requireTerm().sessionApi;
  }

  joinTokens(): JoinTokens {
    return joinTokensOf(clusterOf(this.state), authorityOf(this.state));
  }

  /** Registers the leader's own host as a node of the cluster. */
  async join(request: JoinRequest, nodeId?: string): Promise<JoinResponse> {
    const { dispatcher } = this.#requireTerm();
    const role = authenticateToken(this.state, request.token);
    return await dispatcher.join(request, { role, peer: { kind: 'none' } }, nodeId);
  }

  /** Renews a node's certificate. Throws UNAVAILABLE on a follower. */
  async renew(node: NodeRecord, request: CertificateRequest): Promise<CertificateResponse> {
    return await this.#requireTerm().dispatcher.admission.renew(node, request);
  }

  /** Makes this manager the only one. See {@link recoverCluster}. */
  async recover(request: RecoveryRequest): Promise<Recovery> {
    const { clock, random } = this.#context;
    return await this.#writer.write((draft) =>
      recoverCluster(draft, request, { nowMs: clock.epochMs(), id: newId(random) }),
    );
  }

  /** See {@link Dispatcher.nodeSuspected}. A follower ignores it. */
  nodeSuspected(nodeId: string): void {
    this.#term?.dispatcher.nodeSuspected(nodeId);
  }

  snapshot(): ManagerSnapshot {
    return snapshotOf(this.state, this.#context.clock.epochMs());
  }

  /** Health of the cluster's services and nodes. Undefined on a follower. */
  get health(): ClusterHealth | undefined {
    return this.#term?.health;
  }

  /** Recent Docker events, oldest first. */
  get events(): readonly ClusterEvent[] {
    return this.#context.events.past;
  }

  /** Number of transactions that this manager could not commit to the cluster store. */
  get failedCommits(): number {
    return this.#writer.failedCommits;
  }

  #beginTerm(): LeaderTerm {
    const { local, invite = refuseInvitation, hostRoutes } = this.#context;
    const base = { ...this.#context, scope: this.#context.scope.child() };
    const load = new ClusterLoad(base, (serviceId) => {
      for (const part of works) part.awaited?.(serviceId);
    });
    const term = {
      ...base,
      load,
      ejectionOf: local.ejectionOf,
      reassign: (): void => dispatcher.planUpdate(),
      isStateShared: () => local.isStateShared(),
      managers: () => managerAddresses(this.state, local.leaderId()),
    };
    const confirmations = new Confirmations(term);
    const parts = new LeadingParts(this.#context.parts, term);
    const works: PartWork[] = [confirmations, ...parts.all];
    const dispatcher = new Dispatcher({ ...term, parts: works, nodeId: local.nodeId });
    const api = (request: Request): Response | Promise<Response> => this.api.fetch(request);
    const served = { ...term, dispatcher, api, invite, hostRoutes, drains: confirmations };
    return {
      scope: term.scope,
      confirmations,
      parts,
      dispatcher,
      reconciler: new Reconciler(term, works),
      health: new ClusterHealth(term),
      sessionApi: sessionApi(served, (port) => {
        for (const part of this.#context.parts) part.peerRoutes?.(port, term);
      }),
    };
  }

  #requireTerm(): LeaderTerm {
    if (this.#term !== undefined) return this.#term;
    throw new ManagerError({ code: 'UNAVAILABLE' }, 'this manager does not lead the cluster');
  }
}

function refuseInvitation(): never {
  throw new ManagerError({ code: 'UNAVAILABLE' }, 'this manager does not share its state');
}
