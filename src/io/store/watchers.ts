import type { Log } from '../../core/capabilities.ts';
import type { StoreEvent } from '../../core/store.ts';

interface Watcher {
  readonly prefix: string;
  /**
   * Revision of the cluster store at which the watch started. The watcher receives only later
   * transactions.
   */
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
  /**
   * Active watchers of the cluster store. Their number is BOUNDED by the callers, which each cancel
   * their own watches.
   */
  readonly #watchers = new Set<Watcher>();
  /**
   * Transactions of the cluster store that are not yet delivered to watchers. The queue is BOUNDED
   * by the writes that watchers issue from their callbacks.
   */
  readonly #queue: Transaction[] = [];
  #isDelivering = false;

  constructor(log: Log) {
    this.#log = log;
  }

  /**
   * Starts a watch of the cluster store.
   *
   * @param watcher - Watcher whose `afterRevision` is the store's current revision.
   * @returns a function that cancels the watch
   */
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

  /** Cancels all watches of the cluster store. */
  clear(): void {
    this.#watchers.clear();
  }

  /**
   * Cancels all watches and calls each watcher's `onGap` to report missed changes. The callbacks
   * may start new watches.
   */
  gap(): void {
    const watchers = [...this.#watchers];
    this.#watchers.clear();
    this.#queue.length = 0;
    for (const { prefix, onGap } of watchers) this.#call(prefix, () => onGap?.());
  }

  #deliver(transaction: Transaction): void {
    // Iterate over a copy, because watchers added during delivery must not receive this
    // transaction.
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
