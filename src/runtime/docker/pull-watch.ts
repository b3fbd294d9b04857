import type { CancelSchedule } from '../../core/capabilities.ts';
import { isSameJson } from '../../core/json-values.ts';
import { countOf } from '../../core/phrases.ts';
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
  readonly #expiry = new AbortController();
  /** Last report about each layer, or about the image. BOUNDED by the layers of the image. */
  readonly #reports = new Map<string, PullProgress>();
  /** Downloaded bytes of each layer that the engine lacked. BOUNDED by the layers of the image. */
  readonly #layerBytes = new Map<string, number>();
  #stall = Promise.withResolvers<true>();
  #cancel: CancelSchedule | undefined;
  #isStalled = false;

  constructor(scope: Scope) {
    this.#scope = scope;
  }

  /** Resolves when a task that has a local image should wait no longer. */
  get stalled(): Promise<true> {
    return this.#stall.promise;
  }

  /** True from a stall until the next progress. */
  get isStalled(): boolean {
    return this.#isStalled;
  }

  /** True while a layer's download is queued or under way. */
  get awaitsLayer(): boolean {
    return this.#count('queued') + this.#count('downloading') > 0;
  }

  /** Aborts when the pull has had no progress until its deadline. */
  get expired(): AbortSignal {
    return this.#expiry.signal;
  }

  /** Starts the timers for a new request, and forgets the reports of an earlier one. */
  start(): void {
    this.#reports.clear();
    this.#layerBytes.clear();
    this.#expect(ANSWER_MS);
  }

  /** Returns true if a report shows progress. Engines also repeat reports, and count down to a retry. */
  take(report: PullProgress): boolean {
    const { id, phase, current } = report;
    if (phase === 'retrying' || isSameJson(report, this.#reports.get(id))) return false;
    this.#reports.set(id, report);
    if (phase === 'queued' || phase === 'downloading') this.#layerBytes.set(id, current);
    this.#expect(PAUSE_MS);
    return true;
  }

  /** Counts the download of another image as progress, if this pull may be waiting behind it. */
  queueMoved(): void {
    if (this.#count('queued') > 0) this.#expect(PAUSE_MS);
  }

  /** Returns a text that changes only with the pull's progress, and at a stall. */
  describe(): string {
    const layers = [...this.#layerBytes];
    if (layers.length === 0) return 'pulling image: waiting for the registry';
    const done = layers.filter(([id]) => this.#reports.get(id)?.phase === 'complete').length;
    const megabytes = (layers.reduce((sum, [, bytes]) => sum + bytes, 0) / 1e6).toFixed(1);
    const figures = `${done} of ${countOf(layers.length, 'layer')}, ${megabytes} MB downloaded`;
    return `pulling image: ${figures}${this.#isStalled ? ', stalled' : ''}`;
  }

  #count(phase: PullProgress['phase']): number {
    return [...this.#reports.values()].filter((report) => report.phase === phase).length;
  }

  #expect(withinMs: number): void {
    if (this.#isStalled) this.#stall = Promise.withResolvers();
    this.#isStalled = false;
    this.#cancel?.();
    this.#cancel = this.#scope.after(withinMs, () => {
      this.#isStalled = true;
      this.#stall.resolve(true);
      this.#cancel = this.#scope.after(DEADLINE_MS - withinMs, () =>
        this.#expiry.abort(new Error(`no progress for ${DEADLINE_MS / 60_000} minutes`)),
      );
    });
  }
}
