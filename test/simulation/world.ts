// Virtual time for many processes in one. While a world runs, it replaces Node's timers, clocks and
// `Math.random`, so the file that runs one needs a process of its own.
import { getEventListeners } from 'node:events';
import { syncBuiltinESMExports } from 'node:module';
import timers from 'node:timers/promises';
import type { Random } from '../../src/core/capabilities.ts';
import { TIMER_MS_MAX } from '../../src/io/system.ts';
import { seededRandom } from '../support/seed.ts';
import { EventQueue, type Queued } from './event-queue.ts';

const EPOCH_MS = Date.UTC(2026, 0, 1);
/** Duration of a turn of the event loop. A loop of immediates must not stop the time. */
const TURN_MS = 0.01;
/** Number of events for which real immediates are queued at once. */
const BATCH = 512;

const realImmediate = setImmediate;
const realAny = AbortSignal.any;

/** Timer with the methods of Node's that weft and Node's libraries call. */
export class Timer implements Queued {
  readonly process: Process;
  /** False if `run` neither creates nor settles a promise. */
  readonly hasJobs: boolean;
  run: (() => void) | undefined;
  atMs = 0;
  order = 0;

  constructor(process: Process, run: () => void, hasJobs: boolean) {
    this.process = process;
    this.run = run;
    this.hasJobs = hasJobs;
  }

  get isCancelled(): boolean {
    return this.run === undefined || this.process.isDead;
  }

  cancel(): void {
    this.run = undefined;
  }

  ref(): this {
    return this;
  }

  unref(): this {
    return this;
  }
}

/**
 * Owner of events. An event and all the promise jobs that it causes belong to one process, so
 * processes must reach each other only by {@link after} and {@link call}.
 */
export class Process {
  readonly world: World;
  /** Origin of `performance.now`. */
  readonly startedMs: number;
  /** Error of the wall clock. */
  clockOffsetMs = 0;
  isDead = false;
  /** Events that have become due while the process is frozen. */
  backlog: Timer[] | undefined;
  /** Work of the kernel at the end of this process, such as closing its sockets. */
  readonly atExit: Set<() => void> = new Set();

  constructor(world: World) {
    this.world = world;
    this.startedMs = world.nowMs;
  }

  after(delayMs: number, run: () => void): Timer {
    return this.world.schedule(delayMs, new Timer(this, run, true));
  }

  /** Like {@link after}, but cheaper, for work that neither creates nor settles a promise. */
  plainly(delayMs: number, run: () => void): Timer {
    return this.world.schedule(delayMs, new Timer(this, run, false));
  }

  /** Runs `work` in this process, and gives its result to the calling one. Hangs if either dies. */
  call<Result>(work: () => Result | Promise<Result>): Promise<Result> {
    const caller = this.world.current;
    return new Promise((resolve, reject) => {
      const answer = async (): Promise<void> => {
        try {
          const result = await work();
          caller.after(TURN_MS, () => resolve(result));
        } catch (error) {
          caller.after(TURN_MS, () => reject(error));
        }
      };
      this.after(TURN_MS, () => void answer());
    });
  }

  freeze(): void {
    this.backlog ??= [];
  }

  thaw(): void {
    const { backlog = [] } = this;
    this.backlog = undefined;
    for (const timer of backlog) this.world.schedule(0, timer);
  }

  kill(): void {
    this.isDead = true;
    for (const end of [...this.atExit]) end();
    this.atExit.clear();
  }
}

/** Time and chance of one simulation. The same seed gives the same events in the same order. */
export class World {
  readonly random: Random;
  nowMs = 1_000;
  /** Process of the driver, and of all that is no part of a host. */
  readonly driver: Process = new Process(this);
  current: Process = this.driver;
  /** Releases of what Node would keep of a killed process, and thus of the whole world. */
  readonly atEnd: Set<() => void> = new Set();
  readonly #outside = new Process(this);
  readonly #events = new EventQueue<Timer>();

  constructor(seed: number) {
    this.random = seededRandom(seed);
  }

  /** Time of a correct wall clock. */
  get epochMs(): number {
    return EPOCH_MS + Math.floor(this.nowMs);
  }

  between(min: number, max: number): number {
    return min + this.random.next() * (max - min);
  }

  chance(share: number): boolean {
    return this.random.next() < share;
  }

  sleep(delayMs: number): Promise<void> {
    return new Promise((resolve) => this.current.after(delayMs, resolve));
  }

  schedule(delayMs: number, timer: Timer): Timer {
    if (this.current === this.#outside)
      throw new Error('Real I/O has reached the simulation, so a seed would not replay');
    this.#events.add(timer, this.nowMs, delayMs);
    return timer;
  }

  /**
   * Runs `main` as the driver, until it returns.
   *
   * @throws {Error} if any process has an uncaught error, or `main` outlasts `limitMs`
   */
  async run<Result>(limitMs: number, main: () => Promise<Result>): Promise<Result> {
    const { promise, resolve, reject } = Promise.withResolvers<Result>();
    let isOver = false;
    const fail = (error: unknown): void => {
      isOver = true;
      reject(error);
    };
    const succeed = (result: Result): void => {
      isOver = true;
      resolve(result);
    };
    const restore = this.#takeOver(fail);
    this.driver.after(0, () => main().then(succeed, fail));
    // Node runs all promise jobs between two immediates.
    const step = (): void => {
      if (!isOver && !this.#advance(limitMs))
        fail(new Error(`The simulation hangs at ${this.nowMs} ms`));
    };
    const queue = (): void => {
      // Until the next step, only real I/O can run code.
      this.current = this.#outside;
      if (isOver) return;
      for (let left = BATCH; left > 0; left--) realImmediate(step);
      realImmediate(queue);
    };
    queue();
    return await promise.finally(restore);
  }

  /** Runs events up to one that may have promise jobs. Returns false if none is left in time. */
  #advance(limitMs: number): boolean {
    for (;;) {
      const timer = this.#events.take();
      if (timer === undefined || timer.atMs > limitMs) return false;
      const { process, run } = timer;
      this.nowMs = timer.atMs;
      if (run === undefined || process.isDead) continue;
      if (process.backlog !== undefined) process.backlog.push(timer);
      else {
        this.current = process;
        run();
        if (timer.hasJobs) return true;
      }
    }
  }

  /** Returns the function that undoes the replacements. */
  #takeOver(onUncaught: (error: unknown) => void): () => void {
    const undo = [
      replace(globalThis, this.#timers()),
      replace(timers, {
        setTimeout: (ms = 1, value?: unknown, { signal }: { signal?: AbortSignal } = {}) =>
          this.#delay(timeoutOf(ms), value, signal),
        setImmediate: (value?: unknown) => this.#delay(TURN_MS, value, undefined),
      }),
      replace(AbortSignal, {
        timeout: (ms: number) => {
          const controller = new AbortController();
          const reason = () => new DOMException('The operation timed out', 'TimeoutError');
          this.current.after(ms, () => controller.abort(reason()));
          return controller.signal;
        },
        any: (signals: AbortSignal[]) => {
          const signal = realAny(signals);
          // Node keeps such a signal for as long as it has listeners.
          this.atEnd.add(() => {
            for (const listener of getEventListeners(signal, 'abort'))
              signal.removeEventListener('abort', listener as () => void);
          });
          return signal;
        },
      }),
      replace(performance, { now: () => this.nowMs - this.current.startedMs }),
      replace(Date, { now: () => this.epochMs + this.current.clockOffsetMs }),
      replace(process.hrtime, { bigint: () => BigInt(Math.floor(this.nowMs * 1e6)) }),
      replace(Atomics, this.#futexes()),
      replace(Math, { random: this.random.next }),
    ];
    syncBuiltinESMExports();
    process.setUncaughtExceptionCaptureCallback(onUncaught);
    return () => {
      this.current = this.driver;
      process.setUncaughtExceptionCaptureCallback(null);
      for (const restore of [...undo, ...this.atEnd]) restore();
      syncBuiltinESMExports();
    };
  }

  /** The control thread waits for the packet threads' flow events. Each ring has one waiter. */
  #futexes(): object {
    const waiters = new WeakMap<ArrayBufferLike, () => void>();
    return {
      waitAsync: (words: Int32Array, index: number, expected: number) => {
        if (words[index] !== expected) return { async: false, value: 'not-equal' };
        const { promise, resolve } = Promise.withResolvers<string>();
        const process = this.current;
        waiters.set(words.buffer, () => process.after(TURN_MS, () => resolve('ok')));
        return { async: true, value: promise };
      },
      notify: ({ buffer }: Int32Array) => {
        waiters.get(buffer)?.();
        return Number(waiters.delete(buffer));
      },
    };
  }

  #timers(): object {
    const clear = (real: (timer: never) => void) => (timer: unknown) =>
      timer instanceof Timer ? timer.cancel() : real(timer as never);
    return {
      setTimeout: (run: (...args: unknown[]) => void, ms = 1, ...args: unknown[]) =>
        this.current.after(timeoutOf(ms), () => run(...args)),
      setImmediate: (run: (...args: unknown[]) => void, ...args: unknown[]) =>
        this.current.after(TURN_MS, () => run(...args)),
      setInterval: (run: () => void, ms: number) => {
        const timer: Timer = this.current.after(ms, () => {
          this.schedule(ms, timer);
          run();
        });
        return timer;
      },
      clearTimeout: clear(clearTimeout),
      clearImmediate: clear(clearImmediate),
      clearInterval: clear(clearInterval),
    };
  }

  #delay(delayMs: number, value: unknown, signal: AbortSignal | undefined): Promise<unknown> {
    return new Promise((resolve, reject) => {
      const abort = () => reject(new DOMException('The operation was aborted', 'AbortError'));
      if (signal?.aborted) return abort();
      signal?.addEventListener('abort', abort, { once: true });
      this.current.after(delayMs, () => {
        signal?.removeEventListener('abort', abort);
        resolve(value);
      });
    });
  }
}

/** Follows Node, which takes 1 ms for any delay that is out of range. */
function timeoutOf(ms: number): number {
  return ms >= 1 && ms <= TIMER_MS_MAX ? Math.floor(ms) : 1;
}

/** Sets properties of an object, and returns the function that sets them back. */
function replace(target: object, values: object): () => void {
  const earlier = Object.keys(values).map((key) => [key, Reflect.get(target, key)]);
  Object.assign(target, values);
  return () => Object.assign(target, Object.fromEntries(earlier));
}

/** Gives an object the type of a class, of which it has only the members that its users need. */
export function standIn<Real>(members: Partial<Record<keyof Real, unknown>>): Real {
  return members as Real;
}

export function systemError(code: string): Error {
  return Object.assign(new Error(code), { code });
}
