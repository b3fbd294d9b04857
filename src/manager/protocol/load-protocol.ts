/**
 * Load reports: `POST /weft/v1/load` {@link LoadReport} -> 204. An older leader responds with 404.
 * A node reports only the services whose assignment has `reportsLoad`, and only the connections
 * that the node itself balances. The leader keeps the reports in memory.
 */

/** Interval between a node's load reports. */
export const LOAD_INTERVAL_MS = 2_000;

/** Load that a node has measured since its previous report. */
export interface LoadReport {
  /** All services that the node measures, including the idle services. */
  readonly services: readonly ServiceLoad[];
}

export interface ServiceLoad {
  readonly serviceId: string;
  /** Average number of open TCP connections and UDP flows. */
  readonly connections: number;
  /** True if any connection or flow was open, however briefly. */
  readonly isUsed: boolean;
  /** True if a client has found no task, so that the client waits or will try again. */
  readonly isAwaited: boolean;
  /** Tasks with a count above zero. */
  readonly tasks: readonly TaskLoad[];
}

/** Numbers of connections that a task has answered, and that have failed. */
export interface ConnectionResults {
  readonly good: number;
  readonly failed: number;
}

/** Open connections of a task, and the results since the node's previous report. */
export interface TaskLoad extends ConnectionResults {
  readonly taskId: string;
  readonly open: number;
}
