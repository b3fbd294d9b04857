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
  /** Returns the `host:port` of every manager. */
  readonly managers: () => readonly string[];
  readonly isStateShared: () => boolean;
  readonly invite: Invite;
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

  /**
   * Closes all sessions and stops reconciling. Nodes keep their last assignments and look for the
   * new leader.
   */
  stop(): void {
    this.#reconciler.stop();
    this.#dispatcher.stop();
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
