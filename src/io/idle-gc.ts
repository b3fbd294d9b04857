import { flushCompileCache } from 'node:module';
import type { EventLoopUtilization } from 'node:perf_hooks';
import { getHeapStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { mallocTrim, mallopt } from './linux/ffi.ts';
import { releaseProgramPages } from './linux/program-pages.ts';

/** Interval between checks of a thread's utilization and heap size. */
const CHECK_INTERVAL_MS = 2_000;
/** Maximum event loop utilization since the last check at which a thread counts as idle. */
const BUSY_SHARE_MAX = 0.1;
/** Heap growth that justifies a collection, which pauses the thread for about 1 ms per MB. */
const GROWTH_BYTES_MIN = 3_000_000;
/** The same minimum, as a share of the heap size after the last collection. */
const GROWTH_SHARE_MIN = 0.1;
/**
 * Idle checks in a row before a collection. Work comes in bursts, with short pauses. The helper
 * threads of a start exit meanwhile, and V8 then frees their memory.
 */
const IDLE_CHECKS_MIN = 10;
/**
 * Idle checks that suffice although work interrupts them. A crash loop leaves no long pause, and
 * V8's own collections let the heap fragment.
 */
const SCATTERED_CHECKS_MIN = 150;
/** Parameter of mallopt(3) that sets how much free memory glibc keeps at the end of an arena. */
const M_TRIM_THRESHOLD = -1;
/** Free memory that glibc may keep at the end of an arena. This is its initial threshold. */
const TRIM_THRESHOLD_BYTES = 128 * 1024;

/**
 * Policy that decides when an idle thread is forced to collect garbage. V8 itself collects only
 * when the heap must grow, so an idle thread would keep its garbage.
 */
export class IdleGc {
  /** Heap size after the last garbage collection, in bytes. */
  #leftBytes = 0;
  /** Checks in a row that found the thread idle and its heap grown since the last collection. */
  #idleChecks = 0;
  /** All such checks, in a row or not. */
  #scatteredChecks = 0;

  /**
   * Returns true if the thread should collect garbage now. `busyShare` (0 to 1) covers the time
   * since the last check. `heapBytes` includes garbage and unused pages.
   */
  look(busyShare: number, heapBytes: number): boolean {
    const isIdle = busyShare < BUSY_SHARE_MAX;
    const growth = heapBytes - this.#leftBytes;
    const hasGrown = growth >= Math.max(GROWTH_BYTES_MIN, this.#leftBytes * GROWTH_SHARE_MIN);
    this.#idleChecks = isIdle && hasGrown ? this.#idleChecks + 1 : 0;
    if (this.#idleChecks === 0) return false;
    this.#scatteredChecks += 1;
    return this.#idleChecks >= IDLE_CHECKS_MIN || this.#scatteredChecks >= SCATTERED_CHECKS_MIN;
  }

  collected(heapBytes: number): void {
    this.#leftBytes = heapBytes;
    this.#idleChecks = 0;
    this.#scatteredChecks = 0;
  }
}

/**
 * Limits the free memory that glibc keeps for each thread. By default, glibc raises the limit with
 * each large block, and `malloc_trim` shrinks only the main thread's arena.
 */
export function limitFreeMemory(): void {
  mallopt(M_TRIM_THRESHOLD, TRIM_THRESHOLD_BYTES);
}

/**
 * Makes the agent's main thread collect garbage whenever the thread is idle, and then release the
 * resident pages of the Node.js binary.
 */
export function collectWhenIdle(): void {
  collectGarbageWhenIdle(releaseProgramPages);
}

/**
 * Collects the calling thread's garbage whenever it is idle and its heap has grown. Also saves the
 * compiled code of new modules, so that a restart is fast even after SIGKILL.
 */
export function collectGarbageWhenIdle(onCollected: () => void): void {
  const heap = new IdleGc();
  let before: EventLoopUtilization = performance.eventLoopUtilization();
  const look = (): void => {
    const now = performance.eventLoopUtilization();
    const { utilization } = performance.eventLoopUtilization(now, before);
    before = now;
    flushCompileCache();
    if (collectIfDue(heap, utilization)) onCollected();
  };
  setInterval(look, CHECK_INTERVAL_MS).unref();
}

/** Collects the calling thread's garbage if {@link IdleGc.look} says so, and returns true then. */
export function collectIfDue(heap: IdleGc, busyShare: number): boolean {
  if (!heap.look(busyShare, heapBytes())) return false;
  collectGarbage();
  heap.collected(heapBytes());
  return true;
}

/** Blocks the calling thread to collect all its garbage and return the memory to the kernel. */
export function collectGarbage(): void {
  let collect: NodeJS.GCFunction | undefined;
  // V8 exposes `gc` to contexts that are created while the flag is set, and meanwhile rejects all
  // cached code. Threads share the flag, so another thread may clear it too early.
  while (collect === undefined) {
    setFlagsFromString('--expose-gc');
    collect = runInNewContext('globalThis.gc') as NodeJS.GCFunction | undefined;
    setFlagsFromString('--no-expose-gc');
  }
  collect({ type: 'major', execution: 'sync', flavor: 'last-resort' });
  mallocTrim(0);
}

function heapBytes(): number {
  return getHeapStatistics().total_physical_size;
}
