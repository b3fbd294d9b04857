import { close, fdatasync, open } from 'node:fs';
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { promisify } from 'node:util';
import type { Log } from '../../core/capabilities.ts';
import type {
  Store,
  StoreCondition,
  StoreEntry,
  StoreEvent,
  StoreOp,
  StoreResult,
} from '../../core/store.ts';
import { StoreError } from '../../core/store-error.ts';
import { prefixEnd } from './keys.ts';
import { openStoreFile, toStoreError, withStoreErrors } from './sqlite-file.ts';
import {
  decodeEntry,
  type PlannedWrite,
  planTransaction,
  type StoredEntry,
  type TransactionPlan,
} from './transaction.ts';
import { Watchers } from './watchers.ts';

/** How long an agent waits for its predecessor to let go of the file. Blocks: only at the start. */
const BUSY_TIMEOUT_MS_DEFAULT = 5_000;

const COLUMNS = 'key, value AS text, revision, create_revision AS createRevision';

export interface SqliteStoreOptions {
  /** Made with its directories if it does not exist and need not; SQLite keeps a `-wal` file beside it. */
  readonly path: string;
  readonly log: Log;
  readonly busyTimeoutMs?: number;
  /** Refuses a missing or empty file, which otherwise becomes a new store. */
  readonly mustExist?: boolean;
}

/**
 * The state of a cluster with one manager, in one SQLite file that this process has for itself.
 *
 * Every call does its work before it returns the promise, so calls take effect in the order in
 * which they are made; promises resolve when what they tell of is durable. The disk is waited for
 * without blocking, and transactions that come meanwhile share the next sync. Where the disk fails,
 * calls reject with a {@link StoreError} from then on, and whether the last transactions survive is
 * known only after the store was opened again.
 */
export class SqliteStore implements Store {
  readonly #path: string;
  readonly #database: DatabaseSync;
  readonly #watchers: Watchers;
  readonly #statements: Statements;
  readonly #sync: GroupSync;
  #isClosed = false;

  /**
   * Opens the store at `options.path`.
   *
   * @throws {StoreError} STORE_MISSING, STORE_CORRUPT, STORE_FOREIGN, STORE_VERSION, STORE_BUSY or
   *   STORE_UNAVAILABLE
   */
  static open(options: SqliteStoreOptions): SqliteStore {
    const { path, busyTimeoutMs = BUSY_TIMEOUT_MS_DEFAULT, mustExist = false } = options;
    const database = openStoreFile({ path, busyTimeoutMs, mustExist });
    return new SqliteStore(path, database, options.log);
  }

  private constructor(path: string, database: DatabaseSync, log: Log) {
    this.#path = path;
    this.#database = database;
    this.#watchers = new Watchers(log);
    this.#statements = prepareStatements(database);
    this.#sync = new GroupSync(`${path}-wal`);
  }

  async get(key: string): Promise<StoreEntry | undefined> {
    const entry = this.#work(() => {
      const stored = this.#read(key);
      return stored && decodeEntry(stored);
    });
    await this.#durable();
    return entry;
  }

  async list(prefix: string): Promise<{ entries: StoreEntry[]; revision: number }> {
    const listing = this.#work(() => {
      const end = prefixEnd(prefix);
      const rows =
        end === undefined
          ? this.#statements.listFrom.iterate(prefix)
          : this.#statements.listRange.iterate(prefix, end);
      // The statements select the fields of StoredEntry, and the table is STRICT. Row by row, so that no
      // more than one is in memory as text and as a value.
      const entries = Array.from(rows as Iterable<unknown> as Iterable<StoredEntry>, decodeEntry);
      return { entries, revision: this.#revision() };
    });
    await this.#durable();
    return listing;
  }

  async transact(
    conditions: readonly StoreCondition[],
    ops: readonly StoreOp[],
  ): Promise<StoreResult> {
    const { result, events } = this.#work(() => this.#commit(conditions, ops));
    await this.#durable(events.length > 0);
    this.#watchers.publish(result.revision, events);
    return result;
  }

  watch(prefix: string, onEvents: (events: readonly StoreEvent[]) => void): () => void {
    const afterRevision = this.#work(() => this.#revision());
    return this.#watchers.add({ prefix, afterRevision, onEvents });
  }

  async close(): Promise<void> {
    this.#watchers.clear();
    if (this.#isClosed) return;
    this.#isClosed = true;
    await this.#sync.close();
    this.#database.close();
  }

  /** Waits until all is durable that was committed before; there is something new if `isWritten`. */
  async #durable(isWritten = false): Promise<void> {
    if (!isWritten && this.#sync.isSettled) return;
    try {
      await this.#sync.sync();
    } catch (error) {
      throw toStoreError(this.#path, error);
    }
  }

  #commit(conditions: readonly StoreCondition[], ops: readonly StoreOp[]): TransactionPlan {
    this.#database.exec('BEGIN IMMEDIATE');
    try {
      // A key that is written is a condition, too, as a rule: it is read once.
      const known = new Map<string, StoredEntry | undefined>();
      const snapshot = {
        revision: this.#revision(),
        read: (key: string): StoredEntry | undefined => {
          if (!known.has(key)) known.set(key, this.#read(key));
          return known.get(key);
        },
      };
      const plan = planTransaction(snapshot, conditions, ops);
      for (const write of plan.writes) this.#write(write);
      if (plan.writes.length > 0) this.#statements.setRevision.run(plan.result.revision);
      this.#database.exec('COMMIT');
      return plan;
    } catch (error) {
      // SQLite has rolled back by itself where the disk is full or failing.
      if (this.#database.isTransaction) this.#database.exec('ROLLBACK');
      throw error;
    }
  }

  #write({ key, stored }: PlannedWrite): void {
    if (stored === undefined) {
      this.#statements.delete.run(key);
    } else {
      this.#statements.put.run(key, stored.text, stored.revision, stored.createRevision);
    }
  }

  #read(key: string): StoredEntry | undefined {
    return this.#statements.get.get(key) as StoredEntry | undefined;
  }

  #revision(): number {
    return Number(this.#statements.getRevision.get()?.revision);
  }

  #work<T>(work: () => T): T {
    if (this.#isClosed) throw new StoreError({ code: 'STORE_CLOSED' });
    return withStoreErrors(this.#path, work);
  }
}

interface Statements {
  readonly get: StatementSync;
  readonly listFrom: StatementSync;
  readonly listRange: StatementSync;
  readonly put: StatementSync;
  readonly delete: StatementSync;
  readonly getRevision: StatementSync;
  readonly setRevision: StatementSync;
}

/** SQLite compares and orders TEXT by its UTF-8 bytes (collation BINARY). */
function prepareStatements(database: DatabaseSync): Statements {
  return {
    get: database.prepare(`SELECT ${COLUMNS} FROM entries WHERE key = ?`),
    listFrom: database.prepare(`SELECT ${COLUMNS} FROM entries WHERE key >= ? ORDER BY key`),
    listRange: database.prepare(
      `SELECT ${COLUMNS} FROM entries WHERE key >= ? AND key < ? ORDER BY key`,
    ),
    put: database.prepare(
      `INSERT INTO entries (key, value, revision, create_revision) VALUES (?, ?, ?, ?)
       ON CONFLICT (key) DO UPDATE SET value = excluded.value, revision = excluded.revision`,
    ),
    delete: database.prepare('DELETE FROM entries WHERE key = ?'),
    getRevision: database.prepare('SELECT revision FROM state'),
    setRevision: database.prepare('UPDATE state SET revision = ?'),
  };
}

interface Waiter {
  readonly resolve: () => void;
  readonly reject: (reason: unknown) => void;
}

/**
 * Makes durable what was written to a file, without blocking (fdatasync(2) on a thread of libuv): one sync
 * serves all that was written before it starts. Once a sync has failed, all later ones do: the kernel may
 * have dropped what it could not write, and says so only once.
 */
export class GroupSync {
  readonly #path: string;
  #descriptor: number | undefined;
  /** BOUNDED by the callers that wait for {@link GroupSync.sync}. */
  #waiting: Waiter[] = [];
  #loop: Promise<void> | undefined;
  #failure: { readonly reason: unknown } | undefined;

  /** @param path - Of a file that exists by the first sync, and is not replaced by another. */
  constructor(path: string) {
    this.#path = path;
  }

  /** Whether all that anybody wanted to be durable is. */
  get isSettled(): boolean {
    return this.#loop === undefined && this.#failure === undefined;
  }

  /**
   * Resolves when all that was written before the call is durable; calls resolve in their order.
   *
   * @throws {Error} of the system, if this sync or an earlier one failed
   */
  sync(): Promise<void> {
    if (this.#failure !== undefined) return Promise.reject(this.#failure.reason);
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    this.#waiting.push({ resolve, reject });
    this.#loop ??= this.#run();
    return promise;
  }

  /** Waits for syncs under way and closes the file. No sync may follow. */
  async close(): Promise<void> {
    await this.#loop;
    if (this.#descriptor !== undefined) await promisify(close)(this.#descriptor);
    this.#descriptor = undefined;
  }

  /** Never rejects: failures go to those who wait. */
  async #run(): Promise<void> {
    while (this.#waiting.length > 0) {
      const group = this.#waiting;
      this.#waiting = [];
      try {
        if (this.#failure !== undefined) throw this.#failure.reason;
        this.#descriptor ??= await promisify(open)(this.#path, 'r');
        await promisify(fdatasync)(this.#descriptor);
        for (const { resolve } of group) resolve();
      } catch (error) {
        this.#failure = { reason: error };
        for (const { reject } of group) reject(error);
      }
    }
    this.#loop = undefined;
  }
}
