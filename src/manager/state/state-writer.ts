import type { Json, Store, StoreCondition, StoreOp } from '../../core/store.ts';
import { ManagerError } from '../../protocol/http/manager-error.ts';
import type { ClusterState, RecordChange, StateView } from './cluster-state.ts';
import { type Index, MEMBERS, TASKS_BY_NODE, TASKS_BY_SERVICE } from './record-indexes.ts';
import {
  CLUSTER_KEY,
  idOfKey,
  type Key,
  recordKey,
  type TableName,
  type Tables,
  tableOfKey,
} from './record-keys.ts';
import type { TaskRecord } from './records.ts';

/** Maximum number of attempts at a transaction that conflicts with other writers. */
const ATTEMPTS_MAX = 10;
/** Maximum number of queued writes that share one cluster store transaction. */
const BATCH_MAX = 100;
/** Tables without checks of `Version.Index`, where several writes may share a revision. */
const UNVERSIONED: ReadonlySet<TableName> = new Set(['tasks', 'leases']);

/** Base of a transaction: the cached state, or another uncommitted transaction. */
export interface DraftBase extends StateView {
  /** Returns the revision of a key's last write in the store, or 0 if the store lacks it. */
  revisionOf(key: string): number;
  /** Checks whether `key` exists in the cluster store, taking uncommitted writes into account. */
  has(key: string): boolean;
}

/**
 * An uncommitted transaction, whose reads see its own writes. It commits only if every key that it
 * read singly or wrote is unchanged. Scans (`all`, `select`, `peek`) are not checked. They are safe
 * because a manager serializes its writes, and each sees the previous one.
 */
export class Draft implements DraftBase {
  readonly #base: DraftBase;
  /** Uncommitted writes of this transaction, by store key. `undefined` marks a deleted key. */
  readonly #writes = new Map<string, Json | undefined>();
  readonly #conditions = new Map<string, number>();
  #changes = 0;
  /** Objects that this uncommitted transaction has written or deleted, by table and ID. */
  readonly #written = new Map<TableName, Map<string, Tables[TableName] | undefined>>();

  constructor(base: DraftBase) {
    this.#base = base;
  }

  get<T>(key: Key<T>): T | undefined {
    if (this.#writes.has(key)) return this.#writes.get(key) as T | undefined;
    this.#conditions.set(key, this.#base.revisionOf(key));
    return this.#base.get(key);
  }

  find<N extends TableName>(table: N, id: string): Tables[N] | undefined {
    return this.get(recordKey(table, id) as Key<Tables[N]>);
  }

  /** Finds a record like a scan does. The commit does not check it, which would cost a read. */
  peek<N extends TableName>(table: N, id: string): Tables[N] | undefined {
    const written = this.#written.get(table);
    // The cast is safe: the map of a table holds only objects of its type.
    if (written?.has(id)) return written.get(id) as Tables[N] | undefined;
    return this.#base instanceof Draft ? this.#base.peek(table, id) : this.#base.find(table, id);
  }

  /** Reads a key like {@link peek}. */
  peekKey<T>(key: Key<T>): T | undefined {
    if (this.#writes.has(key)) return this.#writes.get(key) as T | undefined;
    return this.#base instanceof Draft ? this.#base.peekKey(key) : this.#base.get(key);
  }

  has(key: string): boolean {
    return this.#writes.has(key) ? this.#writes.get(key) !== undefined : this.#base.has(key);
  }

  revisionOf(key: string): number {
    return this.#base.revisionOf(key);
  }

  all<N extends TableName>(table: N): Iterable<Tables[N]> {
    return this.#over(table, this.#base.all(table), () => true);
  }

  select<N extends TableName>(index: Index<N>, key: string = MEMBERS): Iterable<Tables[N]> {
    const records = this.#base.select(index, key);
    return this.#over(index.table, records, (record) => index.keysOf(record).includes(key));
  }

  tasksOfService(serviceId: string): Iterable<TaskRecord> {
    return this.select(TASKS_BY_SERVICE, serviceId);
  }

  tasksOfNode(nodeId: string): Iterable<TaskRecord> {
    return this.select(TASKS_BY_NODE, nodeId);
  }

  /** Lists the changes of records in this transaction and in those on which it is based. */
  uncommitted(): RecordChange[] {
    const base = this.#base;
    const changes = base instanceof Draft ? base.uncommitted() : [];
    for (const [table, written] of this.#written) {
      for (const [id, after] of written) {
        const before = base instanceof Draft ? base.peek(table, id) : base.find(table, id);
        // The cast is safe: both records come from that table.
        changes.push({ table, id, before, after } as RecordChange);
      }
    }
    return changes;
  }

  put<T>(key: Key<T>, value: T): void {
    // The cast is safe: records are plain JSON, but no interface fits the type `Json`.
    this.#set(key, value as unknown as Json);
  }

  save<N extends TableName>(table: N, record: Tables[N]): void {
    this.put(recordKey(table, record.id) as Key<Tables[N]>, record);
  }

  /** Deletes a cluster store key in this transaction. Does nothing if the key does not exist. */
  delete(key: string): void {
    this.#set(key, undefined);
  }

  drop(table: TableName, id: string): void {
    this.delete(recordKey(table, id));
  }

  /** Number of cluster store keys that this uncommitted transaction changes. */
  get size(): number {
    return this.#writes.size;
  }

  /** Counter of all writes and deletions. If it is unchanged, so is the transaction. */
  get changes(): number {
    return this.#changes;
  }

  /**
   * Checks whether two uncommitted transactions write the same versioned object, such as a service.
   * Such transactions must commit separately, so that each update gets its own `Version.Index`.
   */
  overwrites(other: Draft): boolean {
    for (const key of this.#writes.keys()) {
      if (other.#writes.has(key) && isVersioned(key)) return true;
    }
    return false;
  }

  /** Merges the writes and expected key revisions of a nested transaction into this transaction. */
  absorb(draft: Draft): void {
    for (const [key, revision] of draft.#conditions) {
      if (!this.#conditions.has(key)) this.#conditions.set(key, revision);
    }
    for (const [key, value] of draft.#writes) this.#set(key, value);
  }

  transaction(): { readonly conditions: StoreCondition[]; readonly ops: StoreOp[] } {
    const conditions = Array.from(this.#conditions, ([key, revision]) => ({ key, revision }));
    const ops = Array.from(
      this.#writes,
      ([key, value]): StoreOp =>
        value === undefined ? { kind: 'delete', key } : { kind: 'put', key, value },
    );
    return { conditions, ops };
  }

  #set(key: string, value: Json | undefined): void {
    this.#changes += 1;
    if (!this.#conditions.has(key)) this.#conditions.set(key, this.#base.revisionOf(key));
    if (value === undefined && !this.#base.has(key)) this.#writes.delete(key);
    else this.#writes.set(key, value);
    const table = tableOfKey(key);
    if (table === undefined) return;
    let written = this.#written.get(table);
    if (written === undefined) {
      written = new Map();
      this.#written.set(table, written);
    }
    written.set(idOfKey(key), value as unknown as Tables[TableName] | undefined);
  }

  #over<N extends TableName>(
    table: N,
    base: Iterable<Tables[N]>,
    fits: (record: Tables[N]) => boolean,
  ): Iterable<Tables[N]> {
    // The cast is safe: the map of a table holds only objects of its type.
    const written = this.#written.get(table) as Map<string, Tables[N] | undefined> | undefined;
    return written === undefined ? base : overlay(base, written, fits);
  }
}

function isVersioned(key: string): boolean {
  const table = tableOfKey(key);
  return key === CLUSTER_KEY || (table !== undefined && !UNVERSIONED.has(table));
}

function* overlay<R extends { readonly id: string }>(
  base: Iterable<R>,
  written: ReadonlyMap<string, R | undefined>,
  fits: (record: R) => boolean,
): Iterable<R> {
  for (const record of base) if (!written.has(record.id)) yield record;
  for (const record of written.values()) if (record !== undefined && fits(record)) yield record;
}

interface QueuedWrite {
  /** Returns the changes to `base`, and a callback that settles the caller after the commit. */
  readonly build: (base: DraftBase) => BuiltWrite;
  readonly reject: (reason: unknown) => void;
}

interface BuiltWrite {
  /** Undefined if computing the changes threw an error. */
  readonly draft: Draft | undefined;
  readonly settle: () => void;
}

/**
 * Serializes all of a manager's writes to the cluster store into compare-and-swap transactions.
 * Each write sees all earlier writes. Writes that arrive during a commit share the next
 * transaction, and thus one disk sync. When a write resolves, the cached cluster state already
 * shows its result. The queue is BOUNDED by the waiting callers: open requests, the reconciler and
 * one batch of status reports.
 */
export class StateWriter {
  readonly #store: Store;
  readonly #state: ClusterState;
  readonly #queue: QueuedWrite[] = [];
  #isWriting = false;
  #failedCommits = 0;

  constructor(store: Store, state: ClusterState) {
    this.#store = store;
    this.#state = state;
  }

  /** Number of transactions that could not be committed. A refused change does not count. */
  get failedCommits(): number {
    return this.#failedCommits;
  }

  /**
   * Commits the changes of `build` atomically. `build` must have no side effects: it runs again if
   * another manager changed a key that it read, or an earlier write of the batch the same object.
   *
   * @throws {ManagerError} UNAVAILABLE if other writers kept changing the same keys
   * @throws any error of `build`; nothing is written then
   */
  write<T>(build: (draft: Draft) => T): Promise<T> {
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    const attempt = (base: DraftBase): BuiltWrite => {
      const draft = new Draft(base);
      try {
        const result = build(draft);
        return { draft, settle: () => resolve(result) };
      } catch (error) {
        return { draft: undefined, settle: () => reject(error) };
      }
    };
    this.#queue.push({ build: attempt, reject });
    if (!this.#isWriting) void this.#drain();
    return promise;
  }

  /** Never throws: errors go to the callers of the failed writes. */
  async #drain(): Promise<void> {
    this.#isWriting = true;
    // The caller's callback must never run synchronously inside write().
    await Promise.resolve();
    while (this.#queue.length > 0) await this.#commit();
    this.#isWriting = false;
  }

  /** Commits as many queued writes as can share one cluster store transaction, oldest first. */
  async #commit(): Promise<void> {
    let batch: readonly QueuedWrite[] = [];
    try {
      for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt += 1) {
        const { draft, built } = this.#build();
        batch = this.#queue.slice(0, built.length);
        if (await this.#isCommitted(draft)) {
          this.#queue.splice(0, built.length);
          for (const { settle } of built) settle();
          return;
        }
      }
      throw new ManagerError(
        { code: 'UNAVAILABLE' },
        `the cluster state changed during each of ${ATTEMPTS_MAX} attempts to write: try again`,
      );
    } catch (error) {
      this.#failedCommits += 1;
      this.#queue.splice(0, batch.length);
      for (const { reject } of batch) reject(error);
    }
  }

  /** Merges the oldest writes, up to the first that needs a transaction of its own. */
  #build(): { readonly draft: Draft; readonly built: readonly BuiltWrite[] } {
    const draft = new Draft(this.#state);
    const built: BuiltWrite[] = [];
    for (const { build } of this.#queue.slice(0, BATCH_MAX)) {
      const one = build(draft);
      if (one.draft?.overwrites(draft)) break;
      if (one.draft !== undefined) draft.absorb(one.draft);
      built.push(one);
    }
    return { draft, built };
  }

  async #isCommitted(draft: Draft): Promise<boolean> {
    if (draft.size === 0) return true;
    const { conditions, ops } = draft.transaction();
    const outcome = await this.#store.transact(conditions, ops);
    await this.#state.reached(outcome.revision);
    return outcome.ok;
  }
}
