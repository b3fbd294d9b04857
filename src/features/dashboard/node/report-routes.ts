import { DASHBOARD_QUERIES } from '../../../protocol/messages/dashboard-messages.ts';
import type { DashboardHost, DashboardNode } from './dashboard-host.ts';

/** Makes a node answer the dashboards of its cluster. The first query loads the code. */
export function serveReports(host: DashboardHost, node: DashboardNode): void {
  const load = () => import('./node-report.ts');
  node.queries.serve(DASHBOARD_QUERIES, {
    report: async (_, { env }) => await (await load()).nodeReport(host, node, env.caller),
    details: async () => (await load()).nodeDetails(node),
  });
}
