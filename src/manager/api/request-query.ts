import { DOCKER_REFUSALS } from '../../protocol/docker/docker-refusals.ts';
import { ManagerError, malformed } from '../../protocol/http/manager-error.ts';

/** Reads a flag leniently, as Docker does: false are empty, `0`, `false`, `no` and `none`. */
export function isFlagSet(text: string | undefined): boolean {
  return !['', '0', 'false', 'no', 'none'].includes((text ?? '').trim().toLowerCase());
}

/** Strings that Go's `strconv.ParseBool` accepts, with their values. */
const BOOLEANS: ReadonlyMap<string, boolean> = new Map([
  ...['1', 't', 'T', 'TRUE', 'true', 'True'].map((text) => [text, true] as const),
  ...['0', 'f', 'F', 'FALSE', 'false', 'False'].map((text) => [text, false] as const),
]);

/** Parses a flag strictly, or throws MALFORMED. An absent parameter is false. */
export function parseFlag(text: string | undefined, name: string): boolean {
  if (text === undefined || text === '') return false;
  const value = BOOLEANS.get(text);
  if (value !== undefined) return value;
  throw malformed(`invalid value for ${name}: ${text}, expected true or false`, name);
}

/**
 * Checks that the `Version.Index` that a client last read is the object's `current` revision.
 *
 * @param first - Oldest revision that counts as current. It may exceed `current`, because a
 *   restored or moved store has new revisions.
 * @throws {ManagerError} MALFORMED if `text` is not a number, OUT_OF_SEQUENCE if it is outdated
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
    throw new ManagerError(
      { code: 'OUT_OF_SEQUENCE', given, current },
      DOCKER_REFUSALS.OUT_OF_SEQUENCE,
    );
  }
}

/** Parses a non-negative integer, or throws MALFORMED. An absent parameter is undefined. */
export function parseCount(text: string | undefined, name: string): number | undefined {
  if (text === undefined || text === '') return undefined;
  if (/^\d{1,15}$/.test(text)) return Number(text);
  throw malformed(`invalid ${name} ${JSON.stringify(text)}: expected a whole number`, name);
}
