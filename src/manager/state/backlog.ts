import type { ClusterState, RecordChange, StateView } from './cluster-state.ts';
import type { Draft } from './state-writer.ts';

/** Dependencies of some work on the records. The work is divided by keys, such as service IDs. */
export interface Dependencies {
  /** Lists every key that may need work. */
  all(view: StateView): Iterable<string>;
  /** Lists the keys that a change may affect. A write of the work must name the key that caused it. */
  affectedBy(change: RecordChange, view: StateView): Iterable<string> | 'all';
}

/**
 * Keys whose records have changed since the last work on them. At first all keys are due, so a new
 * backlog gives the result of a full pass. A transaction may fail or run again, so whatever an
 * uncommitted write affects stays due.
 */
export class Backlog {
  readonly #dependencies: Dependencies;
  /** BOUNDED by the keys that have existed since the last work. */
  #due = new Set<string>();
  #isAllDue = true;

  /** Follows `state` until `signal` aborts. */
  constructor(state: ClusterState, signal: AbortSignal, dependencies: Dependencies) {
    this.#dependencies = dependencies;
    state.follow((change) => this.#note(change, state), signal);
  }

  /** Makes a key due for the next work. */
  add(key: string): void {
    this.#due.add(key);
  }

  addAll(): void {
    this.#isAllDue = true;
  }

  /** Calls `work` with the keys that are due in `draft`. `work` may extend the set. */
  work(draft: Draft, work: (due: Set<string>) => void): void {
    this.#noteUncommitted(draft);
    const due = this.#due;
    if (this.#isAllDue) for (const key of this.#dependencies.all(draft)) due.add(key);
    this.#due = new Set();
    this.#isAllDue = false;
    try {
      work(due);
      this.#noteUncommitted(draft);
    } catch (error) {
      this.addAll();
      throw error;
    }
  }

  #noteUncommitted(draft: Draft): void {
    for (const change of draft.uncommitted()) this.#note(change, draft);
  }

  #note(change: RecordChange, view: StateView): void {
    if (this.#isAllDue) return;
    const keys = this.#dependencies.affectedBy(change, view);
    if (keys === 'all') this.addAll();
    else for (const key of keys) this.#due.add(key);
  }
}
