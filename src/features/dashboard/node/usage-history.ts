import type { Loop, Scope } from '../../../core/scope.ts';
import type { Usage } from '../../../io/linux/resource-usage.ts';
import type { TaskUsage } from '../../../protocol/messages/dashboard-messages.ts';
import {
  rounded,
  USAGE_SAMPLES_MAX,
  USAGE_STEP_MS,
} from '../../../protocol/messages/usage-series.ts';

/** Delay of the first sample, which lets the tasks of one assignment start. */
const FIRST_SAMPLE_MS = 2_000;

export interface UsageHistoryDeps {
  /** Returns the use of every started task, by task ID. */
  readonly read: () => Promise<ReadonlyMap<string, Usage>>;
  readonly serviceOf: (taskId: string) => string | undefined;
}

/**
 * CPU and memory of this node's tasks in the last minutes, so that a page opens with full charts.
 * An ended task gets zeros until its samples have expired, because they belong to its service's sum.
 */
export class UsageHistory {
  readonly #scope: Scope;
  readonly #deps: UsageHistoryDeps;
  readonly #samples: Loop;
  /** Series by task ID. BOUNDED by the tasks that ran in {@link USAGE_SAMPLES_MAX} steps. */
  #tasks: ReadonlyMap<string, TaskUsage> = new Map();
  /** Last readings, with their time on the monotonic clock. */
  #last = { atMs: 0, readings: new Map() as ReadonlyMap<string, Usage> };

  constructor(scope: Scope, deps: UsageHistoryDeps) {
    this.#scope = scope;
    this.#deps = deps;
    this.#samples = scope.loop('usage samples', () => this.#sample());
  }

  get tasks(): TaskUsage[] {
    return [...this.#tasks.values()];
  }

  /** Begins to sample. Without a started task, no timer runs. */
  taskChanged(): void {
    if (this.#tasks.size === 0) this.#samples.wake(FIRST_SAMPLE_MS);
  }

  async #sample(): Promise<number | undefined> {
    const { clock } = this.#scope;
    const atMs = clock.nowMs();
    const readings = await this.#deps.read();
    const tasks = new Map<string, TaskUsage>();
    for (const [id, { cpuMs, memoryBytes }] of readings) {
      const known = this.#tasks.get(id);
      const service = known?.service ?? this.#deps.serviceOf(id) ?? '';
      const beforeMs = this.#last.readings.get(id)?.cpuMs;
      // The time of a process that ends without a parent in the task leaves the sum.
      const rate = (usedMs: number) => rounded(Math.max(0, usedMs) / (atMs - this.#last.atMs));
      const cpus = (nowMs: number) =>
        beforeMs === undefined ? [] : extended(known?.cpus, rate(nowMs - beforeMs));
      tasks.set(id, {
        id,
        service,
        ...(cpuMs !== undefined && { cpus: cpus(cpuMs) }),
        ...(memoryBytes !== undefined && {
          memoryBytes: extended(known?.memoryBytes, memoryBytes),
        }),
      });
    }
    for (const [id, task] of this.#tasks) {
      if (tasks.has(id)) continue;
      const [cpus, memoryBytes] = [extended(task.cpus, 0), extended(task.memoryBytes, 0)];
      if ([...cpus, ...memoryBytes].some(Boolean)) tasks.set(id, { ...task, cpus, memoryBytes });
    }
    this.#tasks = tasks;
    this.#last = { atMs, readings };
    if (tasks.size === 0) return undefined;
    // All nodes sample at the same times of day, so that their series add up.
    return 1.5 * USAGE_STEP_MS - ((clock.epochMs() + USAGE_STEP_MS / 2) % USAGE_STEP_MS);
  }
}

function extended(samples: readonly number[] | undefined, sample: number): number[] {
  return [...(samples ?? []), sample].slice(-USAGE_SAMPLES_MAX);
}
