import { type Context, Hono } from 'hono';
import { z } from 'zod';
import type { TaskState } from '../../core/docker-api.ts';
import { errorText } from '../../core/error-text.ts';
import { parseIpCidr } from '../../core/net/cidr.ts';
import { HOST_SUBNETS_MAX } from '../../core/net/host-subnet.ts';
import { isIpAddress } from '../../core/net/ip.ts';
import { accessLabelsOf } from '../../core/options/access-labels.ts';
import { DEVICES_MAX } from '../../core/options/host-config-devices.ts';
import { INTERFACES_MAX } from '../../core/options/port-restrictions.ts';
import type { Json } from '../../core/store.ts';
import type { HostRoute } from '../../ipam/address-space.ts';
import type { Peer } from '../../pki/node-identity.ts';
import { GOSSIP_KEY_MODES } from '../../protocol/gossip-protocol.ts';
import { answerErrors, limitBody } from '../../protocol/http/http-errors.ts';
import { ManagerError } from '../../protocol/http/manager-error.ts';
import { parseBody } from '../../protocol/http/request-body.ts';
import { MANAGER_STATES, TASK_STATES } from '../../protocol/reported-states.ts';
import {
  type CertificateRequest,
  type JoinRequest,
  type RestartNotice,
  type StatusReport,
  TIMESTAMP_MS_MAX,
} from '../../protocol/session-protocol.ts';
import { inventoryOf } from '../objects/lost-changes.ts';
import { sideFor } from '../objects/recover-cluster.ts';
import { loadReportSchema } from '../orchestration/cluster-load.ts';
import type { TermContext } from '../orchestration/term.ts';
import type { NodeRecord } from '../state/records.ts';
import type { Dispatcher } from './dispatcher.ts';
import { addressRequestSchema, leaseIdSchema } from './lease-requests.ts';
import { logRefusalSchema } from './log-relay.ts';
import { answerNetworkRequest, networkRequestSchema } from './network-requests.ts';

/** Maximum size of a request body: enough for a status report on about ten thousand tasks. */
const BODY_BYTES_MAX = 8 * 1024 * 1024;
const TASKS_MAX = 10_000;
const PORT_CONFLICTS_MAX = 1_000;
/** Maximum number of ports in a task's status. Equals the port limit of a service. */
const TASK_PORTS_MAX = 1_000;
/** Maximum number of gossip keys in a report. Even a rotation never has this many. */
const GOSSIP_KEYS_MAX = 16;
/** Maximum number of labeled containers per node. Further ones are ignored. */
const DISCOVERED_CONTAINERS_MAX = 4_096;
/** Maximum number of ports in the `weft.port` label of one container. Agents use the same limit. */
const DISCOVERED_PORTS_MAX = 64;
/** Maximum number of lease IDs in a report. Exceeds the number that a node may hold. */
const LEASES_MAX = 10_000;

/** Task states that an agent may report. Only the leader sets the other states. */
const REPORTED_STATES = TASK_STATES.filter(
  (state): state is Exclude<TaskState, 'new' | 'pending' | 'assigned' | 'orphaned'> =>
    !['new', 'pending', 'assigned', 'orphaned'].includes(state),
);

const text = (lengthMax: number) =>
  z.string('expected a string').max(lengthMax, `expected ${lengthMax} characters at most`);
/** Truncates long text, because a node whose reports were rejected would appear to be down. */
const cutText = (lengthMax: number) =>
  z.string('expected a string').transform((value) => value.slice(0, lengthMax));
const count = z.number('expected a number').min(0, 'expected 0 or more');
const port = z.number('expected a port number').int().min(1).max(65_535);

function isIpCidr(value: string): boolean {
  try {
    return parseIpCidr(value) !== undefined;
  } catch {
    return false;
  }
}

const descriptionSchema = z.object({
  hostname: text(255).min(1, 'expected a host name'),
  platform: z.object({ architecture: text(64), os: text(64) }),
  resources: z.object({ nanoCpus: count, memoryBytes: count }),
  agentVersion: text(64),
  features: z.array(text(64)).max(256).exactOptional(),
  publicKey: z
    .string()
    .regex(/^[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=$/, 'expected 32 bytes in base64')
    .exactOptional(),
  labels: z.record(z.string(), text(4_096)).exactOptional(),
  runtimes: z
    .array(z.enum(['process', 'docker']))
    .max(2)
    .exactOptional(),
  engine: z
    .object({
      version: text(128),
      plugins: z.array(z.object({ type: text(64), name: text(256) })).max(256),
    })
    .exactOptional(),
  devices: z
    .record(z.string(), z.boolean())
    .refine((all) => Object.keys(all).length <= DEVICES_MAX, `expected ${DEVICES_MAX} at most`)
    .exactOptional(),
  interfaces: z.array(cutText(15)).max(INTERFACES_MAX).exactOptional(),
  genericResources: z
    .array(
      z.union([
        z.object({ kind: text(128), count: z.int().min(0) }),
        z.object({ kind: text(128), name: text(128) }),
      ]),
    )
    .max(256)
    .exactOptional(),
  hostSubnets: z
    .array(
      z.object({
        destination: text(64).refine(isIpCidr, 'expected a subnet'),
        holder: text(64),
        isRouted: z.literal(true).exactOptional(),
      }),
    )
    .max(HOST_SUBNETS_MAX)
    .exactOptional(),
  tls: z
    .object({
      trustRoot: text(16_384),
      issuerSubject: text(1_024),
      issuerPublicKey: text(4_096),
    })
    .exactOptional(),
});

const certificateRequest = text(16_384).min(1, 'expected a PKCS #10 request in PEM');
const certificateSchema: z.ZodType<CertificateRequest> = z.object({ certificateRequest });

const joinSchema: z.ZodType<JoinRequest> = z.object({
  token: text(256),
  description: descriptionSchema,
  advertiseAddress: text(64),
  gossipPort: port,
  managerPort: port,
  availability: z.enum(['active', 'pause', 'drain']),
  certificateRequest,
});

const taskStatusSchema = z.object({
  taskId: text(64),
  state: z.enum(REPORTED_STATES),
  message: cutText(4_096),
  error: cutText(16_384).exactOptional(),
  pid: z.int().min(0).exactOptional(),
  exitCode: z.int().exactOptional(),
  containerId: text(128).exactOptional(),
  ports: z
    .array(z.object({ protocol: z.enum(['tcp', 'udp']), targetPort: port, publishedPort: port }))
    .max(TASK_PORTS_MAX)
    .exactOptional(),
  timestampMs: z.number().min(0).max(TIMESTAMP_MS_MAX),
});

const discoveredContainerSchema = z.object({
  id: text(64),
  name: cutText(255),
  service: cutText(255),
  network: cutText(255),
  ports: z
    .array(
      z.object({
        protocol: z.enum(['tcp', 'udp']),
        targetPort: port,
        publishedPort: z.int().min(0).max(65_535),
      }),
    )
    .transform((ports) => ports.slice(0, DISCOVERED_PORTS_MAX)),
  access: z
    .record(z.string(), z.string())
    .transform((labels) => accessLabelsOf(labels))
    .exactOptional(),
  serves: z.boolean('expected true or false'),
});

const advertisedSchema = z.object({
  address: text(64).refine(isIpAddress, 'expected an IP address'),
  isMissing: z.boolean('expected true or false'),
});

const restartSchema: z.ZodType<RestartNotice> = z.object({
  advertised: advertisedSchema.exactOptional(),
});

const reportSchema: z.ZodType<StatusReport> = z.object({
  tasks: z.array(taskStatusSchema).max(TASKS_MAX),
  managerState: z.enum(MANAGER_STATES).exactOptional(),
  clockOffsetMs: z.int().exactOptional(),
  description: descriptionSchema.exactOptional(),
  advertised: advertisedSchema.exactOptional(),
  portConflicts: z
    .array(z.object({ protocol: z.enum(['tcp', 'udp']), port, holder: cutText(256) }))
    .transform((conflicts) => conflicts.slice(0, PORT_CONFLICTS_MAX)),
  gossipKeys: z
    .object({
      mode: z.enum(GOSSIP_KEY_MODES),
      ids: z
        .array(z.string().regex(/^[0-9a-f]{10}$/, 'expected 10 hexadecimal digits'))
        .max(GOSSIP_KEYS_MAX),
    })
    .exactOptional(),
  labelled: z
    .array(discoveredContainerSchema)
    .transform((containers) => containers.slice(0, DISCOVERED_CONTAINERS_MAX))
    .exactOptional(),
  leases: z.array(leaseIdSchema).max(LEASES_MAX).exactOptional(),
  rules: z
    .object({ revision: z.int().min(0), fault: cutText(256).exactOptional() })
    .exactOptional(),
});

/** Prepares a node to become a manager, and returns its secret access to the store. */
export type Invite = (nodeId: string) => Promise<Json>;

export interface SessionApiDeps extends TermContext {
  readonly dispatcher: Dispatcher;
  readonly hostRoutes: (() => Promise<readonly HostRoute[]>) | undefined;
  /** Serves the Docker API requests that followers forward to the leader. */
  readonly api: (request: Request) => Response | Promise<Response>;
  readonly invite: Invite;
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
  addSessionRoutes(app, dispatcher, nodeOf);
  app.post('/weft/v1/load', async (context) => {
    const node = nodeOf(context);
    deps.load.accept(node.id, parseBody(loadReportSchema, await context.req.text()));
    return context.body(null, 204);
  });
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
    const { nodeId } = admission.authenticateHolder(peerOf(context));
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
  dispatcher: Dispatcher,
  nodeOf: (context: Context<{ Bindings: SessionBindings }>) => NodeRecord,
): void {
  app.get('/weft/v1/session', async (context) => {
    const node = nodeOf(context);
    const headers = { 'content-type': 'application/x-ndjson', 'cache-control': 'no-store' };
    return new Response(await dispatcher.openSession(node.id, context.req.raw.signal), { headers });
  });
  app.post('/weft/v1/status', async (context) => {
    const node = nodeOf(context);
    const report = parseBody(reportSchema, await context.req.text());
    return context.json(await dispatcher.report(node, report));
  });
  app.post('/weft/v1/restart', async (context) => {
    const node = nodeOf(context);
    await dispatcher.restart(node.id, parseBody(restartSchema, await context.req.text()));
    return context.body(null, 204);
  });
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
