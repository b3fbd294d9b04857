import { FEATURES } from '../features/feature-list.ts';
import { type DiskSpace, spaceOf } from '../io/linux/file-system.ts';
import { Metrics, type Sample } from '../io/metrics.ts';
import { packageVersion } from '../io/package-version.ts';
import {
  HOST_DIFFERENCE_KINDS,
  type HostReconciler,
} from '../node/host-network/host-reconciler.ts';
import { addNodeMetrics } from '../node/node-metrics.ts';
import { latestRenewalAtMs } from '../protocol/pki/certificate-life.ts';
import { addManagerMetrics } from './manager-metrics.ts';
import type { MembershipChanges } from './membership-changes.ts';
import { addThreadMetrics } from './thread-metrics.ts';

type Membership = Pick<
  MembershipChanges,
  'identity' | 'node' | 'manager' | 'certificate' | 'condition'
>;
type Reconciler = Pick<HostReconciler, 'repairs' | 'failures'>;
type Host = Readonly<Record<'hostname' | 'stateDirectory' | 'runDirectory', string>>;

/** Node and manager metrics have no samples while the host lacks that role. */
export function agentMetrics(membership: Membership, reconciler: Reconciler, host: Host): Metrics {
  const metrics = new Metrics();
  const node = () => membership.node;
  addIdentityMetrics(metrics, membership, host);
  addNodeMetrics(metrics, node);
  const parts = () => membership.manager?.term?.parts;
  for (const one of FEATURES) one.metrics?.(metrics, () => node()?.features.use(one), parts);
  addManagerMetrics(metrics, membership);
  addHealthMetrics(metrics, membership, reconciler, host);
  addThreadMetrics(metrics, membership, host.stateDirectory);
  return metrics;
}

function addIdentityMetrics(metrics: Metrics, membership: Membership, { hostname }: Host): void {
  const version = packageVersion();
  metrics.add({
    'weft_build_info{version}': {
      help: 'Version of the agent. The value is always 1.',
      read: () => [[version, 1]],
    },
    'weft_node_info{node,hostname,role}': {
      help: 'ID, name and role of this node. The value is always 1.',
      read: () => {
        const { identity } = membership;
        return identity && [[identity.nodeId, hostname, identity.role, 1]];
      },
    },
    weft_session_connected: {
      help: '1 if this host has a session with the leader, otherwise 0, also outside a cluster.',
      read: () => membership.node?.leader.manager !== undefined,
    },
  });
}

function addHealthMetrics(
  metrics: Metrics,
  membership: Membership,
  reconciler: Reconciler,
  host: Host,
): void {
  const perDirectory = (field: keyof DiskSpace) => async (): Promise<Sample[]> => [
    ['state', (await spaceOf(host.stateDirectory))?.[field]],
    ['run', (await spaceOf(host.runDirectory))?.[field]],
    ['engine', (await membership.node?.features.hook('engineSpace')?.())?.[field]],
  ];
  metrics.add({
    // Every kind starts at 0, because Prometheus sees no increase in the first sample of a series.
    'weft_host_repairs_total{what}': {
      help: 'Repairs of the host network configuration after it differed from the desired state.',
      read: () => HOST_DIFFERENCE_KINDS.map((what) => [what, reconciler.repairs.get(what) ?? 0]),
    },
    weft_host_repairs_failing: {
      help: 'Parts of the host network configuration that the agent cannot repair (see weft status).',
      read: () => reconciler.failures.length,
    },
    weft_certificate_expiry_seconds: {
      help: 'Expiry time of the certificate of this node, in seconds since the Unix epoch.',
      read: () => membership.certificate && membership.certificate.validity.notAfterMs / 1000,
    },
    weft_certificate_renewal_deadline_seconds: {
      help: 'Time by which a healthy node has renewed its certificate, in seconds since the Unix epoch.',
      read: () =>
        membership.certificate && latestRenewalAtMs(membership.certificate.validity) / 1000,
    },
    'weft_directory_size_bytes{directory}': {
      help: 'Size of the file systems of the directories state, run and engine (the data of Docker).',
      read: perDirectory('sizeBytes'),
    },
    'weft_directory_available_bytes{directory}': {
      help: 'Free space for the directories state, run and engine; 0 on a read-only file system.',
      read: perDirectory('availableBytes'),
    },
  });
}
