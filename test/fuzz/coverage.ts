import { type Profiler, Session } from 'node:inspector';

/**
 * Set of covered source characters, grouped by function. V8's coverage ranges change shape from run
 * to run, so only character sets are comparable.
 */
export class Code {
  /**
   * Map from function to one byte per source character, which is 1 if covered. BOUNDED by the size
   * of the source.
   */
  readonly #functions = new Map<string, Uint8Array>();

  /** True if the set contains no character. */
  get isEmpty(): boolean {
    return [...this.#functions.values()].every((characters) => !characters.includes(1));
  }

  /** Number of characters in the set. */
  get size(): number {
    let size = 0;
    for (const characters of this.#functions.values()) for (const one of characters) size += one;
    return size;
  }

  /**
   * Adds the executed characters of a function. V8 lists outer ranges first, so inner ranges
   * override them.
   */
  addFunction(url: string, { ranges }: Profiler.FunctionCoverage): void {
    const [whole] = ranges;
    if (whole === undefined || whole.count === 0) return;
    const characters = new Uint8Array(whole.endOffset - whole.startOffset);
    for (const { startOffset, endOffset, count } of ranges) {
      const from = startOffset - whole.startOffset;
      characters.fill(count > 0 ? 1 : 0, from, endOffset - whole.startOffset);
    }
    this.#functions.set(`${url}:${whole.startOffset}`, characters);
  }

  /** Adds all characters of `other`, and returns the characters that were new. */
  addAll(other: Code): Code {
    const fresh = new Code();
    for (const [key, theirs] of other.#functions) {
      const ours = this.#functions.get(key) ?? new Uint8Array(theirs.length);
      const added = theirs.map((one, at) => one & ~(ours[at] ?? 0));
      if (!added.includes(1)) continue;
      fresh.#functions.set(key, added);
      this.#functions.set(
        key,
        theirs.map((one, at) => one | (ours[at] ?? 0)),
      );
    }
    return fresh;
  }

  /** Checks whether this set and `other` have a character in common. */
  intersects(other: Code): boolean {
    return [...this.#functions].some(([key, ours]) => {
      const theirs = other.#functions.get(key);
      return ours.some((one, at) => (one & (theirs?.[at] ?? 0)) === 1);
    });
  }

  /** Removes the characters of `other` from this set, and returns true if the set changed. */
  removeAll(other: Code): boolean {
    let isAny = false;
    for (const [key, ours] of this.#functions) {
      const theirs = other.#functions.get(key);
      if (theirs === undefined) continue;
      const kept = ours.map((one, at) => one & ~(theirs[at] ?? 0));
      if (kept.every((one, at) => one === ours[at])) continue;
      isAny = true;
      this.#functions.set(key, kept);
    }
    return isAny;
  }
}

/**
 * Recorder of executed source code, based on V8's precise block coverage. The recorder ignores
 * execution counts.
 *
 * Collecting coverage takes milliseconds, so collect once per batch of inputs. Functions that ran
 * before the recorder started have only function-level coverage.
 */
export class Coverage {
  readonly #session = new Session();
  readonly #seen = new Code();
  readonly #files: RegExp;

  /** @param files - Pattern for the URLs of the source files to record. */
  constructor(files: RegExp = /\/src\/.*\.[jt]s$/) {
    this.#files = files;
    this.#session.connect();
    this.#session.post('Profiler.enable');
    this.#session.post('Profiler.startPreciseCoverage', { callCount: true, detailed: true });
  }

  /** Number of source characters that {@link collectNew} has seen so far. */
  get size(): number {
    return this.#seen.size;
  }

  /** Returns the code that has run since the previous collection. */
  collect(): Code {
    const code = new Code();
    for (const { url, functions } of this.#take()) {
      if (!this.#files.test(url)) continue;
      // Skip the module's top-level function, which runs once and spans all other functions.
      for (const one of functions) {
        if (one.ranges[0]?.startOffset !== 0) code.addFunction(url, one);
      }
    }
    return code;
  }

  /**
   * Returns the code that has run since the previous collection, minus all code that this method
   * returned before.
   */
  collectNew(): Code {
    return this.#seen.addAll(this.collect());
  }

  close(): void {
    this.#session.disconnect();
  }

  #take(): readonly Profiler.ScriptCoverage[] {
    let found: readonly Profiler.ScriptCoverage[] = [];
    // An inspector session on the same thread calls back before `post` returns.
    this.#session.post('Profiler.takePreciseCoverage', (error, answer) => {
      if (error !== null) throw error;
      found = answer.result;
    });
    return found;
  }
}
