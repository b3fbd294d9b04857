import { type Context, Hono } from 'hono';
import type { z } from 'zod';
import type { Json } from '../core/store.ts';
import { StoreError } from '../core/store-error.ts';
import { BackupError } from '../io/store/backup-error.ts';
import { requireJson } from '../manager/api/json-content.ts';
import { answerPing } from '../manager/api/ping.ts';
import { isFlagSet } from '../manager/api/request-query.ts';
import { engineApi, VERSION_SEGMENT, withoutVersion } from '../manager/api/version-routing.ts';
import { boundedMessage, engineMessage, limitBody } from '../manager/http/http-errors.ts';
import { parseBody } from '../manager/http/request-body.ts';
import { httpStatusOf, ManagerError } from '../manager/spec/manager-error.ts';
import { LocalApiError } from './common/local-api-error.ts';
import {
  type BackupRequest,
  backupSchema,
  type InitRequest,
  type InitState,
  initSchema,
  type JoinClusterRequest,
  joinSchema,
  stateSchema,
  unlockSchema,
} from './common/swarm-requests.ts';
import type { Diagnostics } from './diagnostics/diagnostics.ts';
import { diagnosticsApi } from './diagnostics/diagnostics-api.ts';
import { promotionText } from './manager/manager-promotion.ts';
import type { ManagerCondition, StoreReport } from './manager/store-maintenance.ts';
import type { RecoveryReport } from './node-recovery.ts';

/** What brings a host into a cluster is short. */
const BODY_BYTES_MAX = 1024 * 1024;

/** What an agent does for its own host, whether that is in a cluster or not. */
export interface LocalAgent {
  /** weft's own version. */
  readonly weftVersion: string;
  /** The OpenAPI document of all that is served here. */
  readonly apiDocument: () => Promise<Json>;
  /** The manager's API, if this host is a manager that has an answer for this path. */
  readonly managerApi: (
    path: string,
  ) => ((request: Request) => Response | Promise<Response>) | undefined;
  /** Waits for a bounded time until the node and the manager of this host have started. @returns whether they have */
  readonly hasStarted: () => Promise<boolean>;
  readonly isInCluster: () => boolean;
  /** Reason why this host is in no cluster, although it has files of one; undefined without such files. */
  readonly obstacle: () => string | undefined;
  /** @returns the node's id */
  readonly init: (request: InitRequest) => Promise<string>;
  readonly join: (request: JoinClusterRequest) => Promise<void>;
  readonly leave: (force: boolean) => Promise<void>;
  /** Opens the state of a manager that is locked. */
  readonly unlock: (unlockKey: string) => Promise<void>;
  /** Whether this host's manager needs an unlock key. */
  readonly isLocked: () => boolean;
  /** Returns the state of this host's manager; undefined on a worker. */
  readonly standing: () => ManagerCondition | undefined;
  /** Returns the last recovery of this host's cluster. */
  readonly recovery: () => RecoveryReport | undefined;
  /** Where the cluster's state is, if this host is a manager. */
  readonly store: () => Promise<StoreReport>;
  readonly moveState: (state: InitState) => Promise<void>;
  readonly backUp: (request: BackupRequest) => Promise<void>;
  /** Docker's `/info`, for a host that is no manager. */
  readonly info: () => Readonly<Record<string, unknown>>;
  /** Docker's `/version`. */
  readonly version: () => Readonly<Record<string, unknown>>;
  /** What `weft status` shows. */
  readonly status: () => Promise<Readonly<Record<string, unknown>>>;
  /** What can be seen of this host's packets, if it is in a cluster. */
  readonly insight: () => Diagnostics | undefined;
}

const STARTING = 'The weft agent is starting: try again in a moment';
const NOT_IN_CLUSTER =
  'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm and try again.';
/** moby `daemon/cluster/errors.go`. */
const LOCKED =
  'Swarm is encrypted and needs to be unlocked before it can be used. Please use "docker swarm unlock" to unlock it.';
const NOT_A_MANAGER =
  "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this command on a manager node or promote the current node to a manager.";

/**
 * The API on the agent's own unix socket: what concerns this host is answered here, the cluster's
 * objects by the manager, if this host is one.
 */
export function localApi(agent: LocalAgent): Hono {
  const app = new Hono();
  app.onError((error, context) => {
    if (error instanceof ManagerError) {
      const message = boundedMessage(engineMessage(error, context.req.path));
      return context.json({ message }, httpStatusOf(error.detail));
    }
    const status = error instanceof LocalApiError ? error.status : statusOf(error);
    return context.json({ message: boundedMessage(error.message) }, status);
  });
  app.use(engineApi(agent.weftVersion));
  app.use(async (context, next) => {
    // Before, a node would look like one in no cluster, and a manager like a worker.
    if (await agent.hasStarted()) return await next();
    return context.json({ message: STARTING }, 503, { 'retry-after': '1' });
  });
  const limit = limitBody(BODY_BYTES_MAX);
  for (const prefix of ['', `/${VERSION_SEGMENT}`]) {
    app.get(`${prefix}/openapi.json`, async (context) => context.json(await agent.apiDocument()));
    app.post(`${prefix}/swarm/init`, limit, requireJson, async (context) => {
      const request = await readBody(context, initSchema);
      return context.json(await agent.init(request));
    });
    app.post(`${prefix}/swarm/join`, limit, requireJson, async (context) => {
      await agent.join(await readBody(context, joinSchema));
      return context.body(null, 200);
    });
    app.post(`${prefix}/swarm/leave`, async (context) => {
      await agent.leave(isFlagSet(context.req.query('force')));
      return context.body(null, 200);
    });
    app.post(`${prefix}/swarm/unlock`, limit, requireJson, async (context) => {
      await agent.unlock((await readBody(context, unlockSchema)).UnlockKey);
      return context.body(null, 200);
    });
    app.get(`${prefix}/weft/store`, async (context) => context.json(await agent.store()));
    app.post(`${prefix}/weft/store/migrate`, limit, requireJson, async (context) => {
      await agent.moveState(await readBody(context, stateSchema));
      return context.body(null, 204);
    });
    app.post(`${prefix}/weft/store/backup`, limit, requireJson, async (context) => {
      await agent.backUp(await readBody(context, backupSchema));
      return context.body(null, 204);
    });
    app.get(`${prefix}/weft/status`, async (context) => context.json(await agent.status()));
    app.route(`${prefix}/weft`, diagnosticsApi(agent.insight));
  }
  app.all('*', async (context) => {
    const path = withoutVersion(context.req.path);
    const manager = agent.managerApi(path);
    if (manager !== undefined) return await manager(context.req.raw);
    switch (path) {
      case '/_ping':
        return answerPing(context, agent.isInCluster() ? 'active/worker' : 'inactive');
      case '/info':
        return context.json(agent.info());
      case '/version':
        return context.json(agent.version());
    }
    return refuseAsNoManager(context, agent);
  });
  return app;
}

/** Says why this host cannot answer for the cluster. Clients wait for a promotion that nothing obstructs. */
function refuseAsNoManager(context: Context, agent: LocalAgent): Response {
  if (agent.isLocked()) return context.json({ message: LOCKED }, 503);
  if (!agent.isInCluster()) return context.json({ message: notInCluster(agent.obstacle()) }, 503);
  const standing = agent.standing();
  if (standing?.state === 'starting') {
    const headers = standing.reason === undefined ? { 'retry-after': '1' } : {};
    return context.json({ message: promotionText(standing) }, 503, headers);
  }
  const { backup, description } = agent.recovery() ?? {};
  const reason =
    backup === undefined
      ? ''
      : ` This host stopped managing when the cluster was ${description}: see "weft status".`;
  return context.json({ message: NOT_A_MANAGER + reason }, 503);
}

/** Advises no new cluster where that would refuse, because this host has files of an earlier one. */
function notInCluster(obstacle: string | undefined): string {
  if (obstacle === undefined) return NOT_IN_CLUSTER;
  return `This node is not a swarm manager. ${obstacle}`;
}

async function readBody<Body>({ req }: Context, schema: z.ZodType<Body>): Promise<Body> {
  return parseBody(schema, await req.text());
}

/** What is wrong with a key or a backup is for whoever has given it; of a store that may answer later, to try again. */
function statusOf(error: Error): 400 | 500 | 503 {
  if (error instanceof BackupError) return 400;
  if (!(error instanceof StoreError)) return 500;
  const { code } = error.detail;
  if (code === 'STORE_NO_QUORUM' || code === 'STORE_FENCED' || code === 'STORE_LOCKED') return 503;
  return code.startsWith('UNLOCK_KEY') ? 400 : 500;
}
