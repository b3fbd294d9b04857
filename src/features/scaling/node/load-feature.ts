import type { Feature } from '../../../node/feature.ts';
import type { Node } from '../../../node/node.ts';
import type { BackendResults } from '../../../protocol/messages/backend-results.ts';
import { OUTLIERS } from '../../balancing/node/outliers-feature.ts';
import { PROXIES } from '../../proxy-delay/node/proxies-feature.ts';
import { LoadReporter } from './load-reporter.ts';
import { addScalingMetrics } from './scaling-metrics.ts';

export interface LoadApi {
  readonly node: Node;
  /** Replaces the source of the results by which the leader judges canaries. */
  extendResults(extend: (results: BackendResults) => BackendResults): void;
}

/** Load reports for autoscaling, rebalancing and canaries, and the metrics of held connections. */
export const LOAD: Feature<LoadApi> = {
  name: 'load reports',
  create(node, scope) {
    const { view, known, dataPlane, session } = node;
    let results: BackendResults = node.features.use(OUTLIERS);
    const reporter = new LoadReporter({
      scope,
      view,
      known,
      waiting: dataPlane.waiting,
      results: { counts: (serviceId) => results.counts(serviceId) },
      directClients: node.features.use(PROXIES),
      connectionTable: () => dataPlane.flows.records,
      tableClock: dataPlane.flows.clock,
      send: (report) => session.reportLoad(report),
    });
    const extendResults: LoadApi['extendResults'] = (extend) => {
      results = extend(results);
    };
    return { api: { node, extendResults }, defined: () => reporter.assignmentsChanged() };
  },
  metrics(metrics, api, leading) {
    addScalingMetrics(metrics, leading);
    const node = () => api()?.node;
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
