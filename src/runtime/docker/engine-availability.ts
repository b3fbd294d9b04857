import { setTimeout as delay } from 'node:timers/promises';
import { EngineError } from '../../io/docker/engine.ts';

/** Delay before a call is retried. The agent may not have noticed the outage yet. */
const RETRY_DELAY_MS = 200;

/** Timeout and abort signal for a call that waits for an unreachable Docker Engine. */
export interface WaitOptions {
  /** Time after which no further attempt begins. Default: unlimited. */
  readonly timeoutMs?: number;
  readonly signal?: AbortSignal;
}

/** Tracks whether the Docker Engine is reachable, and delays API calls during an outage. */
export class EngineAvailability {
  #isAvailable = false;
  #isClosed = false;
  #outages = 0;
  /**
   * Callbacks that wait for the Docker Engine to become reachable or unreachable. The list is
   * BOUNDED by the number of tasks on this node. Every change of reachability empties the list.
   */
  #waiting: (() => void)[] = [];

  /** True if the Docker Engine was last known to be reachable. */
  get isAvailable(): boolean {
    return this.#isAvailable;
  }

  get outages(): number {
    return this.#outages;
  }

  set(isAvailable: boolean): void {
    if (!isAvailable) this.#outages += 1;
    this.#isAvailable = isAvailable;
    this.#wake();
  }

  /** Rejects all waiting and future calls to the Docker Engine. */
  close(): void {
    this.#isClosed = true;
    this.#wake();
  }

  /**
   * Runs Docker API calls once the Docker Engine is reachable, and retries them after an outage.
   * The calls must be idempotent.
   *
   * @throws {EngineError} if the outage exceeds the timeout, or after
   *   {@link EngineAvailability.close}
   * @throws the signal's reason if the signal aborts
   */
  async call<Result>(calls: () => Promise<Result>, options: WaitOptions = {}): Promise<Result> {
    const { timeoutMs = Infinity, signal } = options;
    const untilMs = performance.now() + timeoutMs;
    for (;;) {
      await this.#wait(Math.max(0, untilMs - performance.now()), signal);
      try {
        return await calls();
      } catch (error) {
        if (!(error instanceof EngineError) || this.#isClosed) throw error;
        signal?.throwIfAborted();
        if (performance.now() + RETRY_DELAY_MS > untilMs) throw error;
        await delay(RETRY_DELAY_MS);
      }
    }
  }

  /** Waits until the engine is reachable. Returns false if `timeoutMs` passes first. */
  async waitUntilAvailable(timeoutMs: number): Promise<boolean> {
    return await this.#wait(timeoutMs, undefined).then(
      () => true,
      () => false,
    );
  }

  /** Resolves once the Docker Engine has been unreachable for `timeoutMs`. */
  async waitForOutage(timeoutMs: number): Promise<void> {
    for (;;) {
      if (!this.#isAvailable && !(await this.waitUntilAvailable(timeoutMs))) return;
      await new Promise<void>((resolve) => this.#waiting.push(resolve));
    }
  }

  /** Waits for the engine. Throws on timeout, abort or close. */
  async #wait(timeoutMs: number, signal: AbortSignal | undefined): Promise<void> {
    const bound = new AbortController();
    const timer = Number.isFinite(timeoutMs)
      ? setTimeout(() => bound.abort(), timeoutMs)
      : undefined;
    const wake = (): void => this.#wake();
    bound.signal.addEventListener('abort', wake);
    signal?.addEventListener('abort', wake);
    try {
      for (;;) {
        signal?.throwIfAborted();
        if (this.#isClosed) throw new EngineError({ code: 'ENGINE_AWAY' }, 'the agent stops');
        if (this.#isAvailable) return;
        if (bound.signal.aborted) {
          const message = 'the Docker engine of this node does not answer';
          throw new EngineError({ code: 'ENGINE_AWAY' }, message);
        }
        await new Promise<void>((resolve) => this.#waiting.push(resolve));
      }
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener('abort', wake);
    }
  }

  #wake(): void {
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const wake of waiting) wake();
  }
}
