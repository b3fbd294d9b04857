import { setTimeout as delay } from 'node:timers/promises';
import { EngineError } from '../io/engine.ts';

/**
 * Delay before retrying a call that could not reach the engine. The disconnect may not have been
 * detected yet.
 */
const RETRY_DELAY_MS = 200;

/** Limits on the wait for an unreachable engine. */
export interface WaitOptions {
  /** Maximum total wait, in milliseconds. Default: unlimited. */
  readonly timeoutMs?: number;
  readonly signal?: AbortSignal;
}

/** Tracks whether the engine is reachable, and holds back engine calls during an outage. */
export class EngineAvailability {
  #isAvailable = false;
  #isClosed = false;
  /**
   * Callbacks that wait for the availability to change. BOUNDED by the tasks of this node; emptied
   * at every change.
   */
  #waiting: (() => void)[] = [];

  /** True if the engine was reachable at the last update. */
  get isAvailable(): boolean {
    return this.#isAvailable;
  }

  /** Records whether the engine is reachable. */
  set(isAvailable: boolean): void {
    this.#isAvailable = isAvailable;
    this.#wake();
  }

  /** Rejects all waiting and future calls. */
  close(): void {
    this.#isClosed = true;
    this.#wake();
  }

  /**
   * Runs `calls` once the engine is available, and retries if the engine becomes unreachable. The
   * calls must be idempotent.
   *
   * @throws {EngineError} if the outage exceeds the timeout, or after
   *   {@link EngineAvailability.close}
   * @throws the signal's reason if the signal aborts
   */
  async call<Result>(calls: () => Promise<Result>, options: WaitOptions = {}): Promise<Result> {
    const { timeoutMs = Infinity, signal } = options;
    for (let outageMs = 0; ; ) {
      outageMs += await this.#wait(timeoutMs - outageMs, signal);
      try {
        return await calls();
      } catch (error) {
        if (!(error instanceof EngineError) || this.#isClosed) throw error;
        signal?.throwIfAborted();
        outageMs += RETRY_DELAY_MS;
        if (outageMs > timeoutMs) throw error;
        await delay(RETRY_DELAY_MS);
      }
    }
  }

  /**
   * Waits until the engine is available.
   *
   * @returns false if `timeoutMs` passes first
   */
  async waitUntilAvailable(timeoutMs: number): Promise<boolean> {
    return await this.#wait(timeoutMs, undefined).then(
      () => true,
      () => false,
    );
  }

  /** Resolves once the engine has been unreachable for `timeoutMs`. */
  async waitForOutage(timeoutMs: number): Promise<void> {
    for (;;) {
      if (!this.#isAvailable && !(await this.waitUntilAvailable(timeoutMs))) return;
      await new Promise<void>((resolve) => this.#waiting.push(resolve));
    }
  }

  /**
   * Waits until the engine is available, and returns the time waited in milliseconds. Throws on
   * timeout, abort or close.
   */
  async #wait(timeoutMs: number, signal: AbortSignal | undefined): Promise<number> {
    const startMs = performance.now();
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
        if (this.#isAvailable) return performance.now() - startMs;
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
