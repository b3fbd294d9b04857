import { latestVersion, type Migration, migrate } from '../../core/migration.ts';
import type { Json } from '../../core/store.ts';
import { encryptsEveryNetwork } from '../../protocol/options/encryption-mode.ts';
import { isProtected } from '../../protocol/options/route-options.ts';
import { CLUSTER_KEY, type TableName, tableOfKey } from './record-keys.ts';
import type { ServiceRecord } from './records.ts';
import { fromStored, toStored } from './release-0.1.0-records.ts';

/** Property with a record's format version. Version 1 has none. */
const VERSION_FIELD = 'formatVersion';

/**
 * Migrations that upgrade the records of each cluster store table from one format version to the
 * next. A record is migrated when read, and stored in the latest version when it changes. Older
 * managers refuse records of a newer version. Add a migration only if an older weft would misread
 * the record.
 */
export type RecordMigrations = Readonly<Partial<Record<TableName, readonly Migration[]>>>;

/**
 * Steps of a record that has version 2 only while it demands a protection that an older manager would
 * not give: the cluster's while it encrypts every network, and a service's while a route is protected.
 * Such a manager then cannot lead or restore the cluster.
 */
const PROTECTION_MARK: readonly Migration[] = [(record) => record];

const MIGRATIONS: RecordMigrations = { services: PROTECTION_MARK };

/** Reads records of any format version up to the latest, and writes the latest. */
export class RecordFormats {
  readonly #migrations: RecordMigrations;

  constructor(migrations: RecordMigrations = MIGRATIONS) {
    this.#migrations = migrations;
  }

  /** @throws {NewerFormatError} if the record has a newer format than this weft supports */
  read(key: string, value: Json): Json {
    const steps = this.#stepsOf(key);
    const { value: migrated, found } = migrate(value, VERSION_FIELD, steps);
    if (found === 1 && steps.length === 0) return fromStored(tableOfKey(key), value);
    const { [VERSION_FIELD]: _, ...record } = migrated as { readonly [name: string]: Json };
    return fromStored(tableOfKey(key), record);
  }

  /** Adds the format version, unless it is 1. */
  write(key: string, value: Json): Json {
    const steps = this.#stepsOf(key);
    const isUnmarked = steps === PROTECTION_MARK && !demandsProtection(key, value);
    const version = isUnmarked ? 1 : latestVersion(steps);
    const record = toStored(tableOfKey(key), value);
    if (version === 1) return record;
    return { ...(record as { readonly [name: string]: Json }), [VERSION_FIELD]: version };
  }

  #stepsOf(key: string): readonly Migration[] {
    if (key === CLUSTER_KEY) return PROTECTION_MARK;
    const table = tableOfKey(key);
    return (table && this.#migrations[table]) ?? [];
  }
}

function demandsProtection(key: string, value: Json): boolean {
  if (key === CLUSTER_KEY) return encryptsEveryNetwork(value as object);
  const { routes = [], previous } = value as Partial<Pick<ServiceRecord, 'routes' | 'previous'>>;
  return [...routes, ...(previous?.routes ?? [])].some(isProtected);
}
