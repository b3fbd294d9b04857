import { setTimeout as delay } from 'node:timers/promises';
import { EngineError } from '../io/engine.ts';

/** After a call found no engine, and before the loss of it is known. */
const AGAIN_MS = 200;

/** How long an engine that is away is waited for. */
export interface WaitOptions {
  /** Of its absence, in milliseconds; as long as it takes if absent. */
  readonly boundMs?: number;
  readonly signal?: AbortSignal;
}

/** Calls of the engine that outlast its absence. */
export class EngineAvailability {
  #isOpen = false;
  #isClosed = false;
  /** Those that wait for a change. BOUNDED by the tasks of this node; emptied at every change. */
  #waiting: (() => void)[] = [];

  /** Whether the engine answers, as far as is known. */
  get isOpen(): boolean {
    return this.#isOpen;
  }

  /** The engine answers, or does not any more. */
  set(isOpen: boolean): void {
    this.#isOpen = isOpen;
    this.#wake();
  }

  /** Ends all waiting: what waits rejects. */
  close(): void {
    this.#isClosed = true;
    this.#wake();
  }

  /**
   * Makes calls of the engine, and makes them again when it is back if it went away: they must be such
   * that this does no harm.
   *
   * @throws {EngineError} if it is away for longer than there is patience, or this is closed
   * @throws the signal's reason if that is aborted
   */
  async through<Result>(calls: () => Promise<Result>, patience: WaitOptions = {}): Promise<Result> {
    const { boundMs = Infinity, signal } = patience;
    for (let awayMs = 0; ; ) {
      awayMs += await this.#opened(boundMs - awayMs, signal);
      try {
        return await calls();
      } catch (error) {
        if (!(error instanceof EngineError) || this.#isClosed) throw error;
        signal?.throwIfAborted();
        awayMs += AGAIN_MS;
        if (awayMs > boundMs) throw error;
        await delay(AGAIN_MS);
      }
    }
  }

  /**
   * Resolves when the engine answers.
   *
   * @returns whether it does: false after `boundMs`
   */
  async opens(boundMs: number): Promise<boolean> {
    return await this.#opened(boundMs, undefined).then(
      () => true,
      () => false,
    );
  }

  /** Resolves when the engine has not answered for so long, in milliseconds. */
  async isClosedFor(boundMs: number): Promise<void> {
    for (;;) {
      if (!this.#isOpen && !(await this.opens(boundMs))) return;
      await new Promise<void>((resolve) => this.#waiting.push(resolve));
    }
  }

  /** @returns for how long it was waited for, in milliseconds */
  async #opened(boundMs: number, signal: AbortSignal | undefined): Promise<number> {
    const startMs = performance.now();
    const bound = new AbortController();
    const timer = Number.isFinite(boundMs) ? setTimeout(() => bound.abort(), boundMs) : undefined;
    const wake = (): void => this.#wake();
    bound.signal.addEventListener('abort', wake);
    signal?.addEventListener('abort', wake);
    try {
      for (;;) {
        signal?.throwIfAborted();
        if (this.#isClosed) throw new EngineError({ code: 'ENGINE_AWAY' }, 'the agent stops');
        if (this.#isOpen) return performance.now() - startMs;
        if (bound.signal.aborted) {
          const words = 'the Docker engine of this node does not answer';
          throw new EngineError({ code: 'ENGINE_AWAY' }, words);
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
