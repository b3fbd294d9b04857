import type { Clock, Log } from '../../../core/capabilities.ts';
import { pause } from '../../../node/common/pause.ts';

/** Interval between the rounds of a collection. */
const ROUND_MS = 1_000;
/** Timeout after which a round publishes its state without the slower nodes. */
const ANSWERS_TIMEOUT_MS = 250;

/** Collection of one kind of state. A new collection begins when the first reader arrives. */
export interface Collection<State> {
  /** Refreshes the sources. A slow source may answer after the next call. Never rejects. */
  poll(signal: AbortSignal): Promise<void>;
  state(): State;
}

/** Shares one collection among all open pages. Nothing runs, and nothing is kept, without a reader. */
export class StateFeed<State> {
  readonly #deps: { readonly clock: Clock; readonly log: Log };
  readonly #begin: () => Collection<State>;
  /** Functions that wake the readers. The set is BOUNDED by the dashboard's limit of streams. */
  readonly #readers = new Set<() => void>();
  #running: AbortController | undefined;
  #latest: State | undefined;

  constructor(deps: { readonly clock: Clock; readonly log: Log }, begin: () => Collection<State>) {
    this.#deps = deps;
    this.#begin = begin;
  }

  /** Yields the newest state whenever it changes, until `signal` aborts. A slow reader skips states. */
  async *states(signal: AbortSignal): AsyncGenerator<State> {
    if (signal.aborted) return;
    let changed = Promise.withResolvers<void>();
    const wake = (): void => changed.resolve();
    // The reader may never ask for another state, so the abort itself must end the subscription.
    const leave = (): void => {
      wake();
      if (this.#readers.delete(wake) && this.#readers.size === 0) this.#stop();
    };
    signal.addEventListener('abort', leave);
    this.#readers.add(wake);
    if (this.#running === undefined) void this.#run();
    try {
      while (!signal.aborted) {
        changed = Promise.withResolvers();
        if (this.#latest !== undefined) yield this.#latest;
        await changed.promise;
      }
    } finally {
      signal.removeEventListener('abort', leave);
      leave();
    }
  }

  #stop(): void {
    this.#running?.abort();
    this.#running = undefined;
    this.#latest = undefined;
  }

  async #run(): Promise<void> {
    this.#running = new AbortController();
    const { signal } = this.#running;
    const { clock, log } = this.#deps;
    const collection = this.#begin();
    // The first round waits longer, so that a page does not open with unknown nodes.
    for (let waitMs = ROUND_MS; !signal.aborted; waitMs = ANSWERS_TIMEOUT_MS) {
      const nextMs = clock.nowMs() + ROUND_MS;
      try {
        await Promise.race([collection.poll(signal), pause(waitMs, signal)]);
        if (signal.aborted) return;
        this.#latest = collection.state();
        for (const wake of this.#readers) wake();
      } catch (error) {
        log.error({ err: error }, 'cannot collect the data of the dashboard');
      }
      await pause(Math.max(0, nextMs - clock.nowMs()), signal);
    }
  }
}
