import type { CancelSchedule } from '../../core/capabilities.ts';
import type { Scope } from '../../core/scope.ts';

/** Time for which a silent log holds up the lines of the others. */
export const STALL_MS = 5_000;
/** Number of logs that are opened ahead of their time. Each uses a connection. */
export const OPEN_AHEAD_MAX = 200;

/** Marker in a followed log. The lines after it are new, so the merge does not wait for them. */
export const CAUGHT_UP: unique symbol = Symbol('caught up');

interface Timed {
  readonly timestampMs: number;
}

export interface MergeSource<Line> {
  /** Time before which the log has no line. */
  readonly startMs: number;
  /** Generator that opens the log at its first read. */
  readonly lines: AsyncGenerator<Line | typeof CAUGHT_UP, void>;
  /** Returns the line that announces that the merge no longer waits for this log. */
  readonly lateNotice: () => Line;
}

/** Supply of the logs that begin during a merge. */
export interface Later<Item> {
  /** Returns the items that have begun since the last call. Calls `wake` if there may be more. */
  take(wake: () => void): readonly Item[];
  /** Checks whether an item is still to come, for which the merge must stay open. */
  isExpected(): boolean;
}

interface Reader<Line> extends MergeSource<Line> {
  /** Position among lines of equal time, which keeps a task's burst together. */
  readonly rank: number;
  isAwaited: boolean;
}

interface Head<Line> {
  readonly line: Line;
  readonly reader: Reader<Line>;
  /** True for a notice, which the log itself did not yield. */
  readonly isNotice?: true;
}

/**
 * Merges logs by time, and keeps the order within each. The lines of a log that has caught up or
 * has stalled are passed on as they arrive. Memory is BOUNDED by two lines per log.
 */
export class LogMerge<Line extends Timed> {
  readonly #readers: readonly Reader<Line>[];
  /** Logs that are being read. BOUNDED by the running tasks and {@link OPEN_AHEAD_MAX}. */
  readonly #open = new Set<Reader<Line>>();
  readonly #scope: Scope;
  /** Next line of each log, with the oldest last. */
  readonly #heads: Head<Line>[] = [];
  /** Logs whose next line is still on its way, and may be the oldest. */
  readonly #awaited = new Set<Reader<Line>>();
  #opened = 0;
  #failure: { readonly error: unknown } | undefined;
  /** Ends the timer that runs while the awaited logs hold up the others. */
  #cancelStall: CancelSchedule | undefined;
  #wake = (): void => {};

  /** @param sources - Logs in the order of `startMs`. */
  constructor(sources: readonly MergeSource<Line>[], scope: Scope) {
    this.#readers = sources.map((source, rank) => ({ ...source, rank, isAwaited: true }));
    this.#scope = scope;
  }

  async *lines(later?: Later<MergeSource<Line>>): AsyncGenerator<Line, void> {
    const wake = (): void => this.#wake();
    try {
      for (;;) {
        if (this.#failure !== undefined) throw this.#failure.error;
        this.#openDueLogs();
        for (const source of later?.take(wake) ?? []) {
          this.#read({ ...source, rank: this.#readers.length, isAwaited: false });
        }
        if (this.#open.size + this.#heads.length === 0 && later?.isExpected() !== true) return;
        const head = this.#awaited.size === 0 ? this.#heads.pop() : undefined;
        if (head === undefined) {
          await this.#nextArrival();
          continue;
        }
        if (head.isNotice !== true) this.#read(head.reader);
        yield head.line;
      }
    } finally {
      this.#endStall();
      // A suspended generator may hold a file. Its errors have no reader any more.
      for (const { lines } of this.#open) lines.return().catch(() => {});
    }
  }

  #openDueLogs(): void {
    for (;;) {
      const next = this.#readers[this.#opened];
      if (next === undefined) return;
      const oldestMs = this.#heads.at(-1)?.line.timestampMs ?? Number.POSITIVE_INFINITY;
      const isDue = this.#awaited.size === 0 && next.startMs <= oldestMs;
      if (!isDue && this.#open.size >= OPEN_AHEAD_MAX) return;
      this.#opened += 1;
      this.#read(next);
    }
  }

  #read(reader: Reader<Line>): void {
    this.#open.add(reader);
    if (reader.isAwaited) this.#awaited.add(reader);
    reader.lines.next().then(
      ({ done, value }) => {
        if (this.#awaited.delete(reader)) this.#endStall();
        if (done === true) this.#open.delete(reader);
        else if (value !== CAUGHT_UP) this.#insert({ line: value, reader });
        else {
          reader.isAwaited = false;
          this.#read(reader);
        }
        this.#wake();
      },
      (error: unknown) => {
        this.#failure ??= { error };
        this.#wake();
      },
    );
  }

  #insert(head: Head<Line>): void {
    const isLater = ({ line, reader }: Head<Line>): boolean =>
      (line.timestampMs - head.line.timestampMs || reader.rank - head.reader.rank) > 0;
    this.#heads.splice(this.#heads.findLastIndex(isLater) + 1, 0, head);
  }

  #nextArrival(): Promise<void> {
    const holdsUpOthers = this.#heads.length > 0 || this.#opened < this.#readers.length;
    if (holdsUpOthers) this.#cancelStall ??= this.#scope.after(STALL_MS, () => this.#giveUp());
    return new Promise((resolve) => {
      this.#wake = resolve;
    });
  }

  #endStall(): void {
    this.#cancelStall?.();
    this.#cancelStall = undefined;
  }

  #giveUp(): void {
    this.#endStall();
    for (const reader of this.#awaited) {
      reader.isAwaited = false;
      this.#insert({ line: reader.lateNotice(), reader, isNotice: true });
    }
    this.#awaited.clear();
    this.#wake();
  }
}
