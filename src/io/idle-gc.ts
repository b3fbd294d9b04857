import { flushCompileCache } from 'node:module';
import type { EventLoopUtilization } from 'node:perf_hooks';
import { getHeapStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { mallocTrim, mallopt } from './linux/ffi.ts';
import { releaseProgramPages } from './linux/program-pages.ts';

/** How often the control thread is looked at. */
const LOOK_MS = 2_000;
/** A thread is at rest when it worked for less than this share of the time since the last look. */
const BUSY_SHARE_MAX = 0.1;
/** A collection must be worth its pause, about 1 ms per MB: the heap has grown by so much, … */
const GROWTH_BYTES_MIN = 3_000_000;
/** … and by this share of what the last collection left. */
const GROWTH_SHARE_MIN = 0.1;
/** Looks at rest after a collection, until the next one. */
const LOOKS_BETWEEN = 3;
/** Minimum number of looks at rest in a row before a grown heap is collected again: work comes in bursts. */
const REST_LOOKS_MIN = 10;
/** Parameter of mallopt(3). */
const M_TRIM_THRESHOLD = -1;
/** Maximum free memory at the end of an arena: the initial value of glibc. */
const TRIM_THRESHOLD_BYTES = 128 * 1024;

/**
 * When to collect a heap's garbage. V8 collects when a heap wants to grow, so the garbage of a start, or
 * of a burst of work, stays resident for as long as the thread has nothing more to do. A second
 * collection follows the first one: threads that have ended by then leave memory that V8 keeps for others.
 * Later collections wait for a longer rest, because each one costs as much CPU time as many idle seconds.
 */
export class IdleGc {
  /** What the last collection left, in bytes. */
  #leftBytes = 0;
  /** Looks until the second collection; 0 if none is due. */
  #looksLeft = 0;
  /** Looks in a row at which the thread was at rest and the heap had grown. */
  #restLooks = 0;
  #wasCollected: boolean;

  /** @param wasCollected - The thread has collected the garbage of its start by itself. */
  constructor(wasCollected = false) {
    this.#wasCollected = wasCollected;
  }

  /**
   * Whether to collect now.
   *
   * @param busyShare - Of the time since the last look, from 0 to 1.
   * @param heapBytes - What the heap takes of memory, garbage and unused pages included.
   */
  look(busyShare: number, heapBytes: number): boolean {
    const isAtRest = busyShare < BUSY_SHARE_MAX;
    const growth = heapBytes - this.#leftBytes;
    const hasGrown = growth >= Math.max(GROWTH_BYTES_MIN, this.#leftBytes * GROWTH_SHARE_MIN);
    this.#restLooks = isAtRest && hasGrown ? this.#restLooks + 1 : 0;
    if (!isAtRest) return false;
    if (hasGrown && !this.#wasCollected) {
      this.#looksLeft = LOOKS_BETWEEN;
      return true;
    }
    if (hasGrown) return this.#restLooks >= REST_LOOKS_MIN;
    if (this.#looksLeft === 0) return false;
    this.#looksLeft -= 1;
    return this.#looksLeft === 0;
  }

  /** @param heapBytes - What the heap takes of memory after a collection. */
  collected(heapBytes: number): void {
    this.#leftBytes = heapBytes;
    this.#wasCollected = true;
    this.#restLooks = 0;
  }
}

/**
 * Limits the free memory that glibc keeps for each thread. Without this call, glibc raises the limit with each
 * large block, and `malloc_trim` shortens only the arena of the main thread.
 */
export function limitFreeMemory(): void {
  mallopt(M_TRIM_THRESHOLD, TRIM_THRESHOLD_BYTES);
}

/**
 * Collects the control thread's garbage as {@link collectGarbageWhenIdle} does. What was compiled is written to the
 * compile cache then, too: an agent that gets a SIGKILL writes nothing, and the next one must be quick. Last, the
 * pages of the binary that all of this and the start have read are let go.
 */
export function collectWhenIdle(): void {
  collectGarbageWhenIdle(() => {
    flushCompileCache();
    releaseProgramPages();
  });
}

/**
 * Collects the calling thread's garbage whenever it has come to rest and its heap has grown, for as long as the
 * thread lives.
 *
 * @param onCollected - Called after each time.
 */
export function collectGarbageWhenIdle(onCollected: () => void): void {
  const heap = new IdleGc();
  let before: EventLoopUtilization = performance.eventLoopUtilization();
  const look = (): void => {
    const now = performance.eventLoopUtilization();
    const { utilization } = performance.eventLoopUtilization(now, before);
    before = now;
    if (collectIfDue(heap, utilization)) onCollected();
  };
  setInterval(look, LOOK_MS).unref();
}

/**
 * Looks at the calling thread's heap, and collects its garbage if that is due.
 *
 * @param busyShare - As for {@link IdleGc.look}.
 * @returns whether it collected
 */
export function collectIfDue(heap: IdleGc, busyShare: number): boolean {
  if (!heap.look(busyShare, heapBytes())) return false;
  collectGarbage();
  heap.collected(heapBytes());
  return true;
}

/** Collects all garbage of the calling thread and gives the memory back. It stands still for that long. */
export function collectGarbage(): void {
  // V8 offers its collector to contexts that are made after the flag is set, and to no other code.
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as NodeJS.GCFunction;
  collect({ type: 'major', execution: 'sync', flavor: 'last-resort' });
  mallocTrim(0);
}

function heapBytes(): number {
  return getHeapStatistics().total_physical_size;
}
