// Contract between the leader, the agents and the HTTP proxy's tasks.

import type { HttpRoute } from './options/http-routes.ts';
import { isProtected } from './options/route-options.ts';

/** Routes of a service. Read them with {@link routesOf}. */
export interface HttpAssignment {
  /** VIP on the proxy's network. Only the proxy can use it. It leads to the tasks' first network. */
  readonly vip: string;
  readonly routes: readonly RouteAssignment[];
  /**
   * Takes the place of `routes` if any route is protected. An older agent would ignore the
   * protection, and finds no route to the service instead.
   */
  readonly guardedRoutes?: readonly RouteAssignment[];
}

export function httpAssignment(vip: string, routes: readonly RouteAssignment[]): HttpAssignment {
  return routes.some(isProtected) ? { vip, routes: [], guardedRoutes: routes } : { vip, routes };
}

export function routesOf(http: Partial<HttpAssignment> | undefined): readonly RouteAssignment[] {
  return http?.guardedRoutes ?? http?.routes ?? [];
}

export interface RouteAssignment extends HttpRoute {
  /**
   * ID of the content with the host's certificate chain and key, in PEM. Only nodes with a task of
   * the proxy receive that content. Absent while the host has no certificate.
   */
  readonly certificateId?: string;
  /** ID of the content of the secret `auth`, which travels likewise. Absent if it is gone. */
  readonly authId?: string;
}

/** Settings of the HTTP proxy's service. */
export interface ProxyAssignment {
  /** True if the leader orders certificates. No host is then served by plain HTTP. */
  readonly usesAcme: boolean;
  /** Thumbprint of the ACME account's key (RFC 7638), which answers every challenge. */
  readonly thumbprint?: string;
  /** Tokens of the leader's orders, which the proxy answers also where tasks get the challenges. */
  readonly tokens?: readonly string[];
}

/** Token with which the leader checks whether a host name leads to the cluster. */
export const NAME_CHECK_TOKEN = 'weft-name-check';

/** Paths within a task of the proxy. */
export const PROXY_FILES = {
  config: '/run/configs/haproxy.cfg',
  map: '/run/configs/routes.map',
  certificates: '/run/configs/certificates.list',
  fallback: '/run/secrets/fallback.pem',
} as const;

/** Ports on which the proxy's tasks listen, without privileges. */
export const PROXY_PORTS = { http: 8080, https: 8443 } as const;

/** Name of HAProxy's command socket, in the abstract namespace of the task's network. */
export const PROXY_SOCKET = 'weft';

/** Variable with the task's own address. HAProxy ignores a range of source ports without one. */
export const PROXY_ADDRESS_VARIABLE = 'WEFT_PROXY_ADDRESS';

/** Stick table with the counters of each route, by the route's ID. */
export const ROUTE_TABLE = 'routes';
/** Key of the requests that have no route. */
export const NO_ROUTE_ID = 'none';

/**
 * Ring with an entry `VIP PORT START END` for each 5xx response of a service with a canary: the
 * source port of the connection to the VIP, and the request's times in ms since the Unix epoch.
 */
export const FAILURE_RING = 'failures';
