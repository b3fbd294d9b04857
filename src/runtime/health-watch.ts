import { setTimeout as delay } from 'node:timers/promises';
import type { Clock } from '../core/capabilities.ts';
import { errorText } from '../core/coded-error.ts';
import { TIMER_MS_MAX } from '../io/system.ts';
import type { HealthCheckAssignment } from '../protocol/session-protocol.ts';
import type { CommandRun } from './bounded-command.ts';
import type { TaskHealth, UnhealthyTask } from './task-runtime.ts';

/** Maximum stored output per health check (moby `daemon/health.go`, maxOutputLen). */
export const CHECK_OUTPUT_BYTES_MAX = 4_096;
/** Maximum number of stored health check results (moby `daemon/health.go`, maxLogEntries). */
const RESULTS_MAX = 5;

export interface HealthWatchDeps {
  readonly clock: Clock;
  /** Starts one check. A rejection counts as a failure, with the error message as its output. */
  readonly probe: () => Promise<CommandRun>;
  readonly timeoutMs: number;
}

export interface CheckResult {
  /** 0 means healthy. Undefined if the check timed out, was killed or could not start. */
  readonly exitCode: number | undefined;
  /** Output, or the reason why it did not finish. BOUNDED by {@link CHECK_OUTPUT_BYTES_MAX}. */
  readonly output: string;
  /** Start time of the health check, on the agent's monotonic clock. */
  readonly startedAtMs: number;
}

/** A task is `starting` until a health check succeeds or too many fail. */
export type Health = 'starting' | 'healthy' | 'unhealthy';

/** Runs a task's health check periodically until the task is unhealthy. Checks never overlap. */
export class HealthWatch implements TaskHealth {
  readonly healthy: Promise<void>;
  readonly unhealthy: Promise<UnhealthyTask>;
  readonly #deps: HealthWatchDeps;
  readonly #state: HealthState;
  readonly #closed = new AbortController();
  #onHealthy: () => void = () => {};
  #onUnhealthy: (task: UnhealthyTask) => void = () => {};

  constructor(deps: HealthWatchDeps, state: HealthState) {
    this.#deps = deps;
    this.#state = state;
    this.healthy = new Promise((resolve) => {
      this.#onHealthy = resolve;
    });
    this.unhealthy = new Promise((resolve) => {
      this.#onUnhealthy = resolve;
    });
    if (state.health === 'healthy') this.#onHealthy();
    void this.#watch();
  }

  /** Kills the running health check and schedules no further checks. */
  close(): void {
    this.#closed.abort();
  }

  async #watch(): Promise<void> {
    const { signal } = this.#closed;
    while (!signal.aborted) {
      const intervalMs = this.#state.intervalMs(this.#deps.clock.nowMs());
      const waitMs = Math.min(TIMER_MS_MAX, intervalMs);
      await delay(waitMs, undefined, { signal }).catch(() => {});
      if (signal.aborted) return;
      const result = await this.#check();
      if (signal.aborted) return;
      this.#state.record(result);
      if (this.#state.health === 'healthy') this.#onHealthy();
      if (this.#state.health !== 'unhealthy') continue;
      this.#onUnhealthy({ output: result.output, results: this.#state.results });
      return;
    }
  }

  async #check(): Promise<CheckResult> {
    const startedAtMs = this.#deps.clock.nowMs();
    try {
      const run = await this.#deps.probe();
      const kill = (): void => run.kill();
      this.#closed.signal.addEventListener('abort', kill, { once: true });
      if (this.#closed.signal.aborted) kill();
      const { exitCode, output, timedOut } = await run.ended;
      this.#closed.signal.removeEventListener('abort', kill);
      if (!timedOut) return { exitCode, output, startedAtMs };
      return { exitCode: undefined, output: this.#timeoutOutput(output), startedAtMs };
    } catch (error) {
      const output = errorText(error);
      return { exitCode: undefined, output, startedAtMs };
    }
  }

  /** Formats the output of a check that timed out, in moby's wording (`daemon/health.go`). */
  #timeoutOutput(output: string): string {
    const late = `Health check exceeded timeout (${this.#deps.timeoutMs / 1_000}s)`;
    return output === '' ? late : `${late}: ${output}`;
  }
}

/** Health status and check interval of a task, by Docker's rules (moby `daemon/health.go`). */
export class HealthState {
  readonly #check: HealthCheckAssignment;
  readonly #taskStartedAtMs: number;
  #health: Health;
  #failures = 0;
  /** Latest health check results. The list is BOUNDED by RESULTS_MAX. */
  #results: readonly CheckResult[] = [];

  /**
   * @param taskStartedAtMs - Start time of the task on the agent's monotonic clock. Negative if the
   *   task started before that clock's origin.
   * @param isHealthy - True if a health check succeeded before the agent restarted.
   */
  constructor(check: HealthCheckAssignment, taskStartedAtMs: number, isHealthy: boolean) {
    this.#check = check;
    this.#taskStartedAtMs = taskStartedAtMs;
    this.#health = isHealthy ? 'healthy' : 'starting';
  }

  get health(): Health {
    return this.#health;
  }

  /** Latest health check results, oldest first. */
  get results(): readonly CheckResult[] {
    return this.#results;
  }

  /** Returns the delay of the next check, from the task's start or the end of the last check. */
  intervalMs(nowMs: number): number {
    const { intervalMs, startIntervalMs } = this.#check;
    return this.#isStarting(nowMs) ? startIntervalMs : intervalMs;
  }

  /** Records a result. Failures in the start period do not count. The first success ends it. */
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
