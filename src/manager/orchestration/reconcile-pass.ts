import type { Random } from '../../core/capabilities.ts';
import type { NodeRecord, TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';

/** Maximum number of tasks created in one pass. The next pass creates the rest. */
const CREATIONS_PER_PASS_MAX = 200;

/**
 * Runs `task` once, at `atMs` or soon after, and never synchronously. Lets callers inject timers.
 *
 * @param atMs - Time on the monotonic clock (`Clock.nowMs`).
 */
export type Schedule = (atMs: number, task: () => void) => CancelSchedule;

/** Cancels a scheduled callback. Does nothing if the callback has already run. */
export type CancelSchedule = () => void;

/** Inputs for reconciling services in one pass. */
export interface Planning {
  readonly draft: Draft;
  /** All nodes, by ID. */
  readonly nodes: ReadonlyMap<string, NodeRecord>;
  /** IDs of the tasks that must leave their nodes. See evictions.ts. */
  readonly evicted: ReadonlySet<string>;
  readonly pass: ReconcilePass;
}

/** State shared by the stages of one reconciliation pass. */
export class ReconcilePass {
  /** Time of the pass, in milliseconds since the Unix epoch. All stages use this same time. */
  readonly nowMs: number;
  readonly random: Random;
  /** Maximum number of finished tasks kept per slot. */
  readonly historyLimit: number;
  #nextAtMs = Number.POSITIVE_INFINITY;
  #creationsLeft = CREATIONS_PER_PASS_MAX;

  constructor(options: {
    readonly nowMs: number;
    readonly random: Random;
    readonly historyLimit: number;
  }) {
    this.nowMs = options.nowMs;
    this.random = options.random;
    this.historyLimit = options.historyLimit;
  }

  /** Schedules another pass no later than `atMs`. */
  wakeAt(atMs: number): void {
    this.#nextAtMs = Math.min(this.#nextAtMs, atMs);
  }

  /**
   * Runs `work` and returns the earliest time that it passed to `wakeAt`, or infinity if it passed
   * none.
   */
  wakesOf(work: () => void): number {
    const othersAtMs = this.#nextAtMs;
    this.#nextAtMs = Number.POSITIVE_INFINITY;
    work();
    const ownAtMs = this.#nextAtMs;
    this.wakeAt(othersAtMs);
    return ownAtMs;
  }

  /**
   * Time at which the next pass is due even without a state change. Undefined if no deadline is
   * pending.
   */
  get nextAtMs(): number | undefined {
    return Number.isFinite(this.#nextAtMs) ? this.#nextAtMs : undefined;
  }

  /**
   * Counts one new task against this pass's limit. At the limit, returns false and schedules
   * another pass immediately.
   */
  takeCreation(): boolean {
    if (this.#creationsLeft > 0) {
      this.#creationsLeft -= 1;
      return true;
    }
    this.wakeAt(this.nowMs);
    return false;
  }
}

/** Returns a task's node, or undefined if the task is unassigned or its node was removed. */
export function nodeOf(plan: Planning, task: TaskRecord): NodeRecord | undefined {
  return task.nodeId === undefined ? undefined : plan.nodes.get(task.nodeId);
}
