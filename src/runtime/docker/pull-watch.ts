import type { CancelSchedule } from '../../core/capabilities.ts';
import { isSameJson } from '../../core/json-values.ts';
import type { Scope } from '../../core/scope.ts';
import type { PullProgress } from '../../io/docker/run-client.ts';

/** Time for the registry's first answer. It covers the 5 s that one dead name server costs. */
const ANSWER_MS = 8_000;
/** Longest pause afterwards. The image is then likely to be new, and so worth a longer wait. */
const PAUSE_MS = 30_000;
/** Time without progress after which a pull ends. */
const DEADLINE_MS = 300_000;

/** Tells a slow pull from one that makes no progress. */
export class PullWatch {
  readonly #scope: Scope;
  readonly #abort = new AbortController();
  readonly #stall = Promise.withResolvers<true>();
  /** Last report about each layer. BOUNDED by the layers of the image. */
  readonly #layers = new Map<string, PullProgress>();
  #cancel: CancelSchedule | undefined;
  #hasStalled = false;

  constructor(scope: Scope) {
    this.#scope = scope.child();
  }

  /** Resolves when a task that has a local image should wait no longer. */
  get stalled(): Promise<true> {
    return this.#stall.promise;
  }

  get hasStalled(): boolean {
    return this.#hasStalled;
  }

  /** Starts the timers. Returns the signal that ends the pull. */
  start(): AbortSignal {
    this.#expect(ANSWER_MS);
    return AbortSignal.any([this.#abort.signal, this.#scope.signal]);
  }

  /** Returns true if a report shows progress. Engines also repeat reports, and count down to a retry. */
  take(report: PullProgress): boolean {
    if (report.phase === 'retrying') return false;
    if (isSameJson(report, this.#layers.get(report.id))) return false;
    this.#layers.set(report.id, report);
    this.#expect(PAUSE_MS);
    return true;
  }

  /** Counts the download of another image as progress, if this pull may be waiting behind it. */
  queueMoved(): void {
    if ([...this.#layers.values()].some(({ phase }) => phase === 'queued')) this.#expect(PAUSE_MS);
  }

  close(): Promise<void> {
    return this.#scope.close();
  }

  #expect(withinMs: number): void {
    this.#cancel?.();
    this.#cancel = this.#scope.after(withinMs, () => {
      this.#hasStalled = true;
      this.#stall.resolve(true);
      this.#cancel = this.#scope.after(DEADLINE_MS - withinMs, () =>
        this.#abort.abort(new Error(`no progress for ${DEADLINE_MS / 60_000} minutes`)),
      );
    });
  }
}
