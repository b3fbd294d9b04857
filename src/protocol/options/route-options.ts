// Options of an HTTP route. They follow the route, as in `shop.example.com:80,compress,auth=staff`.

import { toRestriction } from './port-restrictions.ts';
import { SECRET_NAME } from './proxy-setting.ts';

/** Response headers that a route may set. HAProxy's configuration must know each name. */
export const ROUTE_HEADERS: readonly string[] = [
  'access-control-allow-credentials',
  'access-control-allow-headers',
  'access-control-allow-methods',
  'access-control-allow-origin',
  'access-control-expose-headers',
  'access-control-max-age',
  'cache-control',
  'content-security-policy',
  'content-security-policy-report-only',
  'cross-origin-embedder-policy',
  'cross-origin-opener-policy',
  'cross-origin-resource-policy',
  'permissions-policy',
  'referrer-policy',
  'server',
  'strict-transport-security',
  'x-content-type-options',
  'x-frame-options',
  'x-powered-by',
  'x-robots-tag',
  'x-xss-protection',
];

export const TASK_SCHEMES = ['https', 'h2c'] as const;

const SWITCHES = ['compress', 'plain', 'strip', 'temporary'] as const;
const SINGLE_VALUES = ['auth', 'redirect', 'scheme'] as const;
const LISTS = ['from', 'header'] as const;
export const ROUTE_OPTION_NAMES: readonly string[] = [...LISTS, ...SINGLE_VALUES, ...SWITCHES];

const VALUE_CHARS_MAX = 4_096;
/** Pattern of a value that has swallowed a protective option behind the wrong separator. */
const SWALLOWED_PROTECTION = /[\s,;:|+](?:from|auth)=/;
/** Pattern of an absolute URL or a path, without credentials, query and fragment. */
const TARGET = /^(?:https?:\/\/[a-z0-9.-]+(?::\d{1,5})?|(?=\/))(?:\/[\w.~!$&'()*+;=:@%-]+)*$/i;

export interface RouteOptions {
  /** Addresses and subnets of the only clients. Never an empty list. */
  readonly from?: readonly string[];
  /** Name of the secret with the users of basic authentication. */
  readonly auth?: string;
  /** URL or path that precedes the request's path in a redirect. It has no final slash. */
  readonly redirect?: string;
  /** True if the redirect has the status 307 instead of 308. */
  readonly temporary?: true;
  /** Values of response headers, by name in lower case. An empty value removes the header. */
  readonly headers?: Readonly<Record<string, string>>;
  readonly compress?: true;
  /** True if the task or the redirect gets the path without the route's prefix. */
  readonly strip?: true;
  /** Protocol of the tasks, unless it is HTTP/1.1 without TLS. */
  readonly scheme?: (typeof TASK_SCHEMES)[number];
  /** True if port 80 serves the route instead of redirecting to HTTPS. */
  readonly plain?: true;
}

/** Checks whether a route admits only some clients. */
export function isProtected({ from, auth }: RouteOptions): boolean {
  return from !== undefined || auth !== undefined;
}

/** Checks whether an item of a list of routes is meant as an option. A route ends with a port. */
export function isOptionItem(item: string): boolean {
  return /^[^/:=]+=/.test(item) || ROUTE_OPTION_NAMES.includes(item);
}

/** @throws {RangeError} for an unknown, repeated or invalid option */
export function parseRouteOptions(items: readonly string[]): RouteOptions {
  const given = Map.groupBy(items.map(splitItem), ({ name }) => name);
  const all = (name: string): string[] => given.get(name)?.map(({ value }) => value) ?? [];
  const [auth, redirect, scheme] = SINGLE_VALUES.map((name) => {
    if (new Set(all(name)).size > 1) throw refusal(`${name} twice`, 'one value');
    return all(name)[0];
  });
  if (given.has('temporary') && redirect === undefined) throw refusal('temporary', 'redirect=URL');
  const switches = SWITCHES.filter((name) => given.has(name)).map((name) => [name, true]);
  return {
    ...(given.has('from') && { from: readClients(all('from')) }),
    ...(auth !== undefined && { auth: readSecretName(auth) }),
    ...(redirect !== undefined && { redirect: readTarget(redirect) }),
    ...(given.has('header') && { headers: readHeaders(all('header')) }),
    ...(scheme !== undefined && { scheme: readScheme(scheme) }),
    ...Object.fromEntries(switches),
  };
}

/** Returns the items that {@link parseRouteOptions} reads. */
export function formatRouteOptions(options: RouteOptions): string[] {
  const { from = [], headers = {} } = options;
  const item = (name: string, value: string): string =>
    `${name}=${/[\s,"]/.test(value) ? JSON.stringify(value) : value}`;
  return [
    ...from.map((one) => item('from', one)),
    ...SINGLE_VALUES.flatMap((name) => (options[name] ? item(name, options[name]) : [])),
    ...Object.entries(headers).map(([name, value]) => item('header', `${name}:${value}`)),
    ...SWITCHES.filter((name) => options[name]),
  ];
}

function refusal(given: string, expected: string): RangeError {
  return new RangeError(`Cannot use ${given}: expected ${expected}`);
}

function splitItem(item: string): { name: string; value: string } {
  const [, name = '', text] = /^([^=]*)(?:=(.*))?$/s.exec(item) ?? [];
  if (!ROUTE_OPTION_NAMES.includes(name)) {
    throw refusal(`the option ${JSON.stringify(name)}`, `one of ${ROUTE_OPTION_NAMES.join(', ')}`);
  }
  if (SWITCHES.some((one) => one === name)) {
    if (text === undefined) return { name, value: '' };
    throw refusal(JSON.stringify(item), `${name} without a value`);
  }
  const value = unquoted(text ?? '');
  if (SWALLOWED_PROTECTION.test(value ?? '')) {
    throw refusal(`this value of ${name}`, 'a comma before from= or auth=, outside of quotes');
  }
  if (value && value.length <= VALUE_CHARS_MAX) return { name, value };
  throw refusal(
    JSON.stringify(item.slice(0, 80)),
    `${name}=VALUE or ${name}="VALUE", of 1 to ${VALUE_CHARS_MAX} characters`,
  );
}

function unquoted(text: string): string | undefined {
  if (!text.includes('"')) return text;
  return /^"((?:[^"\\]|\\["\\])*)"$/.exec(text)?.[1]?.replaceAll(/\\(.)/g, '$1');
}

function readClients(texts: readonly string[]): readonly string[] {
  const { from } = toRestriction(texts, []);
  if (from.length > 0) return from;
  throw refusal('from=any', 'an address or a subnet, or a route without from');
}

function readSecretName(text: string): string {
  if (SECRET_NAME.parse(text) !== undefined) return text;
  // The text may be a password.
  throw refusal('this value of auth', 'the name of a secret with lines USER:PASSWORD');
}

function readTarget(text: string): string {
  const target = text.replace(/\/$/, '');
  if (TARGET.test(target)) return target;
  throw refusal(
    `redirect=${JSON.stringify(text)}`,
    'a URL such as https://example.com or a path such as /new, without a query',
  );
}

function readScheme(text: string): NonNullable<RouteOptions['scheme']> {
  const scheme = TASK_SCHEMES.find((one) => one === text);
  if (scheme !== undefined) return scheme;
  throw refusal(`scheme=${JSON.stringify(text)}`, 'https or h2c, or no scheme for HTTP/1.1');
}

function readHeaders(texts: readonly string[]): Record<string, string> {
  const headers = new Map<string, string>();
  for (const text of texts) {
    const [, given = '', value = ''] = /^([\w-]+): *([ -~]*?) *$/.exec(text) ?? [];
    const name = given.toLowerCase();
    if (name === '') throw refusal(`header=${JSON.stringify(text)}`, 'NAME:VALUE in ASCII');
    if (!ROUTE_HEADERS.includes(name)) {
      throw refusal(`the header ${given}`, `one of ${ROUTE_HEADERS.join(', ')}`);
    }
    if ((headers.get(name) ?? value) !== value) throw refusal(`${given} twice`, 'one value');
    headers.set(name, value);
  }
  return Object.fromEntries(headers);
}
