import type { Log } from '../core/capabilities.ts';
import type { StoreEvent } from '../core/store.ts';

interface Watcher {
  readonly prefix: string;
  /** The watcher receives only the transactions after this revision. */
  readonly afterRevision: number;
  readonly onEvents: (events: readonly StoreEvent[]) => void;
  readonly onGap?: (() => void) | undefined;
}

interface Transaction {
  readonly revision: number;
  readonly events: readonly StoreEvent[];
}

/** Watchers of one cluster store. They receive transactions one at a time, in order. */
export class Watchers {
  readonly #log: Log;
  /** The set is BOUNDED by the callers, which each cancel their own watches. */
  readonly #watchers = new Set<Watcher>();
  /** Undelivered transactions, BOUNDED by the writes that watchers issue from callbacks. */
  readonly #queue: Transaction[] = [];
  #isDelivering = false;

  constructor(log: Log) {
    this.#log = log;
  }

  /** The watcher's `afterRevision` is the store's current revision. The result cancels it. */
  add(watcher: Watcher): () => void {
    this.#watchers.add(watcher);
    return () => this.#watchers.delete(watcher);
  }

  /**
   * Delivers a durable transaction to all watchers. Writes that a watcher issues are delivered
   * after this transaction. An exception from a watcher is logged and does not affect other
   * watchers.
   */
  publish(revision: number, events: readonly StoreEvent[]): void {
    if (events.length === 0) return;
    this.#queue.push({ revision, events });
    if (this.#isDelivering) return;
    this.#isDelivering = true;
    for (let next = this.#queue.shift(); next !== undefined; next = this.#queue.shift()) {
      this.#deliver(next);
    }
    this.#isDelivering = false;
  }

  clear(): void {
    this.#watchers.clear();
  }

  /** Cancels all watches and calls each `onGap`. The callbacks may start new watches. */
  gap(): void {
    const watchers = [...this.#watchers];
    this.#watchers.clear();
    this.#queue.length = 0;
    for (const { prefix, onGap } of watchers) this.#call(prefix, () => onGap?.());
  }

  #deliver(transaction: Transaction): void {
    // Iterate over a copy: watchers added during delivery must not receive this transaction.
    for (const watcher of [...this.#watchers]) {
      if (!this.#watchers.has(watcher) || transaction.revision <= watcher.afterRevision) continue;
      const events = transaction.events.filter((event) => keyOf(event).startsWith(watcher.prefix));
      if (events.length === 0) continue;
      this.#call(watcher.prefix, () => watcher.onEvents(events));
    }
  }

  #call(prefix: string, work: () => void): void {
    try {
      work();
    } catch (error) {
      this.#log.error({ error, prefix }, 'a watcher of the store failed');
    }
  }
}

function keyOf(event: StoreEvent): string {
  return event.kind === 'put' ? event.entry.key : event.key;
}
