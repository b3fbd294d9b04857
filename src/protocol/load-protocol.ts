/**
 * Load reports: `POST /weft/v1/load` {@link LoadReport} -> 204. A node reports the services that
 * autoscale or have a canary, and only the connections that the node itself balances. The leader
 * keeps the reports in memory. An older leader never asks for reports.
 */

import type { ConnectionCounts } from '../core/backend-results.ts';

/** Interval between a node's measurements, and between its reports while it sees any load. */
export const LOAD_INTERVAL_MS = 2_000;
/** Interval between the reports of a node that sees no load. */
export const IDLE_INTERVAL_MS = 6_000;

/** Load that a node has measured since its previous report. */
export interface LoadReport {
  /** All services that the node measures, including the idle services. */
  readonly services: readonly ServiceLoad[];
  /** IDs of the node's tasks that arrive by rebalancing and now accept connections. */
  readonly serving: readonly string[];
  /** IDs of the node's canary tasks that do not accept connections on every port of the other tasks. */
  readonly deaf?: readonly string[];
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

/** Open connections of a task. During a canary update, also the results since the last report. */
export interface TaskLoad extends ConnectionCounts {
  readonly taskId: string;
  readonly open: number;
}
