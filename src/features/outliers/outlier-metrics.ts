import type { Metrics } from '../../io/metrics.ts';
import type { EjectionBoard } from './ejection-board.ts';

/** Adds the metrics of outlier detection. Every node reports the ejections of the whole cluster. */
export function addOutlierMetrics(metrics: Metrics, board: () => EjectionBoard | undefined): void {
  metrics.add({
    name: 'weft_backend_ejected',
    kind: 'gauge',
    help: 'Backends that outlier detection ejects now.',
    labels: ['service', 'task', 'reason'],
    read: () =>
      (board()?.list() ?? []).map(({ service, task, ejection }) => ({
        labels: { service, task, reason: ejection.Reason },
        value: 1,
      })),
  });
  metrics.add({
    name: 'weft_backend_ejections_total',
    kind: 'counter',
    help: 'Ejections of backends that this agent has seen.',
    labels: ['service', 'reason'],
    read: () => (board()?.totals() ?? []).map(({ count, ...labels }) => ({ labels, value: count })),
  });
}
