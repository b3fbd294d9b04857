import { availableParallelism } from 'node:os';
import { CoreContention } from '../../core/core-contention.ts';
import { type BudgetLimits, CpuBudget } from '../../core/cpu-budget.ts';
import { nap } from '../../core/spin-wait.ts';
import { addressOf, clockGettime } from '../linux/ffi.ts';
import { openWaitClock } from './core-wait.ts';
import { isRealTime, ORDINARY, priorityState, setLevel, THIS_THREAD } from './real-time.ts';

/** Clock of the calling thread's CPU time (linux/time.h). */
const CLOCK_THREAD_CPUTIME_ID = 3;
/** Minimum interval between two readings of a CPU clock. */
const INTERVAL_MS = 10;

/** CPU time per millisecond above which work is heavy. */
const HEAVY_US_PER_MS = 200;
/** Divisor of all shares. A single core must leave more to the host. */
const DIVISOR = availableParallelism() === 1 ? 2 : 1;

/** Real-time priority of one kind of work, and its limit. */
export interface Allowance extends BudgetLimits {
  /** Real-time level. A higher level preempts a lower one. */
  readonly level: number;
  /**
   * True if the work is twice as fast in batches, which a thread that preempts its clients never
   * finds. Heavy work then has priority only on a busy host, and naps at each call of `pace`.
   */
  readonly batches?: true;
}

/** The levels lie below those of the kernel's threads, and of typical real-time programs. */
export const ALLOWANCES: Readonly<Record<'packets' | 'dns' | 'control' | 'etcd', Allowance>> = {
  packets: {
    level: 3,
    percent: 10 / DIVISOR,
    percentMax: 80 / DIVISOR,
    burstMs: 100,
    batches: true,
  },
  dns: { level: 2, percent: 30 / DIVISOR, burstMs: 200 },
  control: { level: 1, percent: 50 / DIVISOR, burstMs: 2_000 },
  etcd: { level: 1, percent: 50 / DIVISOR, burstMs: 1_000 },
};

/** Threads that share one allowance. */
export interface ThreadGroup {
  /** ID of the clock that shows their CPU time. By default, that of the calling thread. */
  readonly clock?: number;
  /** Lists the IDs of the threads. By default, the calling thread. */
  readonly list?: () => readonly number[];
  /** True if their new threads keep the level. They must then start no process. */
  readonly isInherited?: boolean;
}

/**
 * Keeps threads at real-time priority while their allowance lasts. Beyond it, they compete like any
 * other program, so that no load can make them starve the host. Does nothing unless the agent asks
 * for priority.
 */
export class Governor {
  /** Name of the error with which the host has refused the latest promotion. */
  refusal: string | undefined;
  readonly #allowance: Allowance;
  readonly #group: ThreadGroup;
  readonly #isOn = priorityState() !== undefined;
  /** A `struct timespec`. Its own buffer keeps it outside V8's moving heap. */
  readonly #time = new Int32Array(new ArrayBuffer(16));
  readonly #timeAddress = addressOf(new Uint8Array(this.#time.buffer));
  readonly #contention = new CoreContention();
  readonly #waitedUs: (() => number) | undefined;
  #budget: CpuBudget | undefined;
  #lastMs = 0;
  #lastUsedUs = 0;
  #isBatching = false;
  #isPromoted = false;

  constructor(allowance: Allowance, group: ThreadGroup = {}) {
    this.#allowance = allowance;
    this.#group = group;
    this.#waitedUs = this.#isOn && allowance.batches === true ? openWaitClock() : undefined;
  }

  /**
   * Promotes or demotes the threads. Allocates nothing unless it does so.
   *
   * @param nowMs - Time as a 32-bit integer, which may wrap.
   * @param earnedUs - Sum of the CPU time that the work has earned beyond its share, likewise.
   */
  pace(nowMs: number, earnedUs = 0): void {
    if (!this.#isOn) return;
    if (this.#isBatching) nap();
    if (this.#budget !== undefined && (nowMs - this.#lastMs) >>> 0 < INTERVAL_MS) return;
    const usedUs = this.#usedUs();
    const isHeavy =
      ((usedUs - this.#lastUsedUs) | 0) > ((nowMs - this.#lastMs) | 0) * HEAVY_US_PER_MS;
    this.#lastMs = nowMs;
    this.#lastUsedUs = usedUs;
    const wasOrdinary = this.#budget !== undefined && !this.#isPromoted;
    this.#budget ??= new CpuBudget(this.#allowance, nowMs, usedUs);
    const isHostBusy =
      this.#waitedUs === undefined ||
      this.#contention.update(nowMs, usedUs, this.#waitedUs(), earnedUs, wasOrdinary);
    const isWithin = this.#budget.update(nowMs, usedUs, earnedUs, isHostBusy);
    this.#isBatching = this.#allowance.batches === true && isWithin && isHeavy;
    if (isWithin !== this.#isPromoted) this.#set(isWithin);
  }

  /**
   * Paces the calling thread in each turn of its event loop, without waking it. Pacing its own work
   * would not do: V8's sweeper polls in that loop for a helper thread, which has a lower level.
   */
  paceEachTurn(): void {
    const turn = (): void => {
      this.pace(performance.now() | 0);
      setImmediate(turn).unref();
    };
    if (this.#isOn) turn();
  }

  /** Makes the threads ordinary, also if an earlier agent has promoted them. */
  release(): void {
    if (this.#threads().some(isRealTime)) this.#set(false);
  }

  #set(isPromoted: boolean): void {
    this.#isPromoted = isPromoted;
    const level = isPromoted ? this.#allowance.level : ORDINARY;
    // The caller comes first in a list. If it were demoted first, it would wait for a core.
    const threads = isPromoted ? this.#threads() : this.#threads().toReversed();
    const [first] = threads.map((id) => setLevel(id, level, this.#group.isInherited));
    if (isPromoted) this.refusal = first;
  }

  #threads(): readonly number[] {
    return this.#group.list?.() ?? [THIS_THREAD];
  }

  #usedUs(): number {
    clockGettime(this.#group.clock ?? CLOCK_THREAD_CPUTIME_ID, this.#timeAddress);
    return (Math.imul(this.#time[0] ?? 0, 1_000_000) + (this.#time[2] ?? 0) / 1_000) | 0;
  }
}
