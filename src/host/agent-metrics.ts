import { access, constants, statfs } from 'node:fs/promises';
import { Metrics, type Sample } from '../io/metrics.ts';
import { packageVersion } from '../io/package-version.ts';
import {
  HOST_DIFFERENCE_KINDS,
  type HostReconciler,
} from '../node/host-network/host-reconciler.ts';
import { addNodeMetrics } from '../node/node-metrics.ts';
import { latestRenewalAtMs } from '../pki/certificate-life.ts';
import type { ClusterLifecycle } from './cluster-lifecycle.ts';
import { FEATURES } from './features.ts';
import { addManagerMetrics } from './manager-metrics.ts';

type Membership = Pick<
  ClusterLifecycle,
  'identity' | 'node' | 'manager' | 'certificate' | 'condition'
>;
type Reconciler = Pick<HostReconciler, 'repairs' | 'failures'>;
type Host = Readonly<Record<'hostname' | 'stateDirectory' | 'runDirectory', string>>;

/** Size of a file system, and the space that the agent can still write. */
interface Space {
  readonly sizeBytes: number;
  readonly availableBytes: number;
}

/**
 * Builds all metrics of an agent. Node and manager metrics have no samples while the host lacks
 * that role.
 */
export function agentMetrics(membership: Membership, reconciler: Reconciler, host: Host): Metrics {
  const metrics = new Metrics();
  const node = () => membership.node;
  addIdentityMetrics(metrics, membership, host);
  addNodeMetrics(metrics, node);
  for (const one of FEATURES) one.metrics?.(metrics, () => node()?.features.use(one));
  addManagerMetrics(metrics, membership);
  addRepairMetrics(metrics, reconciler);
  addCertificateMetrics(metrics, membership);
  addDirectoryMetrics(metrics, host);
  return metrics;
}

function addIdentityMetrics(metrics: Metrics, membership: Membership, { hostname }: Host): void {
  const build = { version: packageVersion() };
  metrics.add({
    name: 'weft_build_info',
    kind: 'gauge',
    help: 'Version of the agent. The value is always 1.',
    labels: ['version'],
    read: () => [{ labels: build, value: 1 }],
  });
  metrics.add({
    name: 'weft_node_info',
    kind: 'gauge',
    help: 'ID, name and role of this node. The value is always 1.',
    labels: ['node', 'hostname', 'role'],
    read: () => {
      const { identity } = membership;
      if (identity === undefined) return [];
      return [{ labels: { node: identity.nodeId, hostname, role: identity.role }, value: 1 }];
    },
  });
  metrics.addValue({
    name: 'weft_session_connected',
    kind: 'gauge',
    help: '1 if this host has a session with the leader, otherwise 0, also outside a cluster.',
    read: () => membership.node?.leader.manager !== undefined,
  });
}

function addRepairMetrics(metrics: Metrics, reconciler: Reconciler): void {
  metrics.add({
    name: 'weft_host_repairs_total',
    kind: 'counter',
    help: 'Repairs of the host network configuration after it differed from the desired state.',
    labels: ['what'],
    // Every kind starts at 0, because Prometheus sees no increase in the first sample of a series.
    read: () =>
      HOST_DIFFERENCE_KINDS.map((what) => ({
        labels: { what },
        value: reconciler.repairs.get(what) ?? 0,
      })),
  });
  metrics.addValue({
    name: 'weft_host_repairs_failing',
    kind: 'gauge',
    help: 'Parts of the host network configuration that the agent cannot repair (see weft status).',
    read: () => reconciler.failures.length,
  });
}

function addCertificateMetrics(metrics: Metrics, membership: Membership): void {
  metrics.addValue({
    name: 'weft_certificate_expiry_seconds',
    kind: 'gauge',
    help: 'Expiry time of the certificate of this node, in seconds since the Unix epoch.',
    read: () => membership.certificate && membership.certificate.validity.notAfterMs / 1000,
  });
  metrics.addValue({
    name: 'weft_certificate_renewal_deadline_seconds',
    kind: 'gauge',
    help: 'Time by which a healthy node has renewed its certificate, in seconds since the Unix epoch.',
    read: () => membership.certificate && latestRenewalAtMs(membership.certificate.validity) / 1000,
  });
}

function addDirectoryMetrics(metrics: Metrics, { stateDirectory, runDirectory }: Host): void {
  const perDirectory = (field: keyof Space) => async (): Promise<Sample[]> => {
    const samples: Sample[] = [];
    for (const [directory, path] of Object.entries({ state: stateDirectory, run: runDirectory })) {
      const space = await spaceOf(path);
      if (space !== undefined) samples.push({ labels: { directory }, value: space[field] });
    }
    return samples;
  };
  metrics.add({
    name: 'weft_directory_size_bytes',
    kind: 'gauge',
    help: 'Size of the file systems of the state directory and the run directory.',
    labels: ['directory'],
    read: perDirectory('sizeBytes'),
  });
  metrics.add({
    name: 'weft_directory_available_bytes',
    kind: 'gauge',
    help: 'Free space for the state directory and the run directory; 0 on a read-only file system.',
    labels: ['directory'],
    read: perDirectory('availableBytes'),
  });
}

/** Measures the file system of a directory. Returns undefined if the directory does not exist. */
async function spaceOf(path: string): Promise<Space | undefined> {
  const facts = await statfs(path).catch(() => undefined);
  if (facts === undefined) return undefined;
  const isWritable = await access(path, constants.W_OK).then(
    () => true,
    () => false,
  );
  const { bsize, blocks, bavail } = facts;
  return { sizeBytes: blocks * bsize, availableBytes: isWritable ? bavail * bsize : 0 };
}
