import type { Feature } from '../../../node/feature.ts';
import { LOAD } from '../../scaling/node/load-feature.ts';
import { CanaryErrors } from './canary-errors.ts';
import { addCertificateMetrics, addHttpMetrics } from './http-metrics.ts';
import { LocalProxies } from './local-proxies.ts';
import { RouteCounters } from './route-counters.ts';

/** Routing by host name. HAProxy carries and counts the requests, and the agent tells it where to. */
export const HTTP: Feature<RouteCounters> = {
  name: 'HTTP routes',
  create(node, scope) {
    const { known, view, dataPlane } = node;
    const proxies = new LocalProxies(node, scope);
    const deps = { scope, known, view, proxies };
    const counters = new RouteCounters(deps);
    const errors = new CanaryErrors({
      ...deps,
      tableClock: dataPlane.flows.clock,
      listConnections: (visit) => dataPlane.flows.listRecent(visit),
    });
    node.features.use(LOAD).extendResults((results) => errors.addedTo(results));
    const wake = (): void => {
      for (const part of [proxies, counters, errors]) part.wake();
    };
    return {
      api: counters,
      define: ({ services }) => proxies.define(services),
      describe: (described) => ({ ...described, ...proxies.answers }),
      published: wake,
      applied: () => proxies.untilCurrent(),
      applyFault: () =>
        proxies.hasFailed ? 'it cannot load its HTTP routes; see its status' : undefined,
      viewChanged: () => proxies.wake(),
      taskChanged: wake,
      delayStart: (task) => {
        const loaded = proxies.untilLoaded(task);
        if (loaded !== undefined) counters.addProxy(task.id);
        return loaded;
      },
      delayStop: async ({ serviceId }) => {
        // A short drain can end before the first timed read.
        if (serviceId === proxies.service?.id) await counters.catchUp();
        return false;
      },
      recentRequests: () => counters.recent(),
      problems: () => proxies.problems,
      check: async () => await (await import('./http-checks.ts')).checkHttp(deps),
    };
  },
  metrics(metrics, api, leading) {
    addHttpMetrics(metrics, api);
    addCertificateMetrics(metrics, leading);
  },
};
