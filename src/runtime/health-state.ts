import type { HealthCheckAssignment } from '../manager/protocol/session-protocol.ts';

/** What one check found. */
export interface CheckResult {
  /** 0 if the task is healthy; undefined if the check did not end by itself. */
  readonly exitCode: number | undefined;
  /** What it wrote, or why it did not end. BOUNDED by {@link CHECK_OUTPUT_BYTES_MAX}. */
  readonly output: string;
  /** On the clock of {@link HealthState}. */
  readonly startedAtMs: number;
}

/** As much of a check's output is kept (moby `daemon/health.go`, maxOutputLen). */
export const CHECK_OUTPUT_BYTES_MAX = 4_096;
/** So many results are kept (moby `daemon/health.go`, maxLogEntries). */
const RESULTS_MAX = 5;

/** `starting` until the first check that succeeds. */
export type Health = 'starting' | 'healthy' | 'unhealthy';

/** What is known of a task's health, and when to look next: Docker's rules (moby `daemon/health.go`). */
export class HealthState {
  readonly #check: HealthCheckAssignment;
  readonly #taskStartedAtMs: number;
  #health: Health;
  #failures = 0;
  /** BOUNDED by RESULTS_MAX. */
  #results: readonly CheckResult[] = [];

  /**
   * @param taskStartedAtMs - When the task was started; may be before the clock's own start.
   * @param isHealthy - Whether a check has succeeded already, under an earlier agent.
   */
  constructor(check: HealthCheckAssignment, taskStartedAtMs: number, isHealthy: boolean) {
    this.#check = check;
    this.#taskStartedAtMs = taskStartedAtMs;
    this.#health = isHealthy ? 'healthy' : 'starting';
  }

  get health(): Health {
    return this.#health;
  }

  /** The last results, oldest first. */
  get results(): readonly CheckResult[] {
    return this.#results;
  }

  /** How long to wait before the next check: from the start, then from the end of the last one. */
  intervalMs(nowMs: number): number {
    const { intervalMs, startIntervalMs } = this.#check;
    return this.#isStarting(nowMs) ? startIntervalMs : intervalMs;
  }

  /** Takes a result in. In the start period a failure does not count; a success ends it. */
  record(result: CheckResult): void {
    this.#results = [...this.#results, result].slice(-RESULTS_MAX);
    if (result.exitCode === 0) {
      this.#failures = 0;
      this.#health = 'healthy';
    } else if (!this.#isStarting(result.startedAtMs)) {
      this.#failures += 1;
      if (this.#failures >= this.#check.retries) this.#health = 'unhealthy';
    }
  }

  #isStarting(nowMs: number): boolean {
    return this.#health === 'starting' && nowMs - this.#taskStartedAtMs < this.#check.startPeriodMs;
  }
}
