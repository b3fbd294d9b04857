import type { MiddlewareHandler } from 'hono';

/** The version of the Docker Engine API whose shapes are served. */
export const API_VERSION = '1.54';
/** The oldest version that stock clients may ask for. */
export const API_VERSION_MIN = '1.40';

/** The version in a path, as hono's router matches it: `/v1.54/nodes` (moby `daemon/server/server.go`). */
export const VERSION_SEGMENT = ':version{v[0-9.]+}';
const VERSION_PREFIX = /^\/v([0-9.]+)(?=\/)/;

/** `path` without the version that it may begin with. */
export function withoutVersion(path: string): string {
  return path.replace(VERSION_PREFIX, '');
}

/**
 * What every answer of the engine has: its headers, and a refusal of versions that are not served
 * (moby `daemon/server/middleware/version.go`). A path without a version means the newest one.
 *
 * @param serverVersion - weft's own, for the `Server` header.
 */
export function engineApi(serverVersion: string): MiddlewareHandler {
  return async (c, next) => {
    const refusal = versionRefusal(c.req.path);
    if (refusal === undefined) await next();
    else c.res = c.json({ message: refusal }, 400);
    c.header('Api-Version', API_VERSION);
    c.header('Docker-Experimental', 'false');
    c.header('Ostype', 'linux');
    c.header('Server', `weft/${serverVersion} (linux)`);
  };
}

/** Why the version in `path` is not served, in the engine's words; undefined if it is. */
function versionRefusal(path: string): string | undefined {
  const asked = VERSION_PREFIX.exec(path)?.[1];
  if (asked === undefined) return undefined;
  if (compareVersions(asked, API_VERSION_MIN) < 0) {
    return (
      `client version ${asked} is too old. Minimum supported API version is ${API_VERSION_MIN}, ` +
      'please upgrade your client to a newer version'
    );
  }
  if (compareVersions(asked, API_VERSION) <= 0) return undefined;
  return `client version ${asked} is too new. Maximum supported API version is ${API_VERSION}`;
}

/** Number by number; one that is absent or empty is 0, as in moby's `api/types/versions`. */
function compareVersions(a: string, b: string): number {
  const [left, right] = [a.split('.'), b.split('.')];
  for (let at = 0; at < Math.max(left.length, right.length); at += 1) {
    const difference = Number(left[at] ?? 0) - Number(right[at] ?? 0);
    if (difference !== 0) return difference;
  }
  return 0;
}
