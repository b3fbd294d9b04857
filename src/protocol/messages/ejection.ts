import * as z from 'zod';
import {
  component,
  type Infer,
  integer,
  lazyObject,
  optional,
  text,
  time,
} from '../../core/schemas.ts';

/**
 * Reasons for the ejection of a backend, the most harmful first.
 * - `frozen`: the kernel completes handshakes, but the program takes no connection
 * - `unanswered`: SYNs get no answer
 * - `refused`: SYNs get a reset
 */
export const EJECTION_REASONS = ['frozen', 'unanswered', 'refused'] as const;
export type EjectionReason = (typeof EJECTION_REASONS)[number];

/** Ejection of a task, as the API shows it. The times are those of the ejecting node's clock. */
export type TaskEjection = Infer<typeof ejectionSchema>;
export const ejectionSchema = component('Ejection', () => ({
  Reason: z.enum(EJECTION_REASONS),
  Port: integer.describe('TCP port on which connections failed.'),
  Since: time,
  Until: time,
  Count: integer.describe("Number of the task's ejections since its last recovery, with this one."),
  OnlyOn: optional(text, 'The only node that avoids the task. Absent if all nodes do.'),
}));

export type EjectionLookup = (serviceId: string, taskId: string) => TaskEjection | undefined;

/** Ejected backend with the names of its service and its task. */
export type EjectedBackend = Infer<typeof ejectedBackendSchema>;
export const ejectedBackendSchema = lazyObject(() => ({
  service: text,
  task: text,
  taskId: text,
  ejection: ejectionSchema,
}));
