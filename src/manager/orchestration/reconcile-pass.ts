import type { Random } from '../../core/capabilities.ts';
import type { ServiceContext } from '../objects/services.ts';
import type { Notice } from '../state/manager-context.ts';
import type { PartRules } from '../state/part-rules.ts';
import type { NodeRecord, TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { STEP_MS_MIN, type SteadyPeriod } from './clock-steps.ts';

/** Maximum number of tasks created in one reconciliation pass. The next pass creates the rest. */
const CREATIONS_PER_PASS_MAX = 200;
/**
 * Number of template steps after which a reconciliation pass renders no further task. Costly
 * templates then delay their own tasks, but not heartbeats and API requests.
 */
const TEMPLATE_STEPS_PER_PASS = 250_000;

/** Inputs that all services share during one reconciliation pass. */
export interface Planning {
  readonly draft: Draft;
  readonly nodes: ReadonlyMap<string, NodeRecord>;
  /** Tasks whose nodes no longer meet their constraints or reservations, by ID. */
  readonly evicted: ReadonlyMap<string, TaskRecord>;
  readonly pass: ReconcilePass;
}

/** State shared by the stages of one reconciliation pass. */
export class ReconcilePass {
  /** Start of the pass in Unix time, which all stages share. */
  readonly nowMs: number;
  readonly random: Random;
  /** Maximum number of finished tasks kept per service slot (Docker `--task-history-limit`). */
  readonly historyLimit: number;
  /** Returns the number of a task's open connections, or 0 if it is unknown. */
  readonly openOf: (task: TaskRecord) => number;
  /** Context for the changes of services that the pass makes by itself. */
  readonly serviceContext: ServiceContext;
  /** Messages to log once the pass is committed. */
  readonly notices: Notice[] = [];
  /** Nodes that may have used volumes of which the records know nothing, and have yet to report. */
  readonly unreported: NodeRecord[] = [];
  /** Further such nodes, for which no task waits because they are down. */
  readonly passedOver: NodeRecord[] = [];
  readonly #steady: SteadyPeriod;
  #nextAtMs = Number.POSITIVE_INFINITY;
  #creationsLeft = CREATIONS_PER_PASS_MAX;
  #templateSteps = 0;

  constructor(options: {
    readonly nowMs: number;
    readonly steady: SteadyPeriod;
    readonly random: Random;
    readonly rules: readonly PartRules[];
    readonly historyLimit: number;
    readonly openOf?: (task: TaskRecord) => number;
  }) {
    const { nowMs, random, rules } = options;
    this.serviceContext = { nowMs, random, rules, heldPorts: new Set() };
    this.nowMs = nowMs;
    this.#steady = options.steady;
    this.random = random;
    this.historyLimit = options.historyLimit;
    this.openOf = options.openOf ?? (() => 0);
  }

  /** Schedules another reconciliation pass no later than `atMs`. */
  wakeAt(atMs: number): void {
    this.#nextAtMs = Math.min(this.#nextAtMs, atMs);
  }

  /** Checks whether a stored time comes from a clock that was ahead of this one. */
  isAhead(atMs: number): boolean {
    return atMs >= this.nowMs + STEP_MS_MIN;
  }

  /**
   * Checks whether `waitMs` have passed since a stored time, and otherwise asks for a pass then.
   * A step of the clock starts the wait again. So does a new term, whose clock may differ, unless
   * the wait is so long that it `spansTerms`.
   */
  hasWaited(sinceMs: number, waitMs: number, { spansTerms = false } = {}): boolean {
    const steady = this.#steady;
    const isOfOtherClock = sinceMs < steady.sinceMs && (steady.followsStep || !spansTerms);
    const dueAtMs = (isOfOtherClock || this.isAhead(sinceMs) ? steady.sinceMs : sinceMs) + waitMs;
    if (dueAtMs > this.nowMs) this.wakeAt(dueAtMs);
    return dueAtMs <= this.nowMs;
  }

  /** Runs `work`, and returns the earliest time for which it asked for a pass, or infinity. */
  wakesOf(work: () => void): number {
    const othersAtMs = this.#nextAtMs;
    this.#nextAtMs = Number.POSITIVE_INFINITY;
    work();
    const ownAtMs = this.#nextAtMs;
    this.wakeAt(othersAtMs);
    return ownAtMs;
  }

  /** Time at which the next pass is due even without a change of the state, if any. */
  get nextAtMs(): number | undefined {
    return Number.isFinite(this.#nextAtMs) ? this.#nextAtMs : undefined;
  }

  /** Counts one new task. At the limit, returns false and asks for another pass at once. */
  takeCreation(): boolean {
    if (this.#creationsLeft > 0) {
      this.#creationsLeft -= 1;
      return true;
    }
    this.wakeAt(this.nowMs);
    return false;
  }

  /** Checks whether this pass may render another task's templates. If not, requests a new pass. */
  mayRender(): boolean {
    if (this.#templateSteps < TEMPLATE_STEPS_PER_PASS) return true;
    this.wakeAt(this.nowMs);
    return false;
  }

  countRendering(steps: number): void {
    this.#templateSteps += steps;
  }
}

/** Returns a task's node, or undefined if the task is unassigned or its node was removed. */
export function nodeOf(plan: Planning, task: TaskRecord): NodeRecord | undefined {
  return task.nodeId === undefined ? undefined : plan.nodes.get(task.nodeId);
}
