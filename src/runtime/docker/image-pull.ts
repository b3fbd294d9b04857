import { abortable } from '../../core/promises.ts';
import type { Scope } from '../../core/scope.ts';
import { PullWatch } from './pull-watch.ts';

/**
 * Time before the first report of progress. Each report costs the leader a write, so the pauses
 * double up to {@link REPORT_MS_MAX}, and a quick pull has none.
 */
const FIRST_REPORT_MS = 2_000;
const REPORT_MS_MAX = 30_000;

/** A task's wait for its image. */
export interface PullWait {
  /** Aborts when the task no longer needs the image. */
  readonly signal: AbortSignal;
  readonly onProgress?: ((text: string) => void) | undefined;
}

/** Pull of one image, which tasks share. The last task that gives it up cancels it. */
export class ImagePull {
  readonly watch: PullWatch;
  readonly #scope: Scope;
  readonly #cancellation = new AbortController();
  /** Last progress that each waiting task got. BOUNDED by this node's tasks. */
  readonly #waits = new Map<PullWait, string>();
  #restart = new AbortController();

  constructor(scope: Scope) {
    this.#scope = scope.child();
    this.watch = new PullWatch(this.#scope);
    this.#reportAfter(FIRST_REPORT_MS);
  }

  /** True if the pull is neither canceled nor stalled, so that another task may wait for it. */
  get isAlive(): boolean {
    return !this.#cancellation.signal.aborted && !this.watch.isStalled;
  }

  /** Sends the pull's request, and again after each restart. */
  async run(request: (signal: AbortSignal) => Promise<void>): Promise<void> {
    this.watch.start();
    const ends = [this.#cancellation.signal, this.watch.expired, this.#scope.signal];
    for (;;) {
      const restart = new AbortController();
      this.#restart = restart;
      const signal = AbortSignal.any([...ends, restart.signal]);
      signal.throwIfAborted();
      try {
        return await request(signal);
      } catch (error) {
        if (!restart.signal.aborted) throw error;
      }
    }
  }

  /** Makes the engine drop the pull's connections and open new ones, if a download has stalled. */
  restartIfStuck(): void {
    if (!this.watch.isStalled || !this.watch.awaitsLayer) return;
    this.#restart.abort();
    this.watch.start();
  }

  /** Counts a task as waiting until `work` ends. Throws the reason of an aborted wait. */
  async attend(wait: PullWait, work: Promise<void>): Promise<void> {
    this.#waits.set(wait, '');
    try {
      await abortable(work, wait.signal);
    } finally {
      this.#waits.delete(wait);
      if (wait.signal.aborted && this.#waits.size === 0) this.#cancellation.abort();
    }
  }

  close(): Promise<void> {
    return this.#scope.close();
  }

  #reportAfter(pauseMs: number): void {
    this.#scope.after(pauseMs, () => {
      const text = this.watch.describe();
      for (const [wait, last] of this.#waits) {
        this.#waits.set(wait, text);
        if (text !== last) wait.onProgress?.(text);
      }
      this.#reportAfter(Math.min(2 * pauseMs, REPORT_MS_MAX));
    });
  }
}
