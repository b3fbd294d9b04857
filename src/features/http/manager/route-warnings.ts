// Warnings about routes that are valid, but probably not intended.

import { shortList } from '../../../core/phrases.ts';
import { restrictionsOf } from '../../../manager/objects/access-limits.ts';
import { hasCanary } from '../../../manager/objects/canary-updates.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import type { ServiceRecord } from '../../../manager/state/records.ts';
import {
  coversHost,
  coversPath,
  HTTP_OPTION,
  HTTP_WARNING,
  type HttpRoute,
  isChallengeRoute,
  readRoutes,
  routeName,
  wantsCertificate,
} from '../../../protocol/options/http-routes.ts';
import { PUBLISH_LABEL } from '../../../protocol/options/port-restrictions.ts';
import { CONFIG_SETTINGS } from '../../../protocol/options/proxy-settings.ts';
import { isProtected } from '../../../protocol/options/route-options.ts';
import { acmeSettingsOf } from './acme-schedule.ts';
import { hostCertificates } from './host-certificates.ts';
import { httpProxyOf } from './proxy-lookup.ts';

export function httpWarnings(
  view: StateView,
  service: ServiceRecord,
  before?: ServiceRecord,
): string[] {
  const { spec, routes = [] } = service;
  if (service.routes === undefined && readRoutes(spec.Labels).length > 0) {
    return [
      `${HTTP_WARNING}the label ${HTTP_OPTION.label} has no effect until you change it, because an older weft stored it`,
    ];
  }
  const known = new Set(before?.routes?.map(routeName));
  const added = routes.filter((route) => !known.has(routeName(route)));
  const isUnserved = added.length > 0 && httpProxyOf(view) === undefined;
  const hasChanged = before === undefined || entrancesOf(service) !== entrancesOf(before);
  return [
    ...(isUnserved
      ? [`no proxy serves the routes of service ${spec.Name}: run "weft http enable"`]
      : []),
    ...lostProtection(service, before?.routes ?? []),
    ...(before ? undoneByRollback(service, before) : []),
    ...trustsEverybody(service, before),
    ...added.flatMap(swallowedPort),
    ...(hasChanged
      ? [...openRoutes(routes), ...otherWays(service), ...readablePasswords(view, routes)]
      : []),
  ].map((warning) => HTTP_WARNING + warning);
}

function entrancesOf({ spec: { Labels = {} }, ports }: ServiceRecord): string {
  return JSON.stringify([Labels[HTTP_OPTION.label], Labels[PUBLISH_LABEL], ports]);
}

/** Describes the paths that were protected, and that an open route now serves. */
function lostProtection({ routes = [] }: ServiceRecord, before: readonly HttpRoute[]): string[] {
  return before.filter(isProtected).flatMap((old) => {
    const heirs = routes.filter(
      (one) => coversHost(one, old) && coversPath(one.prefix, old.prefix),
    );
    const [heir] = heirs.sort(
      (a, b) =>
        Number(b.host === old.host) - Number(a.host === old.host) ||
        b.prefix.length - a.prefix.length,
    );
    const lost = (['from', 'auth'] as const).filter((name) => heir && old[name] && !heir[name]);
    return lost.map((name) => `${routeName(old)} is now served without its option ${name}`);
  });
}

/** Describes a new protection that comes with new tasks, whose failure would roll it back. */
function undoneByRollback(service: ServiceRecord, before: ServiceRecord): string[] {
  const mayRollBack = service.spec.UpdateConfig?.FailureAction === 'rollback' || hasCanary(service);
  if (!mayRollBack || service.taskVersion === before.taskVersion) return [];
  if (lostProtection(before, service.routes ?? []).length === 0) return [];
  return [
    'if this update is rolled back, so is the new protection of its routes: check "weft http ls" afterwards',
  ];
}

function trustsEverybody({ spec }: ServiceRecord, before?: ServiceRecord): string[] {
  const { TrustedProxies, ProxyProtocol } = CONFIG_SETTINGS;
  return [TrustedProxies, ProxyProtocol].flatMap(({ label, flag, parse }) => {
    const text = spec.Labels?.[label] ?? '';
    const isNew = text !== before?.spec.Labels?.[label];
    if (!(isNew && parse(text)?.some((subnet) => subnet.endsWith('/0')))) return [];
    return `${flag.split(' ')[0]} covers all clients, so each can claim any address, also for from=`;
  });
}

function swallowedPort(route: HttpRoute): string[] {
  if (!/:\d+(?:;|$)/.test(route.prefix)) return [];
  return [
    `${route.prefix} is the prefix of one route: a route has one port, and a comma separates routes`,
  ];
}

/** Describes the open routes that lead to the paths of a protected one. */
function openRoutes(routes: readonly HttpRoute[]): string[] {
  const atTask = ({ strip, prefix }: HttpRoute): string => (strip ? '' : prefix);
  const open = routes.filter(isOpen);
  return routes.filter(isProtected).flatMap((guard) => {
    const ways = open.filter(
      (one) =>
        one.port === guard.port &&
        coversPath(atTask(one), atTask(guard)) &&
        (one.host !== guard.host || one.strip || guard.strip),
    );
    if (ways.length === 0) return [];
    return `the protection of ${routeName(guard)} does not cover ${shortList(ways.map(routeName))}, which can reach the same paths of the tasks`;
  });
}

/** Compares the routes with the published ports that lead to the same port of the tasks. */
function otherWays(service: ServiceRecord): string[] {
  const { routes = [], ports } = service;
  const restrictionOf = restrictionsOf(service);
  return ports
    .filter(({ Protocol }) => Protocol === 'tcp')
    .flatMap((port) => {
      const { PublishedPort, TargetPort } = port;
      const same = routes.filter((route) => route.port === TargetPort);
      const isRestricted = restrictionOf(port) !== undefined;
      const names = (
        test: (route: HttpRoute) => boolean,
        all: readonly HttpRoute[] = same,
      ): string => shortList(all.filter(test).map(routeName));
      const isMistaken = (route: HttpRoute): boolean =>
        route.port === PublishedPort && !ports.some((one) => one.TargetPort === route.port);
      const lead = routes.filter(isMistaken).length === 1 ? 'leads' : 'lead';
      return [
        isRestricted &&
          same.some(isOpen) &&
          `the restriction of port ${PublishedPort} does not cover ${names(isOpen)}: give the route from=SUBNET`,
        !isRestricted &&
          same.some(isProtected) &&
          `the protection of ${names(isProtected)} does not cover the published port ${PublishedPort}: remove or restrict that port`,
        routes.some(isMistaken) &&
          `${names(isMistaken, routes)} ${lead} to port ${PublishedPort} of the tasks, which is the published number: they may listen on ${TargetPort}`,
      ].filter((warning) => warning !== false);
    });
}

function readablePasswords(view: StateView, routes: readonly HttpRoute[]): string[] {
  const guarded = routes.filter(({ auth }) => auth !== undefined);
  const isOwnOnly = guarded.length > 0 && httpProxyOf(view) && acmeSettingsOf(view) === undefined;
  const own = isOwnOnly ? hostCertificates(view, 0).byHost : undefined;
  const exposed = guarded.filter(
    (route) => !wantsCertificate(route) || (own && !own.get(route.host)),
  );
  if (exposed.length === 0) return [];
  const accept = exposed.length === 1 ? 'accepts' : 'accept';
  return [`${shortList(exposed.map(routeName))} ${accept} passwords by plain HTTP`];
}

function isOpen(route: HttpRoute): boolean {
  return !isProtected(route) && route.redirect === undefined && !isChallengeRoute(route);
}
