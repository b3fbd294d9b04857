import { close, fdatasync, open } from 'node:fs';
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { promisify } from 'node:util';
import type { Clock, Log } from '../core/capabilities.ts';
import type {
  Store,
  StoreCondition,
  StoreEntry,
  StoreEvent,
  StoreOp,
  StoreResult,
} from '../core/store.ts';
import { StoreError } from '../core/store-error.ts';
import { SYSTEM_CLOCK } from '../io/system.ts';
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

/** Timeout for the previous agent to unlock the file. It blocks the thread, only at startup. */
const BUSY_TIMEOUT_MS_DEFAULT = 5_000;
/** Wait for a sync from which the disk counts as slow. */
const SLOW_SYNC_MS = 250;
/** Pages in the WAL at which a commit makes a checkpoint: SQLite's default, and 100 MiB. */
const CHECKPOINT_PAGES = 1_000;
const CHECKPOINT_PAGES_SLOW = 25_600;

const COLUMNS = 'key, value AS text, revision, create_revision AS createRevision';

export interface SqliteStoreOptions {
  /** Created with its directories unless `mustExist`. SQLite keeps a `-wal` file beside it. */
  readonly path: string;
  readonly log: Log;
  readonly clock?: Pick<Clock, 'nowMs'>;
  readonly busyTimeoutMs?: number;
  /** True to refuse a missing or empty SQLite file instead of creating a new cluster store. */
  readonly mustExist?: boolean;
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

interface Waiter {
  readonly resolve: () => void;
  readonly reject: (reason: unknown) => void;
}

/**
 * Cluster store in one exclusively locked SQLite file, for clusters with one manager.
 *
 * Each call runs synchronously, so calls take effect in call order. Its promise resolves once the
 * result is durable. Syncs do not block, and concurrent transactions share the next sync. After a
 * failed sync, all calls reject with a {@link StoreError}. Only reopening the store shows whether
 * the last transactions survived.
 */
export class SqliteStore implements Store {
  readonly #path: string;
  readonly #database: DatabaseSync;
  readonly #watchers: Watchers;
  readonly #statements: Statements;
  readonly #sync: GroupSync;
  readonly #clock: Pick<Clock, 'nowMs'>;
  #checkpointPages = CHECKPOINT_PAGES;
  #isClosed = false;

  /**
   * Throws a {@link StoreError} if the file is missing despite `mustExist`, damaged, foreign,
   * newer, open in another process, or inaccessible.
   */
  static open(options: SqliteStoreOptions): SqliteStore {
    const { path, busyTimeoutMs = BUSY_TIMEOUT_MS_DEFAULT, mustExist = false } = options;
    const database = openStoreFile({ path, busyTimeoutMs, mustExist });
    return new SqliteStore(path, database, options);
  }

  private constructor(
    path: string,
    database: DatabaseSync,
    { log, clock = SYSTEM_CLOCK }: SqliteStoreOptions,
  ) {
    this.#clock = clock;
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
      // The cast is safe: the SQL statements select the fields of StoredEntry, and the SQLite table
      // is STRICT. Decoding row by row avoids holding all rows in memory both as JSON text and as
      // parsed values.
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

  /** Waits until all commits are on disk. `isWritten` is true if the caller has just made one. */
  async #durable(isWritten = false): Promise<void> {
    if (!isWritten && this.#sync.isSettled) return;
    const startMs = this.#clock.nowMs();
    try {
      await this.#sync.sync();
    } catch (error) {
      throw toStoreError(this.#path, error);
    }
    this.#paceCheckpoints(this.#clock.nowMs() - startMs);
  }

  /** Postpones checkpoints while the disk is slow, because their syncs block the thread. */
  #paceCheckpoints(syncMs: number): void {
    const pages = syncMs < SLOW_SYNC_MS ? CHECKPOINT_PAGES : CHECKPOINT_PAGES_SLOW;
    if (pages === this.#checkpointPages || this.#isClosed) return;
    this.#checkpointPages = pages;
    this.#database.exec(`PRAGMA wal_autocheckpoint = ${pages}`);
  }

  #commit(conditions: readonly StoreCondition[], ops: readonly StoreOp[]): TransactionPlan {
    this.#database.exec('BEGIN IMMEDIATE');
    try {
      // Cache the reads, because most keys that a transaction writes are also in its conditions.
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
      // SQLite rolls back automatically if the disk is full or failing.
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

/** SQLite orders TEXT by its UTF-8 bytes (collation BINARY). */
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

/**
 * Group commit for one file, using fdatasync(2) on a libuv thread. One sync covers all writes made
 * before it starts. After one sync fails, all later syncs fail. The kernel may have dropped the
 * dirty pages and reports that only once.
 */
export class GroupSync {
  readonly #path: string;
  #descriptor: number | undefined;
  /** Callers that wait for the next fdatasync, BOUNDED by the pending calls of {@link sync}. */
  #waiting: Waiter[] = [];
  #loop: Promise<void> | undefined;
  #failure: { readonly reason: unknown } | undefined;

  /** @param path - File that must exist by the first fdatasync, and must never be replaced. */
  constructor(path: string) {
    this.#path = path;
  }

  /** True if no fdatasync is pending and none has failed. */
  get isSettled(): boolean {
    return this.#loop === undefined && this.#failure === undefined;
  }

  /** Resolves, in call order, when all earlier writes are on disk. Throws after any failure. */
  sync(): Promise<void> {
    if (this.#failure !== undefined) return Promise.reject(this.#failure.reason);
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    this.#waiting.push({ resolve, reject });
    this.#loop ??= this.#run();
    return promise;
  }

  /** Waits for pending fdatasync calls and closes the file. Do not call `sync` afterwards. */
  async close(): Promise<void> {
    await this.#loop;
    if (this.#descriptor !== undefined) await promisify(close)(this.#descriptor);
    this.#descriptor = undefined;
  }

  /** Syncs until no caller waits. Passes failures to the callers, and never rejects. */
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
