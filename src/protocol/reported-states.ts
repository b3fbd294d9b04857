/** Task states in Swarm's order (swarmkit `api/types.proto`): a task only ever moves forward. */
export const TASK_STATES = [
  'new',
  'pending',
  'assigned',
  'accepted',
  'preparing',
  'ready',
  'starting',
  'running',
  'complete',
  'shutdown',
  'failed',
  'rejected',
  'remove',
  'orphaned',
] as const;

/**
 * States of the manager role on a node. `none`: the node runs no manager. `unreachable`: the
 * manager cannot reach the cluster store.
 */
export const MANAGER_STATES = ['none', 'starting', 'locked', 'reachable', 'unreachable'] as const;
export type ReportedManagerState = (typeof MANAGER_STATES)[number];
