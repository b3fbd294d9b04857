import { type Backoff, backoffMs } from './backoff.ts';
import type { CancelSchedule, Clock, Log, Schedule } from './capabilities.ts';
import { errorText } from './coded-error.ts';
import { Serial } from './serial.ts';

const LOOP_BACKOFF: Backoff = [250, 30_000];

export interface ScopeDeps {
  readonly clock: Clock;
  readonly schedule: Schedule;
  readonly log: Log;
}

/** One run of a loop. Returns the delay until the next run, or nothing to rest until a wake. */
// biome-ignore lint/suspicious/noConfusingVoidType: a step without `return` must fit
export type LoopStep = () => number | void | Promise<number | void>;

export interface Loop {
  /**
   * Asks for a run within `inMs`. An earlier planned run stays. A wake during a run takes effect
   * after that run, and none shortens a back-off.
   */
  wake(inMs?: number): void;
}

/** Level of a failure's log line: `warn` if the failure is usual, as while a peer is away. */
type FailureLevel = 'warn' | 'error';

type End = () => unknown;

/**
 * Owner of everything that must end: timers, loops, queues and resources. Closing stops the timers
 * at once, and then ends the rest in reverse order.
 */
export class Scope implements ScopeDeps {
  readonly clock: Clock;
  readonly schedule: Schedule;
  readonly log: Log;
  readonly #abort = new AbortController();
  readonly #ends = new Set<{ readonly end: End }>();
  /** Pending timers and pauses, and open children. An abort listener for each would be slower. */
  readonly #stops = new Set<() => void>();
  /** Last error of each failing loop. A scope shares the map with its descendants. */
  readonly #failures: Map<Loop, string>;
  #closed: Promise<void> | undefined;

  /** Given a scope, the new one shares its {@link problems}, but does not close with it. */
  constructor(deps: ScopeDeps) {
    this.clock = deps.clock;
    this.schedule = deps.schedule;
    this.log = deps.log;
    this.#failures = deps instanceof Scope ? deps.#failures : new Map();
  }

  /** Aborts when this scope or an ancestor begins to close. */
  get signal(): AbortSignal {
    return this.#abort.signal;
  }

  get isClosed(): boolean {
    return this.signal.aborted;
  }

  /** Describes each loop of the whole tree of scopes whose last run has failed. */
  get problems(): string[] {
    return [...this.#failures.values()];
  }

  /** Runs `end` and awaits its result when the scope closes. */
  defer(end: End): void {
    this.#ends.add({ end });
  }

  own<Resource extends { close(): unknown }>(resource: Resource): Resource {
    this.defer(() => resource.close());
    return resource;
  }

  /** Returns a scope that closes at this place in the order, unless it is closed earlier. */
  child(): Scope {
    const child = new Scope(this);
    const [entry, stop] = [{ end: () => child.close() }, () => child.#stop()];
    child.defer(() => {
      this.#ends.delete(entry);
      this.#stops.delete(stop);
    });
    this.#ends.add(entry);
    if (this.isClosed) stop();
    else this.#stops.add(stop);
    return child;
  }

  /** Returns a queue for which closing waits. */
  serial(): Serial {
    const serial = new Serial();
    this.defer(() => serial.idle);
    return serial;
  }

  /** Runs `task` once after `delayMs`, unless the scope closes first. */
  after(delayMs: number, task: () => void): CancelSchedule {
    return this.at(this.clock.nowMs() + delayMs, task);
  }

  /** Runs `task` once at a time of the monotonic clock, unless the scope closes first. */
  at(atMs: number, task: () => void): CancelSchedule {
    if (this.isClosed) return () => {};
    const cancelTimer = this.schedule(atMs, () => {
      this.#stops.delete(cancel);
      task();
    });
    const cancel = (): void => {
      this.#stops.delete(cancel);
      cancelTimer();
    };
    this.#stops.add(cancel);
    return cancel;
  }

  /** Waits for `delayMs`, or until the scope closes. */
  pause(delayMs: number): Promise<void> {
    return new Promise((resolve) => {
      if (this.isClosed) return resolve();
      this.#stops.add(resolve);
      this.after(delayMs, () => {
        this.#stops.delete(resolve);
        resolve();
      });
    });
  }

  /** Logs the failure of work that nobody awaits. Failures during the close are expected. */
  failed(what: string, error: unknown, level: FailureLevel = 'error'): void {
    if (!this.isClosed) this.log[level]({ what, error: String(error) }, 'a step failed');
  }

  /** Lets `work` go on in the background, and logs its failure. Closing does not wait for it. */
  detach(what: string, work: Promise<unknown>): void {
    work.catch((error: unknown) => this.failed(what, error));
  }

  /**
   * Returns a loop that rests until its first wake. Runs never overlap, and closing waits for the
   * current one. A failed run is logged, appears in {@link problems} and is retried.
   */
  loop(what: string, step: LoopStep, backoff: Backoff = LOOP_BACKOFF, level?: FailureLevel): Loop {
    let planned: { readonly atMs: number; readonly cancel: CancelSchedule } | undefined;
    let running: Promise<void> | undefined;
    let wantedAtMs = Number.POSITIVE_INFINITY;
    let failures = 0;
    const plan = (atMs: number): void => {
      if (atMs >= (planned?.atMs ?? Number.POSITIVE_INFINITY)) return;
      planned?.cancel();
      const cancel = this.at(atMs, () => {
        planned = undefined;
        wantedAtMs = Number.POSITIVE_INFINITY;
        const done = Promise.withResolvers<void>();
        running = done.promise;
        done.resolve(run());
      });
      planned = { atMs, cancel };
    };
    const run = async (): Promise<void> => {
      try {
        const result = step();
        // A synchronous step stays synchronous, so that a test clock can drive many runs at once.
        const delayMs = result instanceof Promise ? await result : result;
        failures = 0;
        this.#failures.delete(loop);
        if (delayMs !== undefined) loop.wake(delayMs);
      } catch (error) {
        failures += 1;
        this.#failures.set(loop, `The job "${what}" fails: ${errorText(error)}`);
        this.failed(what, error, level);
        wantedAtMs = this.clock.nowMs() + backoffMs(backoff, failures);
      }
      running = undefined;
      plan(wantedAtMs);
    };
    const loop: Loop = {
      wake: (inMs = 0) => {
        const atMs = this.clock.nowMs() + inMs;
        if (running !== undefined) wantedAtMs = Math.min(wantedAtMs, atMs);
        else if (failures === 0) plan(atMs);
      },
    };
    this.defer(async () => {
      await running;
      this.#failures.delete(loop);
    });
    return loop;
  }

  /**
   * Ends everything, also after an error. Every call returns the same promise.
   *
   * @throws the error of the first end that failed; further errors are logged
   */
  close(): Promise<void> {
    if (this.#closed === undefined) {
      const closed = Promise.withResolvers<void>();
      this.#closed = closed.promise;
      this.#stop();
      closed.resolve(this.#endAll());
    }
    return this.#closed;
  }

  #stop(): void {
    this.#abort.abort();
    for (const stop of this.#stops) stop();
    this.#stops.clear();
  }

  async #endAll(): Promise<void> {
    const errors: unknown[] = [];
    // An end that waits for running work may see that work add another end.
    for (let last = [...this.#ends].at(-1); last; last = [...this.#ends].at(-1)) {
      this.#ends.delete(last);
      try {
        await last.end();
      } catch (error) {
        if (errors.push(error) > 1) this.log.error({ error: String(error) }, 'cannot close a part');
      }
    }
    if (errors.length > 0) throw errors[0];
  }
}
