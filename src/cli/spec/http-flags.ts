/** Flags for the HTTP routes of a service, which the service's label stores. */

import {
  formatRoutes,
  HTTP_OPTION,
  parseRoutes,
  readRoutes,
  routeName,
} from '../../protocol/options/http-routes.ts';
import { refused } from '../common/cli-error.ts';
import type { ServiceSpec } from '../common/docker-types.ts';
import { commaList, type Parsed, repeatable } from '../common/flags.ts';
import { rangeChecked } from '../common/values.ts';

export const HTTP_FLAG = repeatable(HTTP_OPTION.flag, HTTP_OPTION.help, route);

export const HTTP_CHANGE_FLAGS = [
  repeatable(HTTP_OPTION.flag, 'Replace all HTTP routes', route),
  repeatable(
    '--http-add <host[/prefix]:port[,option]>',
    'Add an HTTP route, or replace its port and options',
    route,
  ),
  commaList('--http-rm <host[/prefix]>', 'Remove an HTTP route', (text) =>
    route(/:\d+$/.test(text) ? text : `${text}:1`).replace(/:\d+$/, ''),
  ),
];
type HttpFlags = Partial<Parsed<typeof HTTP_CHANGE_FLAGS>>;

function route(text: string): string {
  return rangeChecked(() => formatRoutes(parseRoutes(text)), 'whole');
}

/** @throws {CliError} if the service lacks a route of `--http-rm` */
export function withRoutes(spec: ServiceSpec, flags: HttpFlags): ServiceSpec {
  const { http = [], httpAdd = [], httpRm = [] } = flags;
  if (http.length + httpAdd.length + httpRm.length === 0) return spec;
  const [given, added] = [parseAll(http), parseAll(httpAdd)];
  const before = http.length > 0 ? given : readRoutes(spec.Labels);
  const routes = new Map(before.map((one) => [routeName(one), one]));
  for (const name of new Set(httpRm)) {
    if (routes.delete(name)) continue;
    const known = before.length === 0 ? 'no route' : before.map(routeName).join(', ');
    throw refused(`Cannot use --http-rm ${name}: the service has ${known}`);
  }
  for (const one of added) routes.set(routeName(one), one);
  const { [HTTP_OPTION.label]: _, ...others } = spec.Labels ?? {};
  const label =
    routes.size === 0 ? {} : { [HTTP_OPTION.label]: formatRoutes([...routes.values()]) };
  return { ...spec, Labels: { ...others, ...label } };
}

function parseAll(texts: readonly string[]): ReturnType<typeof parseRoutes> {
  try {
    return parseRoutes(texts.join(','));
  } catch (cause) {
    if (!(cause instanceof RangeError)) throw cause;
    throw refused(cause.message, { cause });
  }
}
