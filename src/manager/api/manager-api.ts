import { Hono } from 'hono';
import { limitBody } from '../../protocol/http/body-limit.ts';
import { answerErrors } from '../../protocol/http/http-errors.ts';
import { requireJson } from '../../protocol/http/json-content.ts';
import type { ApiContext } from './api-context.ts';
import { contentRoutes } from './content-routes.ts';
import { dryRunRoutes } from './dry-run.ts';
import { eventRoutes } from './event-routes.ts';
import { gossipRoutes } from './gossip-routes.ts';
import { logRoutes } from './log-requests.ts';
import { networkRoutes } from './network-routes.ts';
import { nodeRoutes } from './node-routes.ts';
import { serviceRoutes } from './service-routes.ts';
import { swarmRoutes } from './swarm-routes.ts';
import { systemRoutes } from './system-routes.ts';
import { taskRoutes } from './task-routes.ts';
import { engineApi, VERSION_SEGMENT } from './version-routing.ts';

/** Maximum size of a request body, far above the size of any spec. */
const BODY_BYTES_MAX = 1024 * 1024;

/** Maximum body of a secret or config. 1,000 KiB fit in base64, with the labels. */
const CONTENT_BODY_BYTES_MAX = 2 * 1024 * 1024;
const CONTENT_PATH = /^(?:\/v1\.[0-9]+)?\/(?:secrets|configs)\//;

/** Maximum body size of a dry run, which holds all objects of a stack. */
const DRY_RUN_BODY_BYTES_MAX = 8 * 1024 * 1024;
const DRY_RUN_PATH = /^(?:\/v1\.[0-9]+)?\/weft\/dry-run$/;

/** Creates the swarm part of the Docker Engine API. A path may have a prefix like `/v1.54`. */
export function managerApi(context: ApiContext, partRoutes: (routes: Hono) => void): Hono {
  const routes = new Hono();
  systemRoutes(routes, context);
  swarmRoutes(routes, context);
  nodeRoutes(routes, context);
  networkRoutes(routes, context);
  serviceRoutes(routes, context);
  taskRoutes(routes, context);
  logRoutes(routes, context);
  contentRoutes(routes, context, 'secret');
  contentRoutes(routes, context, 'config');
  eventRoutes(routes, context);
  gossipRoutes(routes, context);
  partRoutes(routes);
  dryRunRoutes(routes, context);
  const app = new Hono();
  answerErrors(app, context.log);
  app.use(engineApi(context.local.version));
  app.use(
    limitBody(
      BODY_BYTES_MAX,
      { path: CONTENT_PATH, bytesMax: CONTENT_BODY_BYTES_MAX },
      { path: DRY_RUN_PATH, bytesMax: DRY_RUN_BODY_BYTES_MAX },
    ),
  );
  app.use(requireJson);
  app.route('/', routes);
  app.route(`/${VERSION_SEGMENT}`, routes);
  return app;
}
