import { ManagerError, malformed } from '../spec/manager-error.ts';

/** Whether a query parameter says yes, as Docker reads it: anything but nothing, 0, false and no. */
export function isFlagSet(text: string | undefined): boolean {
  return !['', '0', 'false', 'no', 'none'].includes((text ?? '').trim().toLowerCase());
}

/** What Go reads as a boolean (`strconv.ParseBool`). */
const BOOLEANS: ReadonlyMap<string, boolean> = new Map([
  ...['1', 't', 'T', 'TRUE', 'true', 'True'].map((text) => [text, true] as const),
  ...['0', 'f', 'F', 'FALSE', 'false', 'False'].map((text) => [text, false] as const),
]);

/**
 * A query parameter that must be a boolean if it is there.
 *
 * @param name - Of the parameter, for the message.
 * @throws {ManagerError} MALFORMED
 */
export function parseFlag(text: string | undefined, name: string): boolean {
  if (text === undefined || text === '') return false;
  const value = BOOLEANS.get(text);
  if (value !== undefined) return value;
  throw malformed(`invalid value for ${name}: ${text}, expected true or false`, name);
}

/**
 * Checks that an update was made on what the object is now.
 *
 * @param text - The `version` parameter: the `Version.Index` that the caller has seen.
 * @param current - The object's revision.
 * @throws {ManagerError} MALFORMED if it is no version, OUT_OF_SEQUENCE if it is another one
 */
export function checkVersion(text: string | undefined, current: number): void {
  const given = /^\d{1,15}$/.test(text ?? '') ? Number(text) : undefined;
  if (given === undefined) {
    throw malformed(
      `invalid version ${JSON.stringify(text ?? '')}: expected the Version.Index of the object`,
      'version',
    );
  }
  if (given !== current) {
    throw new ManagerError({ code: 'OUT_OF_SEQUENCE', given, current }, 'update out of sequence');
  }
}

/**
 * A query parameter that is a whole number of 0 or more.
 *
 * @param name - Of the parameter, for the message.
 * @returns undefined if it is absent
 * @throws {ManagerError} MALFORMED
 */
export function parseCount(text: string | undefined, name: string): number | undefined {
  if (text === undefined || text === '') return undefined;
  if (/^\d{1,15}$/.test(text)) return Number(text);
  throw malformed(`invalid ${name} ${JSON.stringify(text)}: expected a whole number`, name);
}
