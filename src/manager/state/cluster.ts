import { ManagerError } from '../spec/manager-error.ts';
import type { StateView } from './cluster-state.ts';
import { CLUSTER_KEY } from './record-keys.ts';
import type { ClusterRecord } from './records.ts';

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
