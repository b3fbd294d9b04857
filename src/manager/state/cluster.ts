import type { RuntimeKind } from '../protocol/session-protocol.ts';
import { HEARTBEAT_MS, HOST_REACH_LABEL } from '../spec/cluster-spec.ts';
import { ManagerError } from '../spec/manager-error.ts';
import type { StateView } from './cluster-state.ts';
import { CLUSTER_KEY } from './record-keys.ts';
import type { ClusterRecord, NodeRecord } from './records.ts';

/**
 * The cluster's own record.
 *
 * @throws {ManagerError} UNAVAILABLE before the cluster has been initialised
 */
export function clusterOf(view: StateView): ClusterRecord {
  const cluster = view.get(CLUSTER_KEY);
  if (cluster === undefined) {
    throw new ManagerError(
      { code: 'UNAVAILABLE' },
      'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm and try again.',
    );
  }
  return cluster;
}

/** How often nodes of `cluster` report. */
export function heartbeatMsOf(cluster: Pick<ClusterRecord, 'heartbeatMs'> | undefined): number {
  return cluster?.heartbeatMs ?? HEARTBEAT_MS;
}

/** Whether hosts of `cluster` reach what is on its networks, unless a network says otherwise. */
export function hostReachOf(cluster: Pick<ClusterRecord, 'labels'> | undefined): boolean {
  return cluster?.labels?.[HOST_REACH_LABEL] !== 'off';
}

/** What agents run that do not tell. */
const DEFAULT_RUNTIMES: readonly RuntimeKind[] = ['process'];

/** Whether `node` can run such tasks. */
export function hasRuntime({ description }: NodeRecord, runtime: RuntimeKind): boolean {
  return (description.runtimes ?? DEFAULT_RUNTIMES).includes(runtime);
}
