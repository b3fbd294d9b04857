import { setTimeout as delay } from 'node:timers/promises';
import type { Clock } from '../core/capabilities.ts';
import type { CommandRun } from '../io/bounded-command.ts';
import type { HealthCheckAssignment } from '../manager/protocol/session-protocol.ts';
import type { TaskHealth, UnhealthyTask } from './task-runtime.ts';

/** Node's longest timer; a longer one would fire at once. 24 days. */
const TIMER_MS_MAX = 0x7fff_ffff;

/** What a {@link HealthWatch} works with. */
export interface HealthWatchDeps {
  readonly clock: Clock;
  /** Starts the check; a rejection is a failure with that reason. */
  readonly probe: () => Promise<CommandRun>;
  readonly timeoutMs: number;
}

/** Checks a task again and again until it is unhealthy. Never more than one check at a time. */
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

  /** Ends the check that is under way, and makes no more. */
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
      return { exitCode: undefined, output: this.#late(output), startedAtMs };
    } catch (error) {
      const output = error instanceof Error ? error.message : String(error);
      return { exitCode: undefined, output, startedAtMs };
    }
  }

  /** In moby's words (`daemon/health.go`). */
  #late(output: string): string {
    const late = `Health check exceeded timeout (${this.#deps.timeoutMs / 1_000}s)`;
    return output === '' ? late : `${late}: ${output}`;
  }
}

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
