// Format of the proxy's map, which the agent writes and HAProxy's configuration reads. HAProxy takes
// the entry with the longest key that starts the text that it looks up. One transaction replaces all
// entries, but another thread can do so between two lookups of one request. So the keys of a
// service's options start with `@VERSION`, their digest, and a map also has those of the one before.
//
// A route's key is `HOST/PREFIX/`. Its value is
// `KIND:ADDRESS:PORT:CONNECTIONS:SCHEME:ID[:+FLAGS:BACKEND:@VERSION=ID][:canary]`. Every other key has
// a colon before its first slash, which no host name has, except `=thumbprint`. `=token:TOKEN:` marks
// a challenge of the leader.

import type { RouteOptions } from './options/route-options.ts';

/** Kind of a route's entry. An older configuration, which protects nothing, serves only `open`. */
export const ROUTE_KINDS = { open: 'vip', guarded: 'guarded' } as const;

/** Letters for the work that a route needs. */
export const ROUTE_FLAGS = {
  from: 'F',
  auth: 'A',
  redirect: 'R',
  temporary: 'T',
  headers: 'H',
  strip: 'S',
  /** The tasks answer ACME challenges. */
  challenge: 'C',
  /** The service has a protected route. */
  guarded: 'G',
  /** The service has a protected route, and its routes differ by path. */
  spelling: 'P',
} as const;

/**
 * Subject of an entry `@VERSION=ID:SUBJECT:REST`, where ID is that of a route.
 * - `from`: REST is `LENGTH:DIGITS`, the start of an address in hex. The value 1 admits it.
 * - `auth`: REST is the SHA-256 of a valid `USER:PASSWORD` in hex.
 * - `redirect`, `prefix`: the value is the target, or the prefix to strip.
 * - `headers`: the value has the letter of each header of the route, after {@link REMOVAL} for one to remove.
 * - `header`: REST is such a letter, and the value is that of a header to set.
 * - `owner`: the key has no `=ID`, and REST is `HOST/PREFIX/` in hex, in the spelling of
 *   {@link PATH_FOLDINGS}. The value is the ID of the only route that may serve such a path, or
 *   {@link NO_OWNER}. The default route's key always exists, so a lookup without a result fails closed.
 */
export type MapSubject = 'from' | 'auth' | 'redirect' | 'prefix' | 'headers' | 'header' | 'owner';

/**
 * Replacements that give the same spelling to the paths that some server treats alike: without
 * parameters, dots and spaces around a segment, or repeated slashes. They apply to a decoded path in
 * lower case with a final slash.
 */
export const PATH_FOLDINGS = [
  ['[;?#][^/]*', ''],
  ['[. ]*/[/ ]*', '/'],
] as const;

export const REMOVAL = '!';
export const NO_OWNER = 'none';

/** Returns the letter of the header at an index of `ROUTE_HEADERS`. */
export function headerLetter(index: number): string {
  return String.fromCharCode('a'.charCodeAt(0) + index);
}

/** Returns the end of the name of the backends with a route's options. */
export function backendSuffix({ scheme, compress }: RouteOptions): string {
  return `${scheme ? `-${scheme}` : ''}${compress ? '-gzip' : ''}`;
}
