import { type Context, Hono } from 'hono';
import { errorText } from '../../core/error-text.ts';
import type { Json } from '../../core/store.ts';
import { requestExec } from '../../features/exec/manager/exec-requests.ts';
import type { HostRoute } from '../../ipam/address-space.ts';
import { claimantSchema } from '../../protocol/claimant.ts';
import { limitBody } from '../../protocol/http/body-limit.ts';
import { answerErrors } from '../../protocol/http/http-errors.ts';
import { ManagerError } from '../../protocol/http/manager-error.ts';
import { parseBody, parseValue } from '../../protocol/http/request-body.ts';
import { loadReportSchema } from '../../protocol/load-protocol.ts';
import {
  addressRequestSchema,
  certificateSchema,
  execRequestSchema,
  joinSchema,
  logRefusalSchema,
  networkRequestSchema,
  reportSchema,
  restartSchema,
} from '../../protocol/messages/session-schemas.ts';
import {
  CLAIMANT_HEADER,
  FEATURES_HEADER,
  SESSION_HEADER,
} from '../../protocol/options/version-gates.ts';
import type { Peer } from '../../protocol/pki/node-identity.ts';
import type { DrainProgress } from '../../protocol/session-protocol.ts';
import { inventoryOf } from '../objects/lost-changes.ts';
import { requireEncryptingNode } from '../objects/node-features.ts';
import { sideFor } from '../objects/recover-cluster.ts';
import type { TermContext } from '../orchestration/term.ts';
import type { NodeRecord } from '../state/records.ts';
import type { Dispatcher } from './dispatcher.ts';
import { answerNetworkRequest } from './network-requests.ts';

/** Maximum size of a request body: enough for a status report on about ten thousand tasks. */
const BODY_BYTES_MAX = 8 * 1024 * 1024;

/** Prepares a node to become a manager, and returns its secret access to the store. */
export type Invite = (nodeId: string) => Promise<Json>;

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

/** TLS client identity that the manager's server passes with each request from a node. */
export interface SessionBindings {
  readonly peer: Peer;
}

/** Header in which a follower names the original client, as a {@link Peer} in JSON. */
export const PEER_HEADER = 'weft-peer';
/** Path prefix of the Docker API requests that a follower forwards to the leader. */
export const API_PREFIX = '/weft/v1/api';

/** Builds the HTTP routes that agents call on the managers' TCP port. See session-protocol.ts. */
export function sessionApi(deps: SessionApiDeps): Hono<{ Bindings: SessionBindings }> {
  const { dispatcher, state, log } = deps;
  const { admission, logRelay } = dispatcher;
  const app = new Hono<{ Bindings: SessionBindings }>();
  answerErrors(app, log);
  const peerOf = ({ req, env }: Context<{ Bindings: SessionBindings }>): Peer => {
    const forwarded = req.header(PEER_HEADER);
    if (forwarded === undefined) return env.peer;
    try {
      admission.authenticateManager(env.peer);
    } catch (error) {
      throw refusalOfRelay(env.peer, error);
    }
    return JSON.parse(forwarded) as Peer; // The forwarding manager verified the TLS client.
  };
  const nodeOf = (context: Context<{ Bindings: SessionBindings }>): NodeRecord =>
    admission.authenticate(peerOf(context));
  // A log is streamed, so its route precedes the size limit, which would buffer it.
  app.post('/weft/v1/logs/:requestId', async (context) => {
    const node = nodeOf(context);
    const body = context.req.raw.body ?? new Blob([]).stream();
    await logRelay.accept(node.id, context.req.param('requestId'), body);
    return context.body(null, 204);
  });
  app.all(`${API_PREFIX}/*`, async ({ req, env }) => {
    admission.authenticateManager(env.peer);
    return await deps.api(new Request(req.url.replace(API_PREFIX, ''), req.raw));
  });
  app.use(limitBody(BODY_BYTES_MAX));
  app.post('/weft/v1/join', async (context) => {
    const request = parseBody(joinSchema, await context.req.text());
    return context.json(await dispatcher.join(request, peerOf(context)));
  });
  app.post('/weft/v1/certificate', async (context) => {
    const node = nodeOf(context);
    const request = parseBody(certificateSchema, await context.req.text());
    return context.json(await admission.renew(node, request));
  });
  app.post('/weft/v1/invitation', async (context) => {
    const { id } = admission.authenticateManager(peerOf(context));
    return context.json(await deps.invite(id));
  });
  const execs = deps.scope.serial();
  app.post('/weft/v1/exec', async (context) => {
    const manager = admission.authenticateManager(peerOf(context));
    const request = parseBody(execRequestSchema, await context.req.text());
    await execs.run(() => requestExec(deps, manager, request));
    return context.body(null, 204);
  });
  addSessionRoutes(app, deps, nodeOf);
  app.post('/weft/v1/logs/:requestId/refusal', async (context) => {
    const node = nodeOf(context);
    const { message } = parseBody(logRefusalSchema, await context.req.text());
    logRelay.refuse(node.id, context.req.param('requestId'), message);
    return context.body(null, 204);
  });
  app.post('/weft/v1/addresses', async (context) => {
    const node = nodeOf(context);
    const request = parseBody(addressRequestSchema, await context.req.text());
    return context.json(await dispatcher.leases.answer(node.id, request));
  });
  app.post('/weft/v1/networks', async (context) => {
    nodeOf(context);
    const request = parseBody(networkRequestSchema, await context.req.text());
    return context.json(await answerNetworkRequest(deps, request, deps.hostRoutes));
  });
  app.get('/weft/v1/recovery', (context) => {
    const nodeId = admission.identify(peerOf(context));
    return context.json(sideFor(state, nodeId, deps.managers()));
  });
  app.get('/weft/v1/recovery/inventory', (context) => {
    admission.authenticateFormerManager(peerOf(context));
    return context.json(inventoryOf(state));
  });
  return app;
}

/** Adds the routes with which a node starts, keeps and ends its session. */
function addSessionRoutes(
  app: Hono<{ Bindings: SessionBindings }>,
  { dispatcher, drains, load, state }: SessionApiDeps,
  nodeOf: (context: Context<{ Bindings: SessionBindings }>) => NodeRecord,
): void {
  app.get('/weft/v1/session', async (context) => {
    const node = nodeOf(context);
    // The stored description may predate a downgrade, and the next report follows the assignments.
    const features = context.req.header(FEATURES_HEADER)?.split(',') ?? [];
    requireEncryptingNode(state, { ...node.description, features }, 'return to');
    const headers = { 'content-type': 'application/x-ndjson', 'cache-control': 'no-store' };
    const host = context.req.header(CLAIMANT_HEADER);
    const fields = Object.fromEntries(new URLSearchParams(host));
    const claimant = host === undefined ? undefined : parseValue(claimantSchema, fields);
    const sessionId = context.req.header(SESSION_HEADER);
    const stream = await dispatcher.openSession(node, claimant, sessionId, context.req.raw.signal);
    return new Response(stream, { headers });
  });
  app.post('/weft/v1/clone', async (context) => {
    dispatcher.clones.list(nodeOf(context), parseBody(claimantSchema, await context.req.text()));
    return context.body(null, 204);
  });
  app.post('/weft/v1/status', async (context) => {
    const node = nodeOf(context);
    const report = parseBody(reportSchema, await context.req.text());
    return context.json(await dispatcher.report(node, report));
  });
  app.post('/weft/v1/load', async (context) => {
    const node = nodeOf(context);
    load.accept(node.id, parseBody(loadReportSchema, await context.req.text()));
    return context.body(null, 204);
  });
  app.post('/weft/v1/restart', async (context) => {
    const node = nodeOf(context);
    await dispatcher.restart(node.id, parseBody(restartSchema, await context.req.text()));
    return context.body(null, 204);
  });
  app.get('/weft/v1/drain', async (context) =>
    context.json(await drains.waitForDrain(nodeOf(context), context.req.raw.signal)),
  );
  app.post('/weft/v1/leave', async (context) => {
    await dispatcher.leave(nodeOf(context).id);
    return context.body(null, 204);
  });
}

/**
 * Makes the error UNAVAILABLE if a former manager has relayed a request, because an authentication
 * error would tell the node that it was removed. Workers and strangers get the original error.
 */
function refusalOfRelay(peer: Peer, cause: unknown): unknown {
  const identity = peer.kind === 'none' ? undefined : peer.identity;
  const isMember = cause instanceof ManagerError && cause.detail.code === 'FORBIDDEN';
  if (identity === undefined || (identity.role === 'worker' && isMember)) return cause;
  return new ManagerError({ code: 'UNAVAILABLE' }, `ask another manager: ${errorText(cause)}`, {
    cause,
  });
}
