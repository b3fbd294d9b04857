import { Metrics } from '../io/metrics.ts';
import { addNamesMetrics } from './diagnostics/names-metrics.ts';
import type { NodeCertificate } from './files/node-certificate.ts';
import type { HostReconciler } from './host-network/host-reconciler.ts';
import type { ManagerHost } from './manager/manager-host.ts';
import { addManagerMetrics } from './manager/manager-metrics.ts';
import type { Node } from './node.ts';
import { addNodeMetrics } from './node-metrics.ts';

/** All that an agent says of itself; what it is not, at the moment of asking, has no values. */
export function agentMetrics(
  node: () => Node | undefined,
  manager: () => ManagerHost | undefined,
  certificate: () => NodeCertificate | undefined,
  reconciler: Pick<HostReconciler, 'repairs'>,
): Metrics {
  const metrics = new Metrics();
  addNodeMetrics(metrics, node);
  addNamesMetrics(metrics, () => node()?.names);
  addManagerMetrics(metrics, manager);
  metrics.add({
    name: 'weft_host_repairs_total',
    kind: 'counter',
    help: 'Differences between the network state that weft needs and the kernel that were repaired.',
    labels: ['what'],
    read: () => Array.from(reconciler.repairs, ([what, value]) => ({ labels: { what }, value })),
  });
  metrics.add({
    name: 'weft_certificate_expiry_seconds',
    kind: 'gauge',
    help: 'When the certificate of this node expires, in seconds since the Unix epoch.',
    labels: [],
    read: () => {
      const notAfterMs = certificate()?.validity.notAfterMs;
      return notAfterMs === undefined ? [] : [{ labels: {}, value: notAfterMs / 1000 }];
    },
  });
  return metrics;
}
