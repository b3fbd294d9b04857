import type { Feature } from '../../node/feature.ts';
import type { Node } from '../../node/node.ts';
import { OUTLIERS } from '../outliers/outliers-feature.ts';
import { addHoldMetrics } from './hold-metrics.ts';
import { LoadReporter } from './load-reporter.ts';

/** Load reports for autoscaling, rebalancing and canaries, and the metrics of held connections. */
export const LOAD: Feature<Node> = {
  name: 'load reports',
  create(node, scope) {
    const { view, known, dataPlane, session } = node;
    const reporter = new LoadReporter({
      scope,
      view,
      known,
      waiting: dataPlane.waiting,
      results: node.features.use(OUTLIERS),
      flowTable: () => dataPlane.flowTable,
      send: (report) => session.reportLoad(report),
    });
    return { api: node, defined: () => reporter.assignmentsChanged() };
  },
  metrics: addHoldMetrics,
};
