/** Newest version of the Docker Engine API that weft is tested with: that of Docker 28.5. */
export const TESTED_API_VERSION = '1.51';

/** Reports whether a version of the API is `least` or newer. */
export function isApiVersion(version: string, least: string): boolean {
  return minorOf(version) >= minorOf(least);
}

function minorOf(version: string): number {
  return Number(version.slice(version.indexOf('.') + 1));
}
