import type { Hono } from 'hono';
import { inCluster, localRoutes } from '../../../node/common/local-routes.ts';
import type { Feature } from '../../../node/feature.ts';
import { FLOW_ROUTES, type FlowQueryResult } from '../../../protocol/messages/flow-messages.ts';
import { OUTLIERS } from '../../balancing/node/outliers-feature.ts';
import { Flows } from './flows.ts';
import { addPairMetrics } from './pair-metrics.ts';

export const FLOWS: Feature<Flows> = {
  name: 'flow records',
  create({ deps, options, features, dataPlane, view, queries, known, tables: { rules } }, scope) {
    const outliers = features.use(OUTLIERS);
    const flows = new Flows({
      clock: scope.clock,
      tableClock: dataPlane.flows.clock,
      random: deps.random,
      source: dataPlane.flows,
      view,
      queries,
      signal: scope.signal,
      self: { id: options.identity.nodeId, name: options.description.hostname },
      assignments: () => known.current,
      ruleName: (rule) => rules.nameOf(rule),
      ejectionOf: (serviceId, taskId) => outliers.board.find(serviceId, taskId),
      onEvent: (event) => {
        rules.count(event);
        outliers.observe(event);
      },
    });
    const reading = scope.loop('flow records', () => flows.run());
    return {
      api: flows,
      forwarding: () => reading.wake(),
      clientRefused: (client) => flows.addRefusedClient(client),
    };
  },
  routes: flowRecordsApi,
  metrics: (metrics, flows) => addPairMetrics(metrics, () => flows()?.history),
};

export function flowRecordsApi(current: () => Pick<Flows, 'query' | 'follow'> | undefined): Hono {
  return localRoutes(FLOW_ROUTES, {
    FlowRecords: async ({ query: { terms, limit, follow }, signal: gone }) => {
      const flows = inCluster(current());
      if (!follow) return await flows.query(terms, { limit });
      const ended = new AbortController();
      const results = flows.follow(terms, { limit, signal: AbortSignal.any([ended.signal, gone]) });
      // An error of the first result becomes the status of the response.
      const first = await results.next();
      const encoder = new TextEncoder();
      const send = (to: ReadableStreamDefaultController, next: IteratorResult<FlowQueryResult>) =>
        next.done === true
          ? to.close()
          : to.enqueue(encoder.encode(`${JSON.stringify(next.value)}\n`));
      return new ReadableStream<Uint8Array>({
        start: (controller) => send(controller, first),
        pull: async (controller) => {
          const next = await results.next();
          if (!ended.signal.aborted) send(controller, next);
        },
        cancel: () => ended.abort(),
      });
    },
  });
}
