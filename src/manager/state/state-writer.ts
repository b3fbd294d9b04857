import type { Json, Store, StoreCondition, StoreOp } from '../../core/store.ts';
import { ManagerError } from '../spec/manager-error.ts';
import type { ClusterState, StateView } from './cluster-state.ts';
import {
  CLUSTER_KEY,
  type Key,
  recordKey,
  type TableName,
  type Tables,
  tableOfKey,
} from './record-keys.ts';
import type { TaskRecord } from './records.ts';

/** Attempts before a writer gives up on a store that others keep changing. */
const ATTEMPTS_MAX = 10;
/** Writes that share a transaction. */
const BATCH_MAX = 100;
/** Tables whose objects are changed by what happens, and not by who has seen their version. */
const UNVERSIONED: ReadonlySet<TableName> = new Set(['tasks', 'leases']);

/** What a draft is made on: the cache, or another draft. */
export interface DraftBase extends StateView {
  /** The revision at which `key` was last written in the store; 0 if it does not exist there. */
  revisionOf(key: string): number;
  /** Whether `key` exists, here or in the store. */
  has(key: string): boolean;
}

/**
 * A transaction in the making: reads see its base with the transaction's own writes on top. Every key
 * that is read one by one, or written, must still be at the revision seen when it commits. Scans (`all`,
 * `tasksOf…`) are not conditions: they are safe because a manager makes its writes one after the other,
 * each on a cache that has seen the one before.
 */
export class Draft implements DraftBase {
  readonly #base: DraftBase;
  /** `undefined` for a deleted key. */
  readonly #writes = new Map<string, Json | undefined>();
  readonly #conditions = new Map<string, number>();
  #changes = 0;
  /** Of each table, the objects that this draft has put or deleted. */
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

  has(key: string): boolean {
    return this.#writes.has(key) ? this.#writes.get(key) !== undefined : this.#base.has(key);
  }

  revisionOf(key: string): number {
    return this.#base.revisionOf(key);
  }

  all<N extends TableName>(table: N): Iterable<Tables[N]> {
    return this.#over(table, this.#base.all(table), () => true);
  }

  tasksOfService(serviceId: string): Iterable<TaskRecord> {
    const tasks = this.#base.tasksOfService(serviceId);
    return this.#over('tasks', tasks, (task) => task.serviceId === serviceId);
  }

  tasksOfNode(nodeId: string): Iterable<TaskRecord> {
    const tasks = this.#base.tasksOfNode(nodeId);
    return this.#over('tasks', tasks, (task) => task.nodeId === nodeId);
  }

  /** Sets `key`, whether or not it exists. */
  put<T>(key: Key<T>, value: T): void {
    // Records are plain data; an interface just cannot say so to the type system.
    this.#set(key, value as unknown as Json);
  }

  /** Creates or replaces an object of `table`. */
  save<N extends TableName>(table: N, record: Tables[N]): void {
    this.put(recordKey(table, record.id) as Key<Tables[N]>, record);
  }

  /** Deletes `key`; nothing happens if it does not exist. */
  delete(key: string): void {
    this.#set(key, undefined);
  }

  /** Deletes the object `id` of `table`. */
  drop(table: TableName, id: string): void {
    this.delete(recordKey(table, id));
  }

  /** The number of keys that this draft changes. */
  get size(): number {
    return this.#writes.size;
  }

  /** How often anything was put or deleted: while it is the same, so is what this draft shows. */
  get changes(): number {
    return this.#changes;
  }

  /**
   * Whether this draft writes a versioned object that `other` has written, too: each update that people
   * ask for gives a version back, so each write needs a revision of its own.
   */
  overwrites(other: Draft): boolean {
    for (const key of this.#writes.keys()) {
      if (other.#writes.has(key) && isVersioned(key)) return true;
    }
    return false;
  }

  /** Takes over the writes and conditions of a draft that was made on this one. */
  absorb(draft: Draft): void {
    for (const [key, revision] of draft.#conditions) {
      if (!this.#conditions.has(key)) this.#conditions.set(key, revision);
    }
    for (const [key, value] of draft.#writes) this.#set(key, value);
  }

  /** What the store must do, and under which conditions. */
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
    const id = key.slice(key.indexOf('/') + 1);
    written.set(id, value as unknown as Tables[TableName] | undefined);
  }

  /** Objects of the base with this draft's own in place of what it has written. */
  #over<N extends TableName>(
    table: N,
    base: Iterable<Tables[N]>,
    fits: (record: Tables[N]) => boolean,
  ): Iterable<Tables[N]> {
    // Only objects of this table are written under its name.
    const written = this.#written.get(table) as Map<string, Tables[N] | undefined> | undefined;
    return written === undefined ? base : overlay(base, written, fits);
  }
}

/** Whether people update what is under `key`; tasks and leases are updated by nobody. */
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

/** A write that waits for its turn. */
interface QueuedWrite {
  /** Builds on `base`. @returns what it wrote, and how its caller is told once that is durable */
  readonly build: (base: DraftBase) => BuiltWrite;
  readonly reject: (reason: unknown) => void;
}

interface BuiltWrite {
  /** Undefined if the build has failed. */
  readonly draft: Draft | undefined;
  readonly settle: () => void;
}

/**
 * Makes all of a manager's writes: one after the other, each on a cache that has seen the one before, or
 * on the drafts of those that it shares a compare-and-swap transaction with. Writes that arrive while a
 * transaction is under way share the next one: the disk is waited for once. When a write resolves, the
 * cache shows what was written. The queue is BOUNDED by the callers that wait: open requests, one
 * reconciler and one status batch.
 */
export class StateWriter {
  readonly #store: Store;
  readonly #state: ClusterState;
  readonly #queue: QueuedWrite[] = [];
  #isWriting = false;

  constructor(store: Store, state: ClusterState) {
    this.#store = store;
    this.#state = state;
  }

  /**
   * Runs `build` and commits what it wrote, all or nothing. It may run again on a newer state: when
   * another manager changed something that it had read, or when a write that it would share a transaction
   * with changed the same object. It must have no effects but its draft.
   *
   * @returns what `build` returned, in the attempt that was committed
   * @throws {ManagerError} UNAVAILABLE if others kept changing the same keys
   * @throws whatever `build` throws; nothing is written then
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

  /** Never rejects: failures go to those who wait for the writes. */
  async #drain(): Promise<void> {
    this.#isWriting = true;
    // Whoever writes goes on first: nothing of a write happens within the call.
    await Promise.resolve();
    while (this.#queue.length > 0) await this.#commit();
    this.#isWriting = false;
  }

  /** Commits the first writes of the queue, as many as can share a transaction. */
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
      this.#queue.splice(0, batch.length);
      for (const { reject } of batch) reject(error);
    }
  }

  /** One draft of the first writes of the queue: the last one ends it that needs a transaction of its own. */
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
