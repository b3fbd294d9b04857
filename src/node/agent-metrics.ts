import { Metrics, type Sample } from '../io/metrics.ts';
import type { ManagerSnapshot } from '../manager/manager.ts';
import { addFastPathMetrics } from './diagnostics/fast-path-report.ts';
import { addNamesMetrics } from './diagnostics/names-metrics.ts';
import type { NodeCertificate } from './files/node-certificate.ts';
import type { HostReconciler } from './host-network/host-reconciler.ts';
import type { ManagerHost } from './manager/manager-host.ts';
import type { Node } from './node.ts';
import { addNodeMetrics } from './node-metrics.ts';

/**
 * Builds all metrics of an agent. Node and manager metrics have no samples while the host lacks
 * that role.
 */
export function agentMetrics(
  node: () => Node | undefined,
  manager: () => ManagerHost | undefined,
  certificate: () => NodeCertificate | undefined,
  reconciler: Pick<HostReconciler, 'repairs'>,
): Metrics {
  const metrics = new Metrics();
  addNodeMetrics(metrics, node);
  addFastPathMetrics(metrics, node);
  addNamesMetrics(metrics, () => node()?.names);
  addManagerMetrics(metrics, manager);
  metrics.add({
    name: 'weft_host_repairs_total',
    kind: 'counter',
    help: 'Repairs of the host network configuration after it differed from the desired state.',
    labels: ['what'],
    read: () => Array.from(reconciler.repairs, ([what, value]) => ({ labels: { what }, value })),
  });
  metrics.add({
    name: 'weft_certificate_expiry_seconds',
    kind: 'gauge',
    help: 'Expiry time of the certificate of this node, in seconds since the Unix epoch.',
    labels: [],
    read: () => {
      const notAfterMs = certificate()?.validity.notAfterMs;
      return notAfterMs === undefined ? [] : [{ labels: {}, value: notAfterMs / 1000 }];
    },
  });
  return metrics;
}

/** Adds the manager's metrics to `metrics`. The metrics have no samples on a worker. */
function addManagerMetrics(metrics: Metrics, manager: () => ManagerHost | undefined): void {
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
        const snapshot = manager()?.snapshot();
        return snapshot === undefined ? [] : read(snapshot);
      },
    });
  };
  metrics.add({
    name: 'weft_manager_leading',
    kind: 'gauge',
    help: 'Whether this manager leads the cluster: 1 or 0.',
    labels: [],
    read: () => {
      const condition = manager()?.condition;
      return condition === undefined
        ? []
        : [{ labels: {}, value: Number(condition.state === 'leading') }];
    },
  });
  metrics.addHistogram({
    name: 'weft_reconcile_seconds',
    help: 'Duration of reconciliation passes over services, nodes and tasks, including the store write.',
    read: () => manager()?.reconcileSeconds,
  });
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
