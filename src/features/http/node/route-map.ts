// The proxy's map, from `HOST/PREFIX/` to `vip:ADDRESS:PORT:CONNECTIONS:SCHEME:ID[:canary]`. The
// configuration in `src/features/http/manager` reads the fields by their position.

import { createHash } from 'node:crypto';
import type { EndpointIndex } from '../../../node/gossip/endpoint-index.ts';
import type { ProxyAssignment } from '../../../protocol/http-protocol.ts';
import { routesOf } from '../../../protocol/http-protocol.ts';
import { type HttpRoute, routeName } from '../../../protocol/options/http-routes.ts';
import type { ServiceAssignment } from '../../../protocol/session-protocol.ts';

/** Use of connections to a VIP: one per request, the same by group of clients, or reused ones. */
type Connections = 'single' | 'sticky' | 'reuse';

type View = Pick<EndpointIndex, 'ofService' | 'ejections'>;

/** Returns a route's key in the proxy's counters. */
export function routeId(route: HttpRoute): string {
  return createHash('sha256').update(routeName(route)).digest('hex').slice(0, 15);
}

/** Builder of the map's lines. An unchanged service costs no new text. */
export class RouteMap {
  readonly #view: View;
  readonly #known = new WeakMap<ServiceAssignment, { state: string; lines: string[] }>();

  constructor(view: View) {
    this.#view = view;
  }

  lines(services: readonly ServiceAssignment[], proxy: ProxyAssignment): string[] {
    const { thumbprint, usesAcme } = proxy;
    const routes = services.flatMap((service) => this.#linesOf(service, usesAcme));
    return thumbprint === undefined ? routes : [`=thumbprint ${thumbprint}`, ...routes];
  }

  #linesOf(service: ServiceAssignment, usesAcme: boolean): string[] {
    const { http } = service;
    if (http === undefined) return [];
    const connections = this.#connectionsOf(service);
    const state = `${connections} ${usesAcme}`;
    const known = this.#known.get(service);
    if (known?.state === state) return known.lines;
    const lines = routesOf(http).map((route) => {
      const scheme = route.certificateId === undefined ? (usesAcme ? 'none' : 'http') : 'https';
      const fields = ['vip', http.vip, route.port, connections, scheme, routeId(route)];
      if (service.balancing?.canary !== undefined) fields.push('canary');
      return `${routeName(route)}/ ${fields.join(':')}`;
    });
    this.#known.set(service, { state, lines });
    return lines;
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
