import { ManagerError } from '../../protocol/http/manager-error.ts';
import { HOST_REACH_LABEL } from '../../protocol/options/cluster-labels.ts';
import type { RuntimeKind } from '../../protocol/options/runtimes.ts';
import { HEARTBEAT_MS } from '../spec/cluster-spec.ts';
import type { StateView } from './cluster-state.ts';
import { CLUSTER_KEY } from './record-keys.ts';
import type { ClusterRecord, NodeRecord } from './records.ts';

/** Task runtimes assumed for agents of older weft versions, which do not report their runtimes. */
const DEFAULT_RUNTIMES: readonly RuntimeKind[] = ['process'];

/** @throws {ManagerError} UNAVAILABLE if the cluster is not initialized */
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

/** Lists the nodes without those that have left, which stay listed until they are removed. */
export function membersOf(view: StateView): NodeRecord[] {
  return [...view.all('nodes')].filter(({ hasLeft }) => hasLeft !== true);
}

export function heartbeatMsOf(cluster: Pick<ClusterRecord, 'heartbeatMs'> | undefined): number {
  return cluster?.heartbeatMs ?? HEARTBEAT_MS;
}

/** Checks whether hosts reach endpoints by default. A network can override that. */
export function hostReachOf(cluster: Pick<ClusterRecord, 'labels'> | undefined): boolean {
  return cluster?.labels?.[HOST_REACH_LABEL] !== 'off';
}

export function hasRuntime({ description }: NodeRecord, runtime: RuntimeKind): boolean {
  return (description.runtimes ?? DEFAULT_RUNTIMES).includes(runtime);
}
