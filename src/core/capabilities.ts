/** Source of time. Code receives a clock as a parameter, so that tests can control time. */
export interface Clock {
  /** Returns monotonic time in milliseconds. Only differences between two values are meaningful. */
  nowMs(): number;
  /** Returns wall-clock time in milliseconds since the Unix epoch, for timestamps. */
  epochMs(): number;
}

/** Runs `task` once, at `atMs` of {@link Clock.nowMs} or soon after, and never synchronously. */
export type Schedule = (atMs: number, task: () => void) => CancelSchedule;

/** Cancels a scheduled task. Does nothing if the task has run. */
export type CancelSchedule = () => void;

/** Source of randomness. Tests pass a seeded source, so that a run can be replayed. */
export interface Random {
  /** Returns a random number in [0, 1). */
  next(): number;
  /** Returns `length` random bytes: unpredictable in production, seeded in tests. */
  bytes(length: number): Uint8Array;
}

/** Structured fields of a log line. Values belong here, never in the message text. */
export type LogFields = Readonly<Record<string, unknown>>;

/** Structured log. `child` returns a log that adds the given fields to every line. */
export interface Log {
  debug(fields: LogFields, message: string): void;
  info(fields: LogFields, message: string): void;
  warn(fields: LogFields, message: string): void;
  error(fields: LogFields, message: string): void;
  child(fields: LogFields): Log;
}

export const SILENT_LOG: Log = {
  debug: () => {},
  info: () => {},
  warn: () => {},
  error: () => {},
  child: () => SILENT_LOG,
};

/** Public members of a class. Unlike the class itself, an object of another class can have this type. */
export type Public<Instance> = Pick<Instance, keyof Instance>;
