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

/** With `none`, a node runs no manager. With `unreachable`, its manager cannot reach the store. */
export const MANAGER_STATES = ['none', 'starting', 'locked', 'reachable', 'unreachable'] as const;
export type ReportedManagerState = (typeof MANAGER_STATES)[number];
