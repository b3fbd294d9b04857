import { Hono } from 'hono';
import type { HostRoute } from '../../ipam/address-space.ts';
import { answerErrors } from '../../protocol/http/http-errors.ts';
import { type PeerHandlers, servePeerRoutes } from '../../protocol/http/route-server.ts';
import type { Invitation } from '../../protocol/messages/invitation.ts';
import {
  CLAIMANT_HEADER,
  FEATURES_HEADER,
  SESSION_HEADER,
} from '../../protocol/options/version-gates.ts';
import { API_PREFIX, LEADER_ROUTES } from '../../protocol/peer-routes.ts';
import type { PeerRoute } from '../../protocol/route.ts';
import type { DrainProgress, FeatureMessage } from '../../protocol/session-protocol.ts';
import { inventoryOf } from '../objects/lost-changes.ts';
import { requireEncryptingNode } from '../objects/node-features.ts';
import { sideFor } from '../objects/recover-cluster.ts';
import type { TermContext } from '../orchestration/term.ts';
import type { NodeRecord } from '../state/records.ts';
import type { Dispatcher } from './dispatcher.ts';
import { leaderCallers, type SessionBindings } from './leader-callers.ts';
import { answerNetworkRequest } from './network-requests.ts';

/** Prepares a node to become a manager, and returns its secret access to the store. */
export type Invite = (nodeId: string) => Promise<Invitation>;

export interface SessionApiDeps extends TermContext {
  readonly dispatcher: Dispatcher;
  readonly hostRoutes: (() => Promise<readonly HostRoute[]>) | undefined;
  /** Serves the Docker API requests that followers forward to the leader. */
  readonly api: (request: Request) => Response | Promise<Response>;
  readonly invite: Invite;
  readonly drains: { waitForDrain(node: NodeRecord, signal: AbortSignal): Promise<DrainProgress> };
  /** Returns the `host:port` of every manager. */
  readonly managers: () => readonly string[];
}

type LeaderCallers = ReturnType<typeof leaderCallers>;

/** Access of a part to the nodes during a term. */
export interface LeaderPort {
  /** Adds routes to the managers' port. A follower forwards them to the leader. */
  serve<Table extends Readonly<Record<string, PeerRoute & { caller: keyof LeaderCallers }>>>(
    routes: Table,
    handlers: NoInfer<PeerHandlers<Table, LeaderCallers, { Bindings: SessionBindings }>>,
  ): void;
  /** Sends a message on a node's session. Returns false if it has none, or its queue is full. */
  request(nodeId: string, message: FeatureMessage): boolean;
}

/** Builds the leader's routes on the managers' port. `addRoutes` adds those of the parts. */
export function sessionApi(
  deps: SessionApiDeps,
  addRoutes: (port: LeaderPort) => void,
): Hono<{ Bindings: SessionBindings }> {
  const { dispatcher, state } = deps;
  const { admission, logRelay } = dispatcher;
  const app = new Hono<{ Bindings: SessionBindings }>();
  const callers = leaderCallers(state, admission);
  answerErrors(app, deps.log);
  servePeerRoutes(app, LEADER_ROUTES, callers, {
    NodeJoin: ({ caller, body }) => dispatcher.join(body, caller),
    SessionOpen: ({ caller, headers, signal }, context) => {
      // The stored description may predate a downgrade, and the next report follows the assignments.
      const features = headers[FEATURES_HEADER] ?? [];
      requireEncryptingNode(state, { ...caller.description, features }, 'return to');
      context.header('cache-control', 'no-store');
      return dispatcher.openSession(
        caller,
        headers[CLAIMANT_HEADER],
        headers[SESSION_HEADER],
        signal,
      );
    },
    CloneReport: ({ caller, body }) => dispatcher.clones.list(caller, body),
    StatusReport: ({ caller, body }) => dispatcher.report(caller, body),
    LoadReport: ({ caller, body }) => deps.load.accept(caller.id, body),
    LogUpload: ({ caller, id }, { req }) =>
      logRelay.accept(caller.id, id, req.raw.body ?? new Blob([]).stream()),
    LogRefuse: ({ caller, id, body }) => logRelay.refuse(caller.id, id, body),
    AddressLease: ({ caller, body }) => dispatcher.leases.answer(caller.id, body),
    NetworkLookup: ({ body }) => answerNetworkRequest(deps, body, deps.hostRoutes),
    CertificateRenew: ({ caller, body }) => admission.renew(caller, body),
    RestartAnnounce: ({ caller, body }) => dispatcher.restart(caller.id, body),
    DrainWait: ({ caller, signal }) => deps.drains.waitForDrain(caller, signal),
    NodeLeave: ({ caller }) => dispatcher.leave(caller.id),
    RecoveryInspect: ({ caller: nodeId }) => sideFor(state, nodeId, deps.managers()),
    RecoveryInventory: () => inventoryOf(state),
    ManagerInvite: ({ caller }) => deps.invite(caller.id),
    ApiForward: (_, { req }) => deps.api(new Request(req.url.replace(API_PREFIX, ''), req.raw)),
  });
  addRoutes({
    serve: (routes, handlers) => servePeerRoutes(app, routes, callers, handlers),
    request: (nodeId, message) => dispatcher.request(nodeId, message),
  });
  return app;
}
