import { Hono } from 'hono';
import { limitBody } from '../../protocol/http/body-limit.ts';
import { requireJson } from '../../protocol/http/json-content.ts';
import { type Handlers, serveRoutes } from '../../protocol/http/route-server.ts';
import { type Routes, splitRequest } from '../../protocol/route.ts';
import { LocalApiError } from './local-api-error.ts';

/** Maximum size of a request body on the agent's own routes. */
export const BODY_BYTES_MAX = 1024 * 1024;

/** Builds routes for the agent's socket. */
export function localRoutes<Table extends Routes>(
  routes: Table,
  handlers: NoInfer<Handlers<Table>>,
): Hono {
  const app = new Hono();
  for (const { request, body } of Object.values(routes)) {
    const [method, path] = splitRequest(request);
    if (body !== undefined) app.on(method, path, limitBody(BODY_BYTES_MAX), requireJson);
  }
  serveRoutes(app, routes, handlers);
  return app;
}

/** @throws {LocalApiError} 503 without `api`, which only a node of a cluster has */
export function inCluster<Api>(api: Api | undefined): Api {
  if (api !== undefined) return api;
  throw new LocalApiError(503, 'This node is in no cluster: use "weft init" or "weft join" first');
}
