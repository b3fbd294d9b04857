/** Newest Docker Engine API version that weft is tested with (Docker 28.5). */
export const TESTED_API_VERSION = '1.51';

/** Checks whether a Docker Engine API version is at least the given minimum version. */
export function isApiVersion(version: string, least: string): boolean {
  return minorOf(version) >= minorOf(least);
}

function minorOf(version: string): number {
  return Number(version.slice(version.indexOf('.') + 1));
}
