import { NODE_ABSENCES } from '../core/docker-api.ts';
import type { Metrics, Sample } from '../io/metrics.ts';
import type { ManagerSnapshot, ServiceHealth } from '../manager/cluster-health.ts';
import { managerStatusOf, reachabilityOf } from '../manager/objects/managers.ts';
import { absenceOf } from '../manager/objects/node-absence.ts';
import type { ClusterLifecycle } from './cluster-lifecycle.ts';
import type { ManagerCondition } from './manager/store-maintenance.ts';

type Membership = Pick<ClusterLifecycle, 'identity' | 'manager' | 'condition'>;

const MANAGER_STATES: readonly ManagerCondition['state'][] = [
  'leading',
  'following',
  'starting',
  'waiting',
  'locked',
];

/** Adds the manager's metrics to `metrics`. The metrics have no samples on a worker. */
export function addManagerMetrics(metrics: Metrics, membership: Membership): void {
  addRoleMetrics(metrics, membership);
  addStoreMetrics(metrics, membership);
  addObjectMetrics(metrics, membership);
  addServiceHealthMetrics(metrics, membership);
  addNodeHealthMetrics(metrics, membership);
  addScalingMetrics(metrics, membership);
}

function addRoleMetrics(metrics: Metrics, membership: Membership): void {
  metrics.addValue({
    name: 'weft_manager_leading',
    kind: 'gauge',
    help: 'Whether this manager leads the cluster: 1 or 0.',
    read: () => membership.manager && membership.manager.condition.state === 'leading',
  });
  metrics.add({
    name: 'weft_manager_state',
    kind: 'gauge',
    help: 'State of this manager: 1 for the current state, 0 for the others.',
    labels: ['state'],
    read: () => {
      const current = membership.condition?.state;
      if (current === undefined) return [];
      return MANAGER_STATES.map((state) => ({
        labels: { state },
        value: Number(state === current),
      }));
    },
  });
  metrics.addHistogram({
    name: 'weft_reconcile_seconds',
    help: 'Duration of reconciliation passes over services, nodes and tasks, including the store write.',
    read: () => membership.manager?.term?.reconciler.seconds,
  });
}

function addStoreMetrics(metrics: Metrics, membership: Membership): void {
  metrics.addValue({
    name: 'weft_store_write_failures_total',
    kind: 'counter',
    help: 'Transactions that this manager could not commit to the cluster store.',
    read: () => membership.manager?.failedCommits,
  });
  metrics.addValue({
    name: 'weft_store_backup_overdue',
    kind: 'gauge',
    help: '1 if an automatic backup is due and this manager could not write it, otherwise 0.',
    read: () => membership.manager?.isBackupOverdue,
  });
}

function addObjectMetrics(metrics: Metrics, membership: Membership): void {
  const add = (
    name: string,
    help: string,
    labels: readonly string[],
    read: (snapshot: ManagerSnapshot) => readonly Sample[],
  ): void => {
    metrics.add({
      name,
      kind: 'gauge',
      help,
      labels,
      read: () => {
        const snapshot = membership.manager?.snapshot();
        return snapshot === undefined ? [] : read(snapshot);
      },
    });
  };
  const byState = (counts: ReadonlyMap<string, number>): Sample[] =>
    [...counts].map(([state, value]) => ({ labels: { state }, value }));
  add('weft_cluster_tasks', 'Tasks of the cluster, by state.', ['state'], ({ tasksByState }) =>
    byState(tasksByState),
  );
  add('weft_cluster_nodes', 'Nodes of the cluster, by state.', ['state'], ({ nodesByState }) =>
    byState(nodesByState),
  );
  add('weft_cluster_services', 'Services of the cluster.', [], ({ services }) => [
    { labels: {}, value: services },
  ]);
  const perPool = (field: 'capacity' | 'used') => (snapshot: ManagerSnapshot) =>
    snapshot.pools.map((pool) => ({ labels: { network: pool.networkName }, value: pool[field] }));
  add(
    'weft_pool_addresses',
    'Allocatable addresses of each network.',
    ['network'],
    perPool('capacity'),
  );
  add(
    'weft_pool_addresses_used',
    'Allocated addresses of each network.',
    ['network'],
    perPool('used'),
  );
  add(
    'weft_gossip_key_age_seconds',
    'Age of the key that encrypts gossip; absent if gossip is not encrypted.',
    [],
    ({ gossipKeyAgeMs }) =>
      gossipKeyAgeMs === undefined ? [] : [{ labels: {}, value: gossipKeyAgeMs / 1000 }],
  );
}

/** Adds the task counts of each service. Only the leader reports them, because a follower may lag. */
function addServiceHealthMetrics(metrics: Metrics, membership: Membership): void {
  const perService = (field: Exclude<keyof ServiceHealth, 'name'>) => (): Sample[] =>
    (membership.manager?.term?.health.services() ?? []).flatMap(({ name, [field]: value }) =>
      value === undefined ? [] : [{ labels: { service: name }, value }],
    );
  const labels = ['service'];
  for (const [field, help] of [
    ['desired', 'Desired tasks of each service, except jobs.'],
    ['running', 'Running tasks of each service, except jobs.'],
    [
      'updated',
      'Running tasks with the current spec, during an update or rollback of the service.',
    ],
  ] as const) {
    const name = `weft_service_tasks_${field}`;
    metrics.add({ name, kind: 'gauge', help, labels, read: perService(field) });
  }
  metrics.add({
    name: 'weft_service_task_failures_total',
    kind: 'counter',
    help: 'Tasks of each service that failed or were rejected since this manager became the leader.',
    labels,
    read: perService('failures'),
  });
}

/** Adds the metrics of autoscaling and rebalancing. Only the leader reports them. */
function addScalingMetrics(metrics: Metrics, membership: Membership): void {
  for (const [name, field, help] of [
    ['connections', 'Connections', 'Average number of open connections'],
    ['target_connections', 'TargetConnections', 'Target of open connections per task'],
    ['replicas_min', 'MinReplicas', 'Minimum number of replicas'],
    ['replicas_max', 'MaxReplicas', 'Maximum number of replicas'],
  ] as const) {
    metrics.add({
      name: `weft_autoscaler_${name}`,
      kind: 'gauge',
      help: `${help} of each autoscaled service.`,
      labels: ['service'],
      read: () =>
        (membership.manager?.term?.parts.autoscaling.statuses() ?? []).map((status) => ({
          labels: { service: status.Name },
          value: status[field],
        })),
    });
  }
  metrics.add({
    name: 'weft_autoscaler_changes_total',
    kind: 'counter',
    help: 'Changes of the number of replicas since this manager became the leader.',
    labels: ['service', 'direction'],
    read: () =>
      (membership.manager?.term?.parts.autoscaling.changes() ?? []).flatMap(
        ({ name, up, down }) => [
          { labels: { service: name, direction: 'up' }, value: up },
          { labels: { service: name, direction: 'down' }, value: down },
        ],
      ),
  });
  metrics.add({
    name: 'weft_rebalancer_moves_total',
    kind: 'counter',
    help: 'Moves of tasks that completed or failed since this manager became the leader.',
    labels: ['result'],
    read: () =>
      Object.entries(membership.manager?.term?.parts.rebalancing.moves ?? {}).map(
        ([result, value]) => ({ labels: { result }, value }),
      ),
  });
}

/** Adds the states of the nodes and managers. Only the leader reports them. */
function addNodeHealthMetrics(metrics: Metrics, membership: Membership): void {
  const managers = () =>
    membership.manager?.term?.health.nodes().filter(({ role }) => role === 'manager');
  metrics.add({
    name: 'weft_cluster_node_down',
    kind: 'gauge',
    help: '1 if the leader considers a node down, otherwise 0.',
    labels: ['node', 'hostname', 'availability'],
    read: () =>
      (membership.manager?.term?.health.nodes() ?? []).map(
        ({ id, description, availability, state }) => ({
          labels: { node: id, hostname: description.hostname, availability },
          value: Number(state === 'down'),
        }),
      ),
  });
  metrics.add({
    name: 'weft_cluster_node_absent',
    kind: 'gauge',
    help: '1 if a node sends no heartbeats but keeps its tasks, otherwise 0.',
    labels: ['node', 'hostname', 'availability', 'reason'],
    read: () =>
      (membership.manager?.term?.health.nodes() ?? []).flatMap((node) => {
        const { id, description, availability } = node;
        return NODE_ABSENCES.map((reason) => ({
          labels: { node: id, hostname: description.hostname, availability, reason },
          value: Number(absenceOf(node) === reason),
        }));
      }),
  });
  metrics.addValue({
    name: 'weft_cluster_managers',
    kind: 'gauge',
    help: 'Managers of the cluster.',
    read: () => managers()?.length,
  });
  metrics.addValue({
    name: 'weft_cluster_managers_reachable',
    kind: 'gauge',
    help: 'Managers that lead or can take over.',
    read: () =>
      managers()?.filter(
        (node) =>
          reachabilityOf(managerStatusOf(node, membership.identity?.nodeId)) === 'reachable',
      ).length,
  });
  metrics.addValue({
    name: 'weft_cluster_managers_required',
    kind: 'gauge',
    help: 'Managers that the cluster needs for changes: a majority with managed etcd, otherwise 1.',
    read: () => {
      const count = managers()?.length;
      return count && (membership.manager?.needsQuorum === true ? Math.floor(count / 2) + 1 : 1);
    },
  });
}
