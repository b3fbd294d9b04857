/**
 * Reasons for the ejection of a backend, the most harmful first.
 * - `frozen`: the kernel completes handshakes, but the program takes no connection
 * - `unanswered`: SYNs get no answer
 * - `refused`: SYNs get a reset
 */
export const EJECTION_REASONS = ['frozen', 'unanswered', 'refused'] as const;
export type EjectionReason = (typeof EJECTION_REASONS)[number];

/** Ejection of a task, as the API shows it. The times are those of the ejecting node's clock. */
export interface TaskEjection {
  readonly Reason: EjectionReason;
  /** TCP port on which connections failed. */
  readonly Port: number;
  readonly Since: string;
  readonly Until: string;
  /** Number of the task's ejections since its last recovery, including this one. */
  readonly Count: number;
  /** Name of the only node that avoids the task. Absent if all nodes do. */
  readonly OnlyOn?: string;
}

export type EjectionLookup = (serviceId: string, taskId: string) => TaskEjection | undefined;

/** Ejected backend with the names of its service and its task. */
export interface EjectedBackend {
  readonly service: string;
  readonly task: string;
  readonly taskId: string;
  readonly ejection: TaskEjection;
}

/** Describes the cause of an ejection, such as `frozen on port 80/tcp`. */
export function describeFault({ Reason, Port }: Partial<TaskEjection>): string {
  return `${Reason} on port ${Port}/tcp`;
}
