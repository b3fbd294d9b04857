// Entries of the proxy's map for the options of routes. `src/protocol/http-route-map.ts` has the format.

import { createHash } from 'node:crypto';
import { ipBits, ipCidrContains, parseCidrOrIp, widthOf } from '../../../core/net/cidr.ts';
import {
  headerLetter,
  type MapSubject,
  NO_OWNER,
  PATH_FOLDINGS,
  REMOVAL,
  ROUTE_FLAGS,
} from '../../../protocol/http-route-map.ts';
import {
  ANY_HOST,
  coversHost,
  coversPath,
  type HttpRoute,
  isChallengeRoute,
  routeName,
} from '../../../protocol/options/http-routes.ts';
import { isProtected, ROUTE_HEADERS } from '../../../protocol/options/route-options.ts';
import { parseCredentials } from '../../../protocol/route-credentials.ts';

const BITS_PER_DIGIT = 4;

/** Returns a route's key in the proxy's counters and among the entries of options. */
export function routeId(route: HttpRoute): string {
  return sha256(routeName(route)).slice(0, 15);
}

/** Returns the flags that all routes of a service get. */
export function serviceFlags(routes: readonly HttpRoute[]): string {
  if (!routes.some(isProtected)) return '';
  return ROUTE_FLAGS.guarded + (routes.some(({ prefix }) => prefix) ? ROUTE_FLAGS.spelling : '');
}

export function routeFlags(route: HttpRoute): string {
  const options = ['from', 'auth', 'redirect', 'temporary', 'headers', 'strip'] as const;
  const flags = options.filter((name) => route[name]).map((name) => ROUTE_FLAGS[name]);
  return flags.join('') + (isChallengeRoute(route) ? ROUTE_FLAGS.challenge : '');
}

/**
 * @param secret - Data of the secret `auth`. Without valid data, no user is admitted.
 * @param ingress - Subnets of the ingress network.
 */
export function optionEntries(
  route: HttpRoute,
  secret: Uint8Array | undefined,
  ingress: readonly string[],
): string[] {
  const { from = [], redirect, strip, prefix, headers } = route;
  const id = `=${routeId(route)}`;
  const letterOf = (name: string): string => headerLetter(ROUTE_HEADERS.indexOf(name));
  const letters = Object.entries(headers ?? {}).map(
    ([name, value]) => (value === '' ? REMOVAL : '') + letterOf(name),
  );
  const values = Object.entries(headers ?? {}).filter(([, value]) => value !== '');
  return [
    ...Array.from(verdictsOf(from, ingress), ([digits, value]) => entry(id, 'from', digits, value)),
    ...credentialsIn(secret).map((one) => entry(id, 'auth', sha256(one).toUpperCase(), '1')),
    ...(redirect ? [entry(id, 'redirect', '', redirect)] : []),
    ...(strip ? [entry(id, 'prefix', '', prefix)] : []),
    ...(headers ? [entry(id, 'headers', '', letters.join(''))] : []),
    ...values.map(([name, value]) => entry(id, 'header', letterOf(name), value)),
  ];
}

/**
 * Lists the owners of a service's protected paths: each protected route, and each open route that is
 * an exception within one.
 */
export function ownerEntries(routes: readonly HttpRoute[]): string[] {
  const folded = routes.map((route) => ({ ...route, id: routeId(route), prefix: fold(route) }));
  const guards = folded.filter(isProtected);
  const exceptions = folded.filter((one) =>
    guards.some((guard) => coversHost(guard, one) && coversPath(guard.prefix, one.prefix)),
  );
  // The protected one of two routes with the same spelling wins.
  const owners = new Map([...exceptions, ...guards].map((one) => [routeName(one), one.id]));
  if (!owners.has(ANY_HOST)) owners.set(ANY_HOST, NO_OWNER);
  return Array.from(owners, ([name, id]) => entry('', 'owner', keyOf(`${name}/`), id));
}

/** Returns the start of the keys of a service's option and owner entries. */
export function versionOf(vip: string, entries: readonly string[]): string {
  return `@${sha256([vip, ...entries].join('\n')).slice(0, 16)}`;
}

/** Adds the entries of an earlier map that a request may still look up. */
export function withEarlierOptions(lines: readonly string[], earlier: readonly string[]): string[] {
  return [...new Set([...lines, ...earlier.filter((line) => line.startsWith('@'))])];
}

/** Lists the users of a secret. The manager has checked it, unless another one has taken its name. */
export function credentialsIn(secret: Uint8Array | undefined): string[] {
  try {
    return secret === undefined ? [] : parseCredentials(secret);
  } catch (error) {
    if (error instanceof RangeError) return [];
    throw error;
  }
}

function entry(id: string, subject: MapSubject, rest: string, value: string): string {
  return `${id}:${subject}:${rest} ${value}`;
}

/** Returns a route's prefix as HAProxy folds a path, with one character per byte. */
function fold({ prefix }: HttpRoute): string {
  const decoded = prefix
    .replaceAll(/%(..)/g, (_, digits) => String.fromCharCode(Number.parseInt(digits, 16)))
    .replaceAll(/[A-Z]/g, (letter) => letter.toLowerCase());
  return PATH_FOLDINGS.reduce(
    (path, [pattern, text]) => path.replaceAll(new RegExp(pattern, 'g'), text),
    `${decoded}/`,
  ).slice(0, -1);
}

/** Encodes bytes as HAProxy's converter `hex` does, because a key can have no space. */
function keyOf(bytes: string): string {
  return Buffer.from(bytes, 'latin1').toString('hex').toUpperCase();
}

/**
 * Returns `1` for the starts of admitted addresses, and `0` for exceptions among them. A host's
 * loopback clients, such as a tunnel's, have an ingress address, which a wider subnet does not mean.
 */
function verdictsOf(from: readonly string[], ingress: readonly string[]): Map<string, string> {
  const subnets = from.map(parseCidrOrIp);
  const excepted = ingress.filter((text) => {
    const own = parseCidrOrIp(text);
    const around = subnets.filter(
      (one) => one.prefix <= own.prefix && ipCidrContains(one, own.address),
    );
    return around.length > 0 && around.every(({ prefix }) => prefix > 0 && prefix < own.prefix);
  });
  const verdicts = new Map(from.flatMap(addressPrefixes).map((digits) => [digits, '1']));
  const within = from.filter((text) => {
    const { address, prefix } = parseCidrOrIp(text);
    return excepted
      .map(parseCidrOrIp)
      .some((own) => prefix > own.prefix && ipCidrContains(own, address));
  });
  for (const digits of excepted.flatMap(addressPrefixes)) verdicts.set(digits, '0');
  for (const digits of within.flatMap(addressPrefixes)) verdicts.set(digits, '1');
  return verdicts;
}

/** Lists the starts, in hex, of the addresses of a subnet. A digit stands for four bits. */
function addressPrefixes(text: string): string[] {
  const { address, prefix } = parseCidrOrIp(text);
  const width = widthOf(address);
  const digits = Math.ceil(prefix / BITS_PER_DIGIT);
  const first = ipBits(address) >> BigInt(width - digits * BITS_PER_DIGIT);
  return Array.from({ length: 2 ** (digits * BITS_PER_DIGIT - prefix) }, (_, at) => {
    const hex = (first + BigInt(at)).toString(16).toUpperCase().padStart(digits, '0');
    return `${width / BITS_PER_DIGIT}:${hex.slice(0, digits)}`;
  });
}

function sha256(text: string): string {
  return createHash('sha256').update(text).digest('hex');
}
