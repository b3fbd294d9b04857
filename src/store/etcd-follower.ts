import { setTimeout as delay } from 'node:timers/promises';
import type { Log } from '../core/capabilities.ts';
import type { StoreEvent } from '../core/store.ts';
import type { WatchEvent } from './etcd/etcd-protocol.ts';
import type { EtcdAccess, Listing } from './etcd-access.ts';
import { toHead } from './etcd-layout.ts';
import { decodeEntry, decodeLater, type StoredEntry } from './transaction.ts';
import { Watchers } from './watchers.ts';

/** Delay between attempts to reload the cluster store while etcd is unavailable. */
const RESYNC_PAUSE_MS = 500;

export interface FollowerDeps {
  readonly access: EtcdAccess;
  readonly log: Log;
  /** Constant difference: etcd's revision minus the cluster store's revision. */
  readonly offset: number;
}

/** Transaction of the cluster store, as received from the etcd watch. */
interface Change {
  /** Revision in etcd's numbering, which differs from that of the cluster store. */
  readonly revision: number;
  readonly events: readonly StoreEvent[];
}

/** Starting revision of a watch. It is known only after all earlier writes have finished. */
interface Start {
  readonly afterWrite: number;
  revision: number;
}

/**
 * Distributor of etcd's changes to the watchers of the cluster store. One etcd watch receives all
 * changes, including this manager's own writes.
 *
 * A new watcher must not see writes that were issued before it started watching. Changes are
 * therefore held back while a write's outcome is unknown. Revisions are in etcd's numbering, but
 * the events passed to watchers use the store's numbering.
 */
export class EtcdFollower {
  readonly #deps: FollowerDeps;
  readonly #watchers: Watchers;
  /**
   * Cache of all entries of the cluster store, which supplies the previous value in watch events.
   * Requesting previous values from etcd 3.4 costs 0.5 ms per key. The cache is BOUNDED by the size
   * of the store.
   */
  #entries: Map<string, StoredEntry>;
  #endWatch: () => void = () => {};
  /** Revision in etcd of the last store transaction that the watch has received. */
  #received: number;
  /** Undelivered changes, BOUNDED by those that arrive while one write is pending. */
  #changes: Change[] = [];
  #delivered: number;
  /** Highest revision that cannot come from an unfinished own write, and so is safe to deliver. */
  #settled: number;
  #writesCalled = 0;
  #writesDone = 0;
  /** Watches that wait for earlier writes. The list is BOUNDED by the callers' watches. */
  #starts: Start[] = [];
  #waiting: { readonly revision: number; readonly resolve: () => void }[] = [];
  #isClosed = false;

  /** @param listing - All entries, read at the revision at which the etcd watch starts. */
  constructor(deps: FollowerDeps, listing: Listing) {
    const { head, atRevision } = listing;
    this.#deps = deps;
    this.#entries = this.#stored(listing);
    this.#watchers = new Watchers(deps.log);
    this.#received = head.modRevision;
    this.#delivered = head.modRevision;
    this.#settled = atRevision;
    this.#follow(atRevision);
  }

  /** Revision in etcd of the last store transaction that the watch has received. */
  get received(): number {
    return this.#received;
  }

  watch(
    prefix: string,
    onEvents: (events: readonly StoreEvent[]) => void,
    onGap: (() => void) | undefined,
  ): () => void {
    const start: Start = {
      afterWrite: this.#writesCalled,
      revision: Math.max(this.#delivered, this.#settled),
    };
    if (this.#writesDone < this.#writesCalled) {
      start.revision = Number.POSITIVE_INFINITY;
      this.#starts.push(start);
    }
    const { offset } = this.#deps;
    return this.#watchers.add({
      prefix,
      onEvents,
      onGap,
      get afterRevision() {
        return start.revision - offset;
      },
    });
  }

  /** Registers a write, whose outcome must later go to {@link settle}. Writes run in turn. */
  expect(): void {
    this.#writesCalled += 1;
  }

  /** Ends the oldest write at etcd's `revision` (0 if unknown), and delivers the held events. */
  settle(revision: number): void {
    this.#settled = Math.max(this.#settled, revision);
    this.#writesDone += 1;
    const isStarting = ({ afterWrite }: Start): boolean => afterWrite <= this.#writesDone;
    for (const start of this.#starts.filter(isStarting)) start.revision = this.#settled;
    this.#starts = this.#starts.filter((start) => !isStarting(start));
    this.#deliver();
  }

  /** Resolves when the watchers have received the transaction with this etcd revision. */
  reached(revision: number): Promise<void> {
    if (this.#delivered >= revision) return Promise.resolve();
    return new Promise((resolve) => this.#waiting.push({ revision, resolve }));
  }

  /** Cancels all watches, and resolves the pending calls of {@link reached}. */
  close(): void {
    this.#isClosed = true;
    this.#endWatch();
    this.#watchers.clear();
    this.#changes = [];
    this.#release(Number.POSITIVE_INFINITY);
  }

  #follow(afterRevision: number): void {
    const { client, layout } = this.#deps.access;
    this.#endWatch = client.watch({
      ...layout.all,
      afterRevision,
      onChange: (revision, events) => this.#receive(revision, events),
      onCompacted: (revision) => void this.#resumeFrom(revision),
    });
  }

  #stored({ kvs }: Listing): Map<string, StoredEntry> {
    const { access, offset } = this.#deps;
    const entries = kvs.map((kv) => access.layout.entry(kv, offset));
    return new Map(entries.map((entry) => [entry.key, entry]));
  }

  #receive(revision: number, raw: readonly WatchEvent[]): void {
    const { layout } = this.#deps.access;
    const head = raw.find(({ kv }) => layout.isHead(kv.key));
    // Each transaction records the revision of its predecessor, so a mismatch means a gap.
    if (head === undefined || toHead(head.kv).value.after !== this.#received) {
      void this.#resync();
      return;
    }
    this.#received = revision;
    const events = raw.filter((event) => event !== head).flatMap((event) => this.#toEvent(event));
    this.#changes.push({ revision, events });
    this.#deliver();
  }

  #toEvent({ type, kv }: WatchEvent): StoreEvent[] {
    const { access, offset } = this.#deps;
    const entry = access.layout.entry(kv, offset);
    const before = this.#entries.get(entry.key);
    const previous = before && decodeLater(before);
    if (type === 'PUT') {
      this.#entries.set(entry.key, entry);
      return [{ kind: 'put', entry: decodeEntry(entry), ...(previous && { previous }) }];
    }
    this.#entries.delete(entry.key);
    const { key, revision } = entry;
    return previous === undefined ? [] : [{ kind: 'delete', key, revision, previous }];
  }

  /** Delivers queued changes. Stops at one that might come from a pending write. */
  #deliver(): void {
    const isWriting = (): boolean => this.#writesDone < this.#writesCalled;
    for (let next = this.#changes[0]; next !== undefined; next = this.#changes[0]) {
      if (isWriting() && next.revision > this.#settled) return;
      this.#changes.shift();
      this.#delivered = next.revision;
      this.#watchers.publish(next.revision - this.#deps.offset, next.events);
      this.#release(next.revision);
    }
  }

  #release(revision: number): void {
    this.#delivered = Math.max(this.#delivered, revision);
    const reached = this.#waiting.filter((waiter) => waiter.revision <= revision);
    if (reached.length === 0) return;
    this.#waiting = this.#waiting.filter((waiter) => waiter.revision > revision);
    for (const { resolve } of reached) resolve();
  }

  /**
   * Resumes the etcd watch after a compaction at `revision`. Reloads the cluster store unless the
   * watch has provably missed no transaction. Never rejects.
   */
  async #resumeFrom(revision: number): Promise<void> {
    this.#endWatch();
    const reading = await this.#deps.access.readHead(revision).catch(() => undefined);
    if (this.#isClosed) return;
    if (reading?.head.modRevision === this.#received) this.#follow(revision);
    else await this.#resync();
  }

  /** Reloads the store after missed changes, and reports the gap to watchers. Never rejects. */
  async #resync(): Promise<void> {
    this.#endWatch();
    let listing: Listing | undefined;
    while (listing === undefined) {
      if (this.#isClosed) return;
      listing = await this.#deps.access.list('').catch(() => undefined);
      if (listing === undefined) await delay(RESYNC_PAUSE_MS);
    }
    if (this.#isClosed) return;
    const { head, atRevision } = listing;
    this.#entries = this.#stored(listing);
    this.#follow(atRevision);
    this.#deps.log.warn({ from: this.#received, to: head.modRevision }, 'changes were missed');
    this.#received = head.modRevision;
    this.#settled = Math.max(this.#settled, atRevision);
    this.#changes = [];
    this.#delivered = atRevision;
    this.#watchers.gap();
    this.#release(atRevision);
  }
}
