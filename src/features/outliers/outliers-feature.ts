import type { Feature } from '../../node/feature.ts';
import { addOutlierMetrics } from './outlier-metrics.ts';
import { Outliers } from './outliers.ts';

export const OUTLIERS: Feature<Outliers> = {
  name: 'outlier detection',
  create(node, scope) {
    const { view, known, queries } = node;
    const outliers = new Outliers({
      scope,
      view,
      known,
      queries,
      connections: node.dataPlane.flows,
      announce: (key, value) => node.peers.announce(key, value),
      onDoubt: () => node.viewChanged(),
      inNetnsOf: (id, work) => node.inNetnsOf(id, work),
    });
    return {
      api: outliers,
      define: () => outliers.servicesChanged(),
      problems: () => outliers.board.problems,
    };
  },
  metrics: (metrics, outliers) => addOutlierMetrics(metrics, () => outliers()?.board),
};
