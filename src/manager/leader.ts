import type { Hono } from 'hono';
import type { Clock, Log, Random } from '../core/capabilities.ts';
import type { HistogramCounts } from '../core/histogram.ts';
import type { HostRoute } from '../ipam/address-space.ts';
import type { CertificateMaker } from '../pki/authority.ts';
import type { Sha256 } from './objects/join-tokens.ts';
import { inventoryOf } from './objects/lost-changes.ts';
import { sideFor } from './objects/recover-cluster.ts';
import type { Schedule } from './orchestration/reconcile-pass.ts';
import { Reconciler } from './orchestration/reconciler.ts';
import type {
  CertificateRequest,
  CertificateResponse,
  JoinRequest,
  JoinResponse,
} from './protocol/session-protocol.ts';
import { Dispatcher } from './session/dispatcher.ts';
import { LogRelay } from './session/log-relay.ts';
import { NetworkRequests } from './session/network-requests.ts';
import { type Invite, type SessionBindings, sessionApi } from './session/session-api.ts';
import type { ClusterState } from './state/cluster-state.ts';
import type { NodeRecord } from './state/records.ts';
import type { StateWriter } from './state/state-writer.ts';

/** What a {@link Leader} works with. */
export interface LeaderDeps {
  readonly state: ClusterState;
  readonly writer: StateWriter;
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  readonly sha256: Sha256;
  readonly certificates: CertificateMaker;
  readonly schedule: Schedule;
  readonly hostRoutes: (() => Promise<readonly HostRoute[]>) | undefined;
  /** `host:port` of every manager. */
  readonly managers: () => readonly string[];
  readonly isStateShared: () => boolean;
  readonly invite: Invite;
  /** Answers what other managers hand on. */
  readonly api: (request: Request) => Response | Promise<Response>;
}

/**
 * What one manager of a cluster does at a time: it has the sessions of all nodes, and makes of services what
 * they ask for. For one term: who leads again makes another one.
 */
export class Leader {
  /** The routes of nodes, for the managers' TCP address: see session-protocol.ts. */
  readonly sessionApi: Hono<{ Bindings: SessionBindings }>;
  /** Logs on other nodes. */
  readonly logRelay: LogRelay;
  readonly #dispatcher: Dispatcher;
  readonly #reconciler: Reconciler;

  constructor(deps: LeaderDeps) {
    this.logRelay = new LogRelay({
      ...deps,
      tell: (nodeId, message) => this.#dispatcher.tell(nodeId, message),
    });
    this.#dispatcher = new Dispatcher({
      ...deps,
      onSessionEnd: (nodeId) => this.logRelay.sessionEnded(nodeId),
    });
    this.#reconciler = new Reconciler(deps);
    this.sessionApi = sessionApi({
      dispatcher: this.#dispatcher,
      logRelay: this.logRelay,
      networkRequests: new NetworkRequests(deps),
      api: deps.api,
      side: (nodeId) => sideFor(deps.state, nodeId, deps.managers()),
      inventory: () => inventoryOf(deps.state),
      invite: deps.invite,
      log: deps.log,
    });
  }

  start(): void {
    this.#dispatcher.start();
    this.#reconciler.start();
  }

  /** Ends sessions and plans; nodes go on with what they know, and look for who leads now. */
  stop(): void {
    this.#reconciler.stop();
    this.#dispatcher.stop();
  }

  /** Makes a node a member: see {@link Dispatcher.join}. */
  async join(request: JoinRequest, nodeId?: string): Promise<JoinResponse> {
    return await this.#dispatcher.join(request, { kind: 'none' }, nodeId);
  }

  /** Gives a member another certificate: see {@link Admission.renew}. */
  async renew(node: NodeRecord, request: CertificateRequest): Promise<CertificateResponse> {
    return await this.#dispatcher.admission.renew(node, request);
  }

  /** Gossip has lost a node: see {@link Dispatcher.nodeSuspected}. */
  nodeSuspected(nodeId: string): void {
    this.#dispatcher.nodeSuspected(nodeId);
  }

  /** How long reconciliation passes took: see {@link Reconciler.seconds}. */
  get reconcileSeconds(): HistogramCounts {
    return this.#reconciler.seconds;
  }
}
