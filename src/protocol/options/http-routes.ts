// HTTP routes of services, and the labels of the proxy that serves them.

import type { Labels } from '../docker/docker-api.ts';
import { namesCovering } from '../pki/site-certificate.ts';
import { checked, named, type OptionRow, oneOf, type Syntax } from './option.ts';
import {
  formatRouteOptions,
  isOptionItem,
  isProtected,
  parseRouteOptions,
  ROUTE_OPTION_NAMES,
  type RouteOptions,
} from './route-options.ts';

/** Name of the proxy's service, and of the network on which it reaches the routed services. */
export const HTTP_PROXY_NAME = 'weft-http';
export const HTTP_PROXY_IMAGE = 'haproxy:3.0';
export const DEFAULT_ACME_DIRECTORY = 'https://acme-v02.api.letsencrypt.org/directory';
/** Start of the manager's warnings about routes. */
export const HTTP_WARNING = 'http: ';

/** Host of the default route, which gets the requests that no other route matches. */
export const ANY_HOST = '*';

/** Path of the challenges of HTTP-01 (RFC 8555 section 8.3). */
export const CHALLENGE_PREFIX = '/.well-known/acme-challenge';

const ROUTES_MAX = 1_000;
const HOST_CHARS_MAX = 253;
const PREFIX_CHARS_MAX = 255;
const PORT_MAX = 65_535;
/** Pattern of a route or option in a list. A quote without its partner is an item too. */
const ITEM = /(?:[^\s,"]|"(?:[^"\\]|\\.)*"|")+/g;
/** Pattern of a prefix that has swallowed an option behind the wrong separator. */
const SWALLOWED_OPTION = new RegExp(`:\\d+\\W(?:${ROUTE_OPTION_NAMES.join('|')})=`);
const ROUTE = /^([^/:]+)(\/.*)?:(\d{1,5})$/;
const LABEL = '[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?';
/** Pattern of a host name. The last label has a letter, so no IP address matches. */
const HOST = new RegExp(`^(?:\\*\\.)?(?:${LABEL}\\.)*(?!\\d+$)${LABEL}$`);
/** Pattern of a path (RFC 3986 section 3.3), without the characters that suggest a pattern. */
const PREFIX = /^(?:\/(?!\.\.?(?:\/|$))(?:[\w.~!$&'()+;=:@-]|%[0-9A-Fa-f]{2})+)*$/;
const GATE = { feature: 'http-routes', checkedBy: 'record' } as const;

export interface HttpRoute extends RouteOptions {
  /** Host name in lower case, or {@link ANY_HOST}. `*.` stands for exactly one label. */
  readonly host: string;
  /** Whole segments at the start of the path, without a final slash. Empty for all paths. */
  readonly prefix: string;
  /** Port on which the tasks listen. */
  readonly port: number;
}

export const HTTP_OPTION = {
  ...named('http'),
  flag: '--http <host[/prefix]:port[,option]>',
  expected: `up to ${ROUTES_MAX} routes such as shop.example.com:3000 or *.example.com/api:80,compress`,
  help: 'Route the HTTP requests for this host name to this port of the tasks, as in shop.example.com:3000',
  gate: GATE,
} as const satisfies OptionRow;

export const CERTIFICATE_OPTION = {
  label: 'weft.certificate',
  ...checked(oneOf('true', 'false')),
  default: 'false',
  help: 'The secret has a certificate chain and its key in PEM, for the routed hosts that it names',
  gate: GATE,
} as const satisfies OptionRow;

/** Labels of the proxy's service, which `weft http enable` sets. */
export const PROXY_OPTIONS = {
  proxy: {
    label: 'weft.http-proxy',
    ...oneOf('acme', 'no-acme'),
    help: 'Marks the HTTP proxy, and says whether weft orders its certificates',
    gate: GATE,
  },
  email: {
    label: 'weft.acme-email',
    expected: 'an address such as ops@example.com',
    parse: (text) => (/^[^\s@,<>?]+@[^\s@,<>?]+\.[^\s@,<>?]+$/.test(text) ? text : undefined),
    help: "Contact of the HTTP proxy's ACME account",
    gate: GATE,
  },
  directory: {
    label: 'weft.acme-directory',
    expected: 'an https URL',
    parse: (text) => (URL.parse(text)?.protocol === 'https:' ? text : undefined),
    help: "ACME directory of the HTTP proxy's CA; without it, that of Let's Encrypt",
    gate: GATE,
  },
  ca: {
    label: 'weft.acme-ca',
    expected: 'certificates in PEM, and no key',
    parse: (text) =>
      text.includes('-----BEGIN CERTIFICATE-----') && !text.includes('PRIVATE KEY')
        ? text
        : undefined,
    help: "Root certificates for the connection to that directory; without them, Node's",
    gate: GATE,
  },
} as const satisfies Record<string, OptionRow & Syntax<string>>;

export function isHttpProxy(labels: Labels = {}): boolean {
  return labels[PROXY_OPTIONS.proxy.label] !== undefined;
}

/** Returns `HOST[/PREFIX]`, which only one service may have. */
export function routeName({ host, prefix }: Pick<HttpRoute, 'host' | 'prefix'>): string {
  return host + prefix;
}

/** Checks whether a route needs the feature `http-options`. */
export function hasOptions(route: HttpRoute): boolean {
  return route.host === ANY_HOST || formatRouteOptions(route).length > 0;
}

/** Checks whether a route is meant for HTTPS, so that its host needs a certificate. */
export function wantsCertificate(route: HttpRoute): boolean {
  return route.host !== ANY_HOST && !route.plain && !isChallengeRoute(route);
}

/** Checks whether a route's tasks order certificates themselves. */
export function isChallengeRoute({ prefix }: HttpRoute): boolean {
  return prefix === CHALLENGE_PREFIX;
}

/** Checks whether the first route's host matches every name that the second's does. */
export function coversHost({ host }: HttpRoute, other: Pick<HttpRoute, 'host'>): boolean {
  return host === ANY_HOST || namesCovering(other.host).includes(host);
}

/** Checks whether a path starts with the whole segments of a prefix. */
export function coversPath(prefix: string, path: string): boolean {
  return `${path}/`.startsWith(`${prefix}/`);
}

export function formatRoutes(routes: readonly HttpRoute[]): string {
  return routes
    .flatMap((route) => [`${routeName(route)}:${route.port}`, ...formatRouteOptions(route)])
    .join(',');
}

/** Parses a list of routes and drops repeated entries. Throws a RangeError if it is invalid. */
export function parseRoutes(text = ''): HttpRoute[] {
  const entries: { text: string; options: string[] }[] = [];
  for (const item of text.match(ITEM) ?? []) {
    const last = entries.at(-1);
    if (last !== undefined && isOptionItem(item)) last.options.push(item);
    else entries.push({ text: item, options: [] });
  }
  if (entries.length > ROUTES_MAX) {
    throw new RangeError(`Cannot use ${entries.length} routes: expected ${ROUTES_MAX} at most`);
  }
  const routes = new Map<string, HttpRoute>();
  for (const entry of entries) {
    const route = { ...parseRoute(entry.text), ...parseRouteOptions(entry.options) };
    const name = routeName(route);
    const { port, ...options } = routes.get(name) ?? route;
    if (port !== route.port) {
      throw new RangeError(`Cannot route ${name} to ${port} and ${route.port}: expected one port`);
    }
    if (`${formatRouteOptions(options)}` !== `${formatRouteOptions(route)}`) {
      throw new RangeError(`Cannot use the route ${name} twice: expected one set of options`);
    }
    if (route.strip && route.prefix === '') {
      throw new RangeError(`Cannot use strip for ${name}: expected a route with a prefix`);
    }
    routes.set(name, route);
  }
  return [...routes.values()];
}

/** Reads the routes in a service's labels. Skips an invalid value, which older versions stored. */
export function readRoutes(labels: Labels = {}): HttpRoute[] {
  try {
    return parseRoutes(labels[HTTP_OPTION.label]);
  } catch {
    return [];
  }
}

/** Checks whether a text is a list of routes, of which one is protected. */
export function hasProtectedRoute(text: string): boolean {
  return (
    /\b(?:auth|from)=/.test(text) && readRoutes({ [HTTP_OPTION.label]: text }).some(isProtected)
  );
}

/** Returns the label of the routes with other names for their secrets, or nothing if none changes. */
export function renamedSecrets(
  labels: Labels | undefined,
  names: ReadonlyMap<string, string>,
): Labels {
  const routes = readRoutes(labels);
  if (!routes.some(({ auth = '' }) => names.has(auth))) return {};
  const renamed = routes.map((route) => {
    const auth = names.get(route.auth ?? '');
    return auth === undefined ? route : { ...route, auth };
  });
  return { [HTTP_OPTION.label]: formatRoutes(renamed) };
}

function parseRoute(text: string): HttpRoute {
  const refusal = (expected: string): RangeError =>
    new RangeError(`Cannot use the route ${JSON.stringify(text)}: expected ${expected}`);
  const [, given, path = '', digits] = ROUTE.exec(text) ?? [];
  if (isOptionItem(text) || SWALLOWED_OPTION.test(text)) {
    throw refusal('a comma between a route and its option, as in shop.example.com:80,compress');
  }
  if (given === undefined) {
    throw refusal('HOST[/PREFIX]:PORT, such as shop.example.com:3000 or shop.example.com/api:80');
  }
  const host = asciiName(given).replace(/\.$/, '');
  if (host !== ANY_HOST && (!HOST.test(host) || host.length > HOST_CHARS_MAX)) {
    throw refusal('a host name such as shop.example.com or *.example.com, or *');
  }
  const prefix = path.replace(/\/$/, '');
  if (!PREFIX.test(prefix) || prefix.length > PREFIX_CHARS_MAX) {
    throw refusal(`a prefix such as /api, as in a URL, of up to ${PREFIX_CHARS_MAX} characters`);
  }
  const port = Number(digits);
  if (port < 1 || port > PORT_MAX) throw refusal(`a port from 1 to ${PORT_MAX}`);
  return { host, prefix, port };
}

/** Spells a host name as browsers send it: in lower case, and in Punycode (RFC 3492). */
function asciiName(host: string): string {
  const isForeign = /[^ -~]/.test(host) && !/[?#@\\%]/.test(host);
  return (isForeign && URL.parse(`http://${host}`)?.hostname) || host.toLowerCase();
}
