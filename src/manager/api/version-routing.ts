import type { MiddlewareHandler } from 'hono';

/** Newest version of the Docker Engine API that weft serves. Older ones get its fields too. */
export const API_VERSION = '1.54';
/** Minimum version of the Docker Engine API that a client may request. */
export const API_VERSION_MIN = '1.24';

/** Route pattern of a prefix such as `/v1.54` (moby `daemon/server/server.go`). */
export const VERSION_SEGMENT = ':version{v[0-9.]+}';
const VERSION_PREFIX = /^\/v([0-9.]+)(?=\/)/;

export function withoutVersion(path: string): string {
  return path.replace(VERSION_PREFIX, '');
}

export function hasVersion(path: string): boolean {
  return VERSION_PREFIX.test(path);
}

/** Checks whether `path` requests an API version before `version`. */
export function isBefore(path: string, version: string): boolean {
  return compareVersions(VERSION_PREFIX.exec(path)?.[1] ?? API_VERSION, version) < 0;
}

/**
 * Adds the Docker Engine's headers, and refuses unsupported API versions (moby
 * `daemon/server/middleware/version.go`). A path without a version selects the newest.
 */
export function engineApi(serverVersion: string): MiddlewareHandler {
  return async (c, next) => {
    const refusal = versionRefusal(c.req.path);
    if (refusal === undefined) await next();
    else c.res = c.json({ message: refusal }, 400);
    // Each `c.header` would copy the finished response through a stream.
    const { headers } = c.res;
    headers.set('Api-Version', API_VERSION);
    headers.set('Docker-Experimental', 'false');
    headers.set('Ostype', 'linux');
    headers.set('Server', `weft/${serverVersion} (linux)`);
  };
}

/** Returns the Docker Engine's message if `path` has an unsupported API version. */
function versionRefusal(path: string): string | undefined {
  const requested = VERSION_PREFIX.exec(path)?.[1];
  if (requested === undefined) return undefined;
  if (compareVersions(requested, API_VERSION_MIN) < 0) {
    return (
      `client version ${requested} is too old. Minimum supported API version is ${API_VERSION_MIN}, ` +
      'please upgrade your client to a newer version'
    );
  }
  if (compareVersions(requested, API_VERSION) <= 0) return undefined;
  return `client version ${requested} is too new. Maximum supported API version is ${API_VERSION}`;
}

/** Compares dotted versions. A missing or empty component is 0 (moby `api/types/versions`). */
export function compareVersions(a: string, b: string): number {
  const [left, right] = [a.split('.'), b.split('.')];
  for (let at = 0; at < Math.max(left.length, right.length); at += 1) {
    const difference = Number(left[at] ?? 0) - Number(right[at] ?? 0);
    if (difference !== 0) return difference;
  }
  return 0;
}
