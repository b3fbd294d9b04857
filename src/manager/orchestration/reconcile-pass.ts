import type { Random } from '../../core/capabilities.ts';
import type { NodeRecord, TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';

/** New tasks in one transaction; the rest follows in the next one. */
const CREATIONS_PER_PASS_MAX = 200;

/** What the stages of one reconciliation share. */
export class ReconcilePass {
  /** Milliseconds since the Unix epoch: the same moment for all stages. */
  readonly nowMs: number;
  readonly random: Random;
  /** Finished tasks kept per slot. */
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

  /** Asks for another pass at `atMs`, at the latest. */
  wakeAt(atMs: number): void {
    this.#nextAtMs = Math.min(this.#nextAtMs, atMs);
  }

  /** Runs `work`, and says when it asked to be woken; infinite if it did not. */
  wakesOf(work: () => void): number {
    const othersAtMs = this.#nextAtMs;
    this.#nextAtMs = Number.POSITIVE_INFINITY;
    work();
    const ownAtMs = this.#nextAtMs;
    this.wakeAt(othersAtMs);
    return ownAtMs;
  }

  /** When the next pass is due though nothing changes; undefined if never. */
  get nextAtMs(): number | undefined {
    return Number.isFinite(this.#nextAtMs) ? this.#nextAtMs : undefined;
  }

  /** Whether one more task may be created in this pass; if not, another pass follows at once. */
  takeCreation(): boolean {
    if (this.#creationsLeft > 0) {
      this.#creationsLeft -= 1;
      return true;
    }
    this.wakeAt(this.nowMs);
    return false;
  }
}

/** What a pass plans with. */
export interface Planning {
  readonly draft: Draft;
  /** All nodes, by id. */
  readonly nodes: ReadonlyMap<string, NodeRecord>;
  /** The ids of tasks that must leave their nodes: see evictions.ts. */
  readonly evicted: ReadonlySet<string>;
  readonly pass: ReconcilePass;
}

/** The node that `task` is on; undefined if it has none, or its node is gone. */
export function nodeOf(plan: Planning, task: TaskRecord): NodeRecord | undefined {
  return task.nodeId === undefined ? undefined : plan.nodes.get(task.nodeId);
}

/** Takes back what was scheduled; harmless once it has run. */
export type CancelSchedule = () => void;

/**
 * Runs `task` once, at `atMs` or soon after, never before and never within the call itself: timers as
 * an argument.
 *
 * @param atMs - On the monotonic clock (`Clock.nowMs`).
 */
export type Schedule = (atMs: number, task: () => void) => CancelSchedule;
