import type { RouteRow } from '../../../protocol/dashboard-types.ts';
import type { RouteCounts } from '../../../protocol/messages/dashboard-messages.ts';
import { LATENCY_BOUNDS_MS, STATUS_CLASSES } from '../../../protocol/messages/request-counts.ts';
import { rounded } from '../../../protocol/messages/usage-series.ts';
import { routeName } from '../../../protocol/options/http-routes.ts';
import type { ServiceAssignment } from '../../../protocol/session-protocol.ts';
import type { Observation } from './report-collector.ts';

/** Lists all HTTP routes, and adds up their requests at the nodes that answer. */
export function routeRows(
  services: readonly ServiceAssignment[],
  answering: readonly Observation[],
): RouteRow[] {
  const reported = answering.flatMap(({ last }) => {
    const { periodMs = 0, routes = [] } = last?.report.http ?? {};
    return routes.map((counts) => ({ ...counts, seconds: Math.max(1, periodMs / 1_000) }));
  });
  const byRoute = Map.groupBy(reported, ({ route, service }) => `${service} ${route}`);
  return services.flatMap(({ name: service, http }) =>
    (http?.routes ?? []).map((one): RouteRow => {
      const route = routeName(one);
      const parts = byRoute.get(`${service} ${route}`) ?? [];
      // The nodes' periods differ, so only rates add up.
      const rateOf = (read: (part: RouteCounts) => number | undefined): number =>
        parts.reduce((sum, part) => sum + (read(part) ?? 0) / part.seconds, 0);
      const within = (buckets: number): number =>
        rateOf(({ latencies }) => latencies.slice(0, buckets).reduce((a, b) => a + b, 0));
      const rates = STATUS_CLASSES.map((_, at) => rounded(rateOf(({ classes }) => classes[at])));
      const row = { route, service, port: one.port, rates };
      const answered = within(LATENCY_BOUNDS_MS.length + 1);
      if (answered === 0) return row;
      const meanMs = rounded(rateOf(({ latencySumMs }) => latencySumMs) / answered);
      const p99Ms = LATENCY_BOUNDS_MS.find((_, at) => within(at + 1) >= 0.99 * answered);
      return { ...row, latency: { meanMs, p99Ms } };
    }),
  );
}
