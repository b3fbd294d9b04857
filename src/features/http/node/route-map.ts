// Entries of the proxy's map. `src/protocol/http-route-map.ts` has the format.

import type { EndpointIndex } from '../../../node/gossip/endpoint-index.ts';
import {
  NAME_CHECK_TOKEN,
  type ProxyAssignment,
  type RouteAssignment,
  routesOf,
} from '../../../protocol/http-protocol.ts';
import { backendSuffix, ROUTE_FLAGS, ROUTE_KINDS } from '../../../protocol/http-route-map.ts';
import { routeName, wantsCertificate } from '../../../protocol/options/http-routes.ts';
import type { ServiceAssignment } from '../../../protocol/session-protocol.ts';
import {
  optionEntries,
  ownerEntries,
  routeFlags,
  routeId,
  serviceFlags,
  versionOf,
} from './option-entries.ts';

/** Use of connections to a VIP: one per request, the same by group of clients, or reused ones. */
type Connections = 'single' | 'sticky' | 'reuse';

type View = Pick<EndpointIndex, 'ofService' | 'ejections'>;
type ContentOf = (id: string) => Uint8Array | undefined;

/** Builder of the map's lines. An unchanged service costs no new text. */
export class RouteMap {
  readonly #view: View;
  readonly #contentOf: ContentOf;
  readonly #known = new WeakMap<ServiceAssignment, { state: string; lines: string[] }>();

  constructor(view: View, contentOf: ContentOf) {
    this.#view = view;
    this.#contentOf = contentOf;
  }

  /** @param ingress - Subnets of the ingress network. */
  lines(
    services: readonly ServiceAssignment[],
    proxy: ProxyAssignment,
    ingress: readonly string[],
  ): string[] {
    const { thumbprint, tokens = [], usesAcme } = proxy;
    const routes = services.flatMap((service) => this.#linesOf(service, usesAcme, ingress));
    if (thumbprint === undefined) return routes;
    const own = [NAME_CHECK_TOKEN, ...tokens].map((token) => `=token:${token}: 1`);
    return [`=thumbprint ${thumbprint}`, ...own, ...routes];
  }

  #linesOf(service: ServiceAssignment, usesAcme: boolean, ingress: readonly string[]): string[] {
    const { http } = service;
    if (http === undefined) return [];
    const connections = this.#connectionsOf(service);
    const secrets = http.guardedRoutes?.filter((one) => this.#secretOf(one) !== undefined).length;
    const state = `${connections} ${usesAcme} ${secrets} ${ingress}`;
    const known = this.#known.get(service);
    if (known?.state === state) return known.lines;
    const routes = routesOf(http);
    const shared = serviceFlags(routes);
    const kind = shared === '' ? ROUTE_KINDS.open : ROUTE_KINDS.guarded;
    const options = [
      ...routes.flatMap((route) => optionEntries(route, this.#secretOf(route), ingress)),
      ...(shared.includes(ROUTE_FLAGS.spelling) ? ownerEntries(routes) : []),
    ];
    const version = versionOf(http.vip, options);
    const heads = routes.map((route) => {
      const own = connections === 'reuse' && route.scheme ? 'single' : connections;
      const fields = [kind, http.vip, route.port, own, schemeOf(route, usesAcme), routeId(route)];
      const [flags, backend] = [shared + routeFlags(route), backendSuffix(route)];
      if (flags + backend !== '') fields.push(`+${flags}`, backend, `${version}=${routeId(route)}`);
      if (service.balancing?.canary !== undefined) fields.push('canary');
      return `${routeName(route)}/ ${fields.join(':')}`;
    });
    const lines = [...heads, ...options.map((entry) => version + entry)];
    this.#known.set(service, { state, lines });
    return lines;
  }

  #secretOf({ authId }: RouteAssignment): Uint8Array | undefined {
    return authId === undefined ? undefined : this.#contentOf(authId);
  }

  /** A reused connection stays with its task, so reuse is only for tasks that are all alike. */
  #connectionsOf({ id, balancing = {}, isAutoscaled }: ServiceAssignment): Connections {
    const { policy, canary, weights } = balancing;
    if (policy === 'client') return 'sticky';
    if ((policy ?? canary ?? weights ?? isAutoscaled) !== undefined) return 'single';
    for (const { by, record } of this.#view.ofService(id)) {
      if (record.state !== 'active' || record.ramp !== undefined || by.isSuspect) return 'single';
    }
    return this.#view.ejections.hasAny(id) ? 'single' : 'reuse';
  }
}

/** Returns the fate of a request without TLS: it is served, sent to HTTPS, or has `none` of both. */
function schemeOf(route: RouteAssignment, usesAcme: boolean): 'http' | 'https' | 'none' {
  if (!wantsCertificate(route)) return 'http';
  if (route.certificateId !== undefined) return 'https';
  return usesAcme ? 'none' : 'http';
}
