import { Hono } from 'hono';
import type { QueryRoutes } from '../../node/queries/node-queries.ts';
import type { DashboardHost, DashboardNode } from './dashboard-host.ts';

/** Prefix of the dashboard's queries between nodes. */
export const QUERY_PREFIX = '/dashboard';

/** Makes a node answer the dashboards of its cluster. The first query loads the code. */
export function serveReports(host: DashboardHost, node: DashboardNode): void {
  const load = () => import('./node-report.ts');
  const routes: QueryRoutes = new Hono();
  routes.get('/report', async (context) =>
    context.json(await (await load()).nodeReport(host, node, context.env.caller)),
  );
  routes.get('/details', async (context) => context.json((await load()).nodeDetails(node)));
  node.queries.serve(QUERY_PREFIX, routes);
}
