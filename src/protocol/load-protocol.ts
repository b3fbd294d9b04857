/**
 * Load reports. A node reports the services that autoscale or have a canary, and only the
 * connections that the node itself balances. The leader keeps the reports in memory. An older leader
 * never asks for reports.
 */

import * as z from 'zod';
import { type Infer, lazyObject } from '../core/schemas.ts';

/** Interval between a node's measurements, and between its reports while it sees any load. */
export const LOAD_INTERVAL_MS = 2_000;
/** Interval between the reports of a node that sees no load. */
export const IDLE_INTERVAL_MS = 6_000;

/** Maximum of a count in a report, far above the capacity of a node's connection table. */
const COUNT_MAX = 1e9;

const id = z.string().max(64);
const count = z.number().min(0).max(COUNT_MAX);

/** Open connections of a task. During a canary update, also the results since the last report. */
export type TaskLoad = Infer<typeof taskSchema>;
const taskSchema = lazyObject(() => ({
  taskId: id,
  open: count,
  good: count,
  failed: count,
  httpErrors: count.exactOptional(),
}));

export type ServiceLoad = Infer<typeof serviceSchema>;
const serviceSchema = lazyObject(() => ({
  serviceId: id,
  /** Average number of open TCP connections and UDP flows. */
  connections: count,
  /** True if any connection or flow was open, however briefly. */
  isUsed: z.boolean(),
  /** True if a client has found no task, so that the client waits or will try again. */
  isAwaited: z.boolean(),
  /** True if a client has connected to a task's own address during a canary update. */
  isBypassed: z.boolean().exactOptional(),
  /** Tasks with a count above zero. */
  tasks: z.array(taskSchema),
}));

/** Load since a node's previous report. The limit on the request's size bounds the lists. */
export type LoadReport = Infer<typeof loadReportSchema>;
export const loadReportSchema = lazyObject(() => ({
  /** All services that the node measures, including the idle services. */
  services: z.array(serviceSchema),
  /** IDs of the node's tasks that arrive by rebalancing and now accept connections. */
  serving: z.array(id),
  /** IDs of the node's canary tasks that lack a listener on a port of the other tasks. */
  deaf: z.array(id).exactOptional(),
}));
