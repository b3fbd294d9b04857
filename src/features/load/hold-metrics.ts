import type { Metrics } from '../../io/metrics.ts';
import type { Node } from '../../node/node.ts';

/** Adds the metrics of retried and held connections to `metrics`. */
export function addHoldMetrics(metrics: Metrics, node: () => Node | undefined): void {
  const syns = () => node()?.dataPlane.waiting.syns;
  metrics.addValue({
    name: 'weft_connection_retries_total',
    kind: 'counter',
    help: 'Resets with which a backend refused a SYN, and after which the SYN was retried or held.',
    read: () => node()?.dataPlane.counters.traffic()['retried-syns'],
  });
  metrics.addValue({
    name: 'weft_connection_probes_total',
    kind: 'counter',
    help: 'Probes that searched for the backend of a connection without a flow.',
    read: () => node()?.dataPlane.counters.traffic()['connection-probes'],
  });
  metrics.add({
    name: 'weft_held_connections',
    kind: 'gauge',
    help: 'SYNs that wait on this node for a backend, by service.',
    labels: ['service'],
    read: () => {
      const names = new Map(node()?.assignments?.services.map(({ id, name }) => [id, name]));
      return Array.from(syns()?.counts() ?? [], ([id, value]) => ({
        labels: { service: names.get(id) ?? id },
        value,
      }));
    },
  });
  metrics.add({
    name: 'weft_holds_total',
    kind: 'counter',
    help: 'SYNs that were held, by outcome: accepted, expired or evicted.',
    labels: ['outcome'],
    read: () =>
      Object.entries(syns()?.outcomes ?? {}).map(([outcome, value]) => ({
        labels: { outcome },
        value,
      })),
  });
  metrics.addHistogram({
    name: 'weft_hold_seconds',
    help: 'Time for which a SYN was held until a backend accepted it.',
    read: () => syns()?.waitSeconds,
  });
}
