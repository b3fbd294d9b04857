import { ManagerError, malformed } from '../../protocol/http/manager-error.ts';

/**
 * Reads a boolean query parameter leniently, as Docker does. Only an empty value, `0`, `false`,
 * `no` and `none` mean false.
 */
export function isFlagSet(text: string | undefined): boolean {
  return !['', '0', 'false', 'no', 'none'].includes((text ?? '').trim().toLowerCase());
}

/** Strings that Go's `strconv.ParseBool` accepts, with their values. */
const BOOLEANS: ReadonlyMap<string, boolean> = new Map([
  ...['1', 't', 'T', 'TRUE', 'true', 'True'].map((text) => [text, true] as const),
  ...['0', 'f', 'F', 'FALSE', 'false', 'False'].map((text) => [text, false] as const),
]);

/**
 * Parses a boolean query parameter strictly. An absent parameter is false.
 *
 * @param name - Name of the parameter, for the error message.
 * @throws {ManagerError} MALFORMED if the value is not a boolean
 */
export function parseFlag(text: string | undefined, name: string): boolean {
  if (text === undefined || text === '') return false;
  const value = BOOLEANS.get(text);
  if (value !== undefined) return value;
  throw malformed(`invalid value for ${name}: ${text}, expected true or false`, name);
}

/**
 * Checks that a Docker API update request is based on the current version of the object that it
 * updates.
 *
 * @param text - Value of the `version` parameter: the `Version.Index` that the client last read.
 * @param current - Current revision of the object.
 * @param first - Oldest revision that counts as current. A restored or moved cluster store has new
 *   revisions, so `first` may exceed `current`.
 * @throws {ManagerError} MALFORMED if `text` is not a number, OUT_OF_SEQUENCE if the versions
 *   differ
 */
export function checkVersion(
  text: string | undefined,
  current: number,
  first: number = current,
): void {
  const given = /^\d{1,15}$/.test(text ?? '') ? Number(text) : undefined;
  if (given === undefined) {
    throw malformed(
      `invalid version ${JSON.stringify(text ?? '')}: expected the Version.Index of the object`,
      'version',
    );
  }
  if (given < Math.min(first, current) || given > current) {
    throw new ManagerError({ code: 'OUT_OF_SEQUENCE', given, current }, 'update out of sequence');
  }
}

/**
 * Parses a query parameter as a non-negative integer.
 *
 * @param name - Name of the parameter, for the error message.
 * @returns undefined if the parameter is absent
 * @throws {ManagerError} MALFORMED if the value is not a non-negative integer
 */
export function parseCount(text: string | undefined, name: string): number | undefined {
  if (text === undefined || text === '') return undefined;
  if (/^\d{1,15}$/.test(text)) return Number(text);
  throw malformed(`invalid ${name} ${JSON.stringify(text)}: expected a whole number`, name);
}
