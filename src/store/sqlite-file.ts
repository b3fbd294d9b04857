import {
  accessSync,
  chmodSync,
  closeSync,
  constants,
  existsSync,
  fsyncSync,
  mkdirSync,
  openSync,
  statSync,
} from 'node:fs';
import { dirname, resolve } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { StoreError } from '../core/store-error.ts';
import { diskFault } from '../io/file-error.ts';

/** SQLite application ID that marks a file as a weft store: `weft` in ASCII. */
const APPLICATION_ID = 0x77_65_66_74;
/** The first entry upgrades version 1 to 2. A new store runs {@link SCHEMA} and all of these. */
const MIGRATIONS: readonly string[] = [];
const SCHEMA_VERSION = MIGRATIONS.length + 1;

/** Only for root: the store holds the only copy of the cluster state, with its join tokens. */
const DIRECTORY_MODE = 0o700;
const FILE_MODE = 0o600;

// Version 1 of the SQLite schema. `entries` is a rowid table, because large values such as address
// pools make WITHOUT ROWID tables slow.
const SCHEMA = `
  CREATE TABLE entries (
    key TEXT NOT NULL PRIMARY KEY,
    value TEXT NOT NULL,
    revision INTEGER NOT NULL,
    create_revision INTEGER NOT NULL
  ) STRICT;
  CREATE TABLE state (
    id INTEGER NOT NULL PRIMARY KEY CHECK (id = 1),
    revision INTEGER NOT NULL
  ) STRICT;
  INSERT INTO state (id, revision) VALUES (1, 0);
  PRAGMA application_id = ${APPLICATION_ID};
  PRAGMA user_version = 1;
`;

/** Primary result codes of SQLite (sqlite3.h) that do not indicate a bug in weft. */
const SQLITE_BUSY = 5;
const SQLITE_CORRUPT = 11;
const SQLITE_NOTADB = 26;
/** Result codes PERM, NOMEM, READONLY, IOERR, FULL, CANTOPEN, PROTOCOL, NOLFS and AUTH. */
const SQLITE_UNAVAILABLE: ReadonlySet<number> = new Set([3, 7, 8, 10, 13, 14, 15, 22, 23]);

export interface StoreFileOptions {
  /** Path of the database file. Missing directories are created. */
  readonly path: string;
  /** Timeout for the blocking wait until another process unlocks the SQLite file. */
  readonly busyTimeoutMs: number;
  /** True to refuse a missing or empty SQLite file instead of creating a new cluster store. */
  readonly mustExist: boolean;
}

/**
 * Opens the database with an exclusive lock. Throws a `StoreError` for an unusable file, and does
 * not modify one that is corrupt, foreign or from a newer weft.
 */
export function openStoreFile({ path, busyTimeoutMs, mustExist }: StoreFileOptions): DatabaseSync {
  if (!mustExist) makeFile(path);
  else if (!existsSync(path)) throw new StoreError({ code: 'STORE_MISSING', path });
  return withStoreErrors(path, () => {
    const database = new DatabaseSync(path, { timeout: busyTimeoutMs });
    try {
      // Lock exclusively, because the watchers would miss the writes of another process.
      database.exec('PRAGMA locking_mode = EXCLUSIVE; PRAGMA synchronous = FULL');
      prepareSchema(path, database, mustExist);
      database.exec('PRAGMA journal_mode = WAL');
      checkIntegrity(path, database);
      if ((statSync(path).mode & 0o777) !== FILE_MODE) chmodSync(path, FILE_MODE);
      // From here on, SQLite syncs only at checkpoints (sqlite.org/wal.html). Each commit still
      // writes the WAL, and weft syncs the WAL itself (`GroupSync`).
      database.exec('PRAGMA synchronous = NORMAL');
      return database;
    } catch (error) {
      database.close();
      throw error;
    }
  });
}

/** Converts the SQLite and system errors of `work` to a `StoreError` that names `path`. */
export function withStoreErrors<T>(path: string, work: () => T): T {
  try {
    return work();
  } catch (error) {
    throw toStoreError(path, error);
  }
}

/** Creates the database file with mode 0600. SQLite would create a world-readable file. */
function makeFile(path: string): void {
  withStoreErrors(path, () => {
    const directory = dirname(resolve(path));
    const firstMade = mkdirSync(directory, { recursive: true, mode: DIRECTORY_MODE });
    closeSync(openSync(path, 'a', FILE_MODE));
    // SQLite syncs only the database's own directory, so sync its new ancestors here.
    const top = firstMade === undefined ? directory : dirname(firstMade);
    for (let made = directory; made !== top; made = dirname(made)) syncDirectory(dirname(made));
  });
}

function syncDirectory(path: string): void {
  const descriptor = openSync(path, 'r');
  try {
    fsyncSync(descriptor);
  } finally {
    closeSync(descriptor);
  }
}

/** Creates or migrates the schema under an exclusive lock. Refuses a foreign or newer one. */
function prepareSchema(path: string, database: DatabaseSync, mustExist: boolean): void {
  database.exec('BEGIN EXCLUSIVE');
  try {
    const tables = readNumber(database, 'SELECT count(*) AS value FROM sqlite_schema');
    const applicationId = readNumber(
      database,
      'SELECT application_id AS value FROM pragma_application_id',
    );
    const version = readNumber(database, 'SELECT user_version AS value FROM pragma_user_version');
    if (tables === 0 && applicationId === 0 && version === 0) {
      if (mustExist)
        throw new StoreError({ code: 'STORE_CORRUPT', path, reason: 'the file is empty' });
      database.exec(SCHEMA);
      migrateSchema(database, 1);
    } else if (applicationId !== APPLICATION_ID) {
      const reason = 'it is an SQLite database of another program';
      throw new StoreError({ code: 'STORE_FOREIGN', path, reason });
    } else if (version > SCHEMA_VERSION) {
      const expected = SCHEMA_VERSION;
      throw new StoreError({ code: 'STORE_VERSION', path, found: version, expected });
    } else {
      migrateSchema(database, version);
    }
    database.exec('COMMIT');
  } catch (error) {
    if (database.isTransaction) database.exec('ROLLBACK');
    throw error;
  }
}

/** Runs in the transaction that read `version`, so a crash leaves the old schema intact. */
function migrateSchema(database: DatabaseSync, version: number): void {
  if (version === SCHEMA_VERSION) return;
  for (const step of MIGRATIONS.slice(version - 1)) database.exec(step);
  database.exec(`PRAGMA user_version = ${SCHEMA_VERSION}`);
}

/** Checks every page, so that corruption is found at startup and not during a failover. */
function checkIntegrity(path: string, database: DatabaseSync): void {
  const row = database.prepare('PRAGMA quick_check(1)').get();
  const outcome = String(row?.quick_check);
  if (outcome !== 'ok') throw new StoreError({ code: 'STORE_CORRUPT', path, reason: outcome });
}

function readNumber(database: DatabaseSync, query: string): number {
  return Number(database.prepare(query).get()?.value);
}

/** Converts an SQLite or system error. Returns other errors, which are bugs, unchanged. */
export function toStoreError(path: string, error: unknown): unknown {
  if (!(error instanceof Error) || error instanceof StoreError) return error;
  const reason = error.message;
  const options = { cause: error };
  if ('syscall' in error) {
    return new StoreError({ code: 'STORE_UNAVAILABLE', path, reason }, options);
  }
  // JSON.stringify wrote every stored value, so a parse error means corruption.
  if (error instanceof SyntaxError) {
    return new StoreError({ code: 'STORE_CORRUPT', path, reason }, options);
  }
  // The low byte of an extended SQLite result code is the primary result code.
  const code = 'errcode' in error ? Number(error.errcode) & 0xff : 0;
  if (code === SQLITE_BUSY) return new StoreError({ code: 'STORE_BUSY', path }, options);
  if (code === SQLITE_CORRUPT) {
    return new StoreError({ code: 'STORE_CORRUPT', path, reason }, options);
  }
  if (code === SQLITE_NOTADB) {
    return new StoreError({ code: 'STORE_FOREIGN', path, reason }, options);
  }
  if (!SQLITE_UNAVAILABLE.has(code)) return error;
  const detail = {
    code: 'STORE_UNAVAILABLE',
    path,
    reason: readOnlyFault(path) ?? reason,
  } as const;
  return new StoreError(detail, options);
}

/** Explains an unwritable directory. SQLite reports a read-only filesystem as an I/O error. */
function readOnlyFault(path: string): string | undefined {
  try {
    accessSync(dirname(path), constants.W_OK);
    return undefined;
  } catch (error) {
    return diskFault(error);
  }
}
