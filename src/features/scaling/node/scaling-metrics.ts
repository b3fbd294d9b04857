import type { Metrics } from '../../../io/metrics.ts';
import type { LeadingParts } from '../../../manager/manager-part.ts';
import type { AUTOSCALING, REBALANCING } from '../manager/scaling-parts.ts';

/** Adds the metrics of autoscaling and rebalancing, which only the leader reports. */
export function addScalingMetrics(metrics: Metrics, leading: () => LeadingParts | undefined): void {
  const autoscaling = () => leading()?.workOf<typeof AUTOSCALING>('autoscaling');
  const scaled = () => autoscaling()?.statuses();
  metrics.add({
    'weft_autoscaler_connections{service}': {
      help: 'Average number of open connections of each autoscaled service.',
      read: () => scaled()?.map((one) => [one.Name, one.Connections]),
    },
    'weft_autoscaler_target_connections{service}': {
      help: 'Target of open connections per task of each autoscaled service.',
      read: () => scaled()?.map((one) => [one.Name, one.TargetConnections]),
    },
    'weft_autoscaler_replicas_min{service}': {
      help: 'Minimum number of replicas of each autoscaled service.',
      read: () => scaled()?.map((one) => [one.Name, one.MinReplicas]),
    },
    'weft_autoscaler_replicas_max{service}': {
      help: 'Maximum number of replicas of each autoscaled service.',
      read: () => scaled()?.map((one) => [one.Name, one.MaxReplicas]),
    },
    'weft_autoscaler_changes_total{service,direction}': {
      help: 'Changes of the number of replicas since this manager became the leader.',
      read: () =>
        autoscaling()
          ?.changes()
          .flatMap(({ name, up, down }) => [
            [name, 'up', up],
            [name, 'down', down],
          ]),
    },
    'weft_rebalancer_moves_total{result}': {
      help: 'Moves of tasks that completed or failed since this manager became the leader.',
      read: () => Object.entries(leading()?.workOf<typeof REBALANCING>('rebalancing').moves ?? {}),
    },
  });
}
