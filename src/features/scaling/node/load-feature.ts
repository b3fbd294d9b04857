import type { Feature } from '../../../node/feature.ts';
import type { Node } from '../../../node/node.ts';
import { OUTLIERS } from '../../balancing/node/outliers-feature.ts';
import { HTTP } from '../../http/node/http-feature.ts';
import { PROXIES } from '../../proxy-delay/node/proxies-feature.ts';
import { LoadReporter } from './load-reporter.ts';
import { addScalingMetrics } from './scaling-metrics.ts';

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
      results: node.features.use(HTTP).errors.addedTo(node.features.use(OUTLIERS)),
      directClients: node.features.use(PROXIES),
      connectionTable: () => dataPlane.flows.records,
      tableClock: dataPlane.flows.clock,
      send: (report) => session.reportLoad(report),
    });
    return { api: node, defined: () => reporter.assignmentsChanged() };
  },
  metrics(metrics, node, leading) {
    addScalingMetrics(metrics, leading);
    const syns = () => node()?.dataPlane.waiting.syns;
    const nameOf = (id: string): string => node()?.known.service(id)?.name ?? id;
    metrics.add({
      weft_connection_retries_total: {
        help: 'Retries of a SYN that a backend has refused, or has not answered before its end.',
        read: () => node()?.dataPlane.counters.traffic()['retried-syns'],
      },
      weft_connection_probes_total: {
        help: 'Probes that searched for the backend of a connection without a flow.',
        read: () => node()?.dataPlane.counters.traffic()['connection-probes'],
      },
      'weft_held_connections{service}': {
        help: 'SYNs that wait on this node for a backend, by service.',
        read: () => Array.from(syns()?.counts() ?? [], ([id, count]) => [nameOf(id), count]),
      },
      'weft_holds_total{outcome}': {
        help: 'SYNs that were held, by outcome: accepted, expired or evicted.',
        read: () => Object.entries(syns()?.outcomes ?? {}),
      },
    });
    metrics.addHistogram({
      name: 'weft_hold_seconds',
      help: 'Time for which a SYN was held until a backend accepted it.',
      read: () => syns()?.waitSeconds,
    });
  },
};
