import type { Feature } from '../../../node/feature.ts';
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
      roundTripOf: node.paths.roundTripOf,
      announce: (key, value) => node.peers.announce(key, value),
      onDoubt: () => node.viewChanged(),
      portActivityIn: node.deps.io.host.sockets.portActivityIn,
      inNetnsOf: (id, work) => node.inNetnsOf(id, work),
    });
    return {
      api: outliers,
      define: () => outliers.servicesChanged(),
      ejectionOf: (serviceId, taskId) => outliers.board.find(serviceId, taskId),
      problems: () => outliers.board.problems,
    };
  },
  metrics(metrics, outliers) {
    // Every node reports the ejections of the whole cluster.
    const board = () => outliers()?.board;
    metrics.add({
      'weft_backend_ejected{service,task,reason}': {
        help: 'Backends that outlier detection ejects now.',
        read: () =>
          board()
            ?.list()
            .map((one) => [one.service, one.task, one.ejection.Reason, 1]),
      },
      'weft_backend_ejections_total{service,reason}': {
        help: 'Ejections of backends that this agent has seen.',
        read: () =>
          board()
            ?.totals()
            .map((one) => [one.service, one.reason, one.count]),
      },
    });
  },
};
