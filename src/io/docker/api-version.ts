/** Newest Docker Engine API version that weft is tested with (Docker 28.5). */
export const TESTED_API_VERSION = '1.51';

export function isApiVersion(version: string, least: string): boolean {
  return minorOf(version) >= minorOf(least);
}

function minorOf(version: string): number {
  return Number(version.slice(version.indexOf('.') + 1));
}
