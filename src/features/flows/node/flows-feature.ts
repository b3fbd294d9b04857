import type { Feature } from '../../../node/feature.ts';
import { OUTLIERS } from '../../balancing/node/outliers-feature.ts';
import { flowRecordsApi } from './flow-records-api.ts';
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
