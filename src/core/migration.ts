/** Pure conversion of stored data to the next version of its format. Throws if it is damaged. */
export type Migration = (value: Readonly<Record<string, unknown>>) => unknown;

/** Error for stored data whose format version is newer than this release of weft supports. */
export class NewerFormatError extends Error {
  override readonly name = 'NewerFormatError';
  readonly found: number;
  readonly supported: number;

  constructor(found: number, supported: number) {
    super(`it ${newerFormat(found, supported)}`);
    this.found = found;
    this.supported = supported;
  }
}

export function newerFormat(found: number, supported: number): string {
  return `was written by a newer weft (format ${found}; this one reads up to ${supported})`;
}

export function latestVersion(migrations: readonly Migration[]): number {
  return migrations.length + 1;
}

/**
 * Migrates a value to the latest version of its format.
 *
 * @param field - Property that holds the version. A value without this property has version 1.
 * @param migrations - Step `n` (counted from 1) turns version `n` into version `n + 1`.
 * @returns the migrated value and its original version
 * @throws {NewerFormatError} if the value has a newer version
 */
export function migrate(
  value: unknown,
  field: string,
  migrations: readonly Migration[],
): { readonly value: unknown; readonly found: number } {
  const found = versionOf(value, field);
  const supported = latestVersion(migrations);
  if (found > supported) throw new NewerFormatError(found, supported);
  const migrated = migrations
    .slice(found - 1)
    .reduce((before, step) => step(before as Readonly<Record<string, unknown>>), value);
  return { value: migrated, found };
}

function versionOf(value: unknown, field: string): number {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return 1;
  const version: unknown = Reflect.get(value, field);
  return Number.isSafeInteger(version) && Number(version) > 0 ? Number(version) : 1;
}
