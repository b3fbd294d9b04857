import type { Hono } from 'hono';
import { countOf } from '../../../core/phrases.ts';
import type { ApiContext } from '../../../manager/api/api-context.ts';
import { contextFor, readRegistryAuth, warningsOf } from '../../../manager/api/service-routes.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import { invalid, preconditionFailed } from '../../../protocol/http/manager-error.ts';
import { serveRoutes } from '../../../protocol/http/route-server.ts';
import { HTTP_ROUTES, type HttpListing } from '../../../protocol/messages/http-messages.ts';
import { HTTP_WARNING, type HttpRoute, routeName } from '../../../protocol/options/http-routes.ts';
import { formatRouteOptions } from '../../../protocol/options/route-options.ts';
import { acmeSettingsOf, renewNow, retryOrders } from './acme-schedule.ts';
import { type CertificateStatus, certificateStatuses } from './certificate-status.ts';
import { checkBinding, withoutOldBinding } from './external-account.ts';
import { proxyNodes, REMOVED } from './host-certificates.ts';
import { httpProxyOf } from './proxy-lookup.ts';
import { disableProxy, enableProxy, proxySpec } from './proxy-service.ts';

const QUOTED_CHARS_MAX = 100;

export function httpRoutes(app: Hono, context: ApiContext): void {
  const { state, writer, clock } = context;
  serveRoutes(app, HTTP_ROUTES, {
    HttpEnable: async ({ body: request }) => {
      const body = withoutOldBinding(state, request);
      const before = httpProxyOf(state);
      const registryAuth = readRegistryAuth(body.RegistryAuth);
      const found = await contextFor(context, proxySpec(before?.spec, body), before);
      const lost = body.Acme === false ? lostCertificates(state, clock.epochMs()) : [];
      const fallback = await context.certificates.newPlaceholder(clock.epochMs());
      const proxy = await writer.write((draft) => {
        retryOrders(draft);
        const enabled = enableProxy(draft, body, fallback, { ...found, registryAuth });
        checkBinding(draft, body);
        return enabled;
      });
      return { ID: proxy.id, Warnings: [...warningsOf(context, proxy, before), ...lost] };
    },
    HttpDisable: () => writer.write((draft) => disableProxy(draft, clock.epochMs())),
    HttpList: () => listRoutes(state, clock.epochMs()),
    HttpRenew: async ({ body: { Hosts } }) => {
      requireOrdered(state, Hosts, clock.epochMs());
      await writer.write((draft) => retryOrders(draft, ['acme-accounts']));
      // One transaction cannot hold a thousand certificates.
      await Promise.all(Hosts.map((host) => writer.write((draft) => renewNow(draft, host))));
    },
  });
}

/** @throws {ManagerError} PRECONDITION or INVALID unless the leader orders for all `hosts` */
function requireOrdered(view: StateView, hosts: readonly string[], nowMs: number): void {
  if (acmeSettingsOf(view) === undefined) {
    const reason = httpProxyOf(view) ? 'the proxy has --no-acme' : 'there is no proxy';
    throw preconditionFailed(
      `Cannot renew certificates: ${reason}, expected "weft http enable --email ADDRESS"`,
    );
  }
  const byHost = new Map(certificateStatuses(view, nowMs).map((one) => [one.host, one]));
  for (const host of hosts) {
    const status = byHost.get(host);
    if (status?.nextAttemptAtMs !== undefined) continue;
    throw invalid(
      `Cannot renew ${JSON.stringify(host.slice(0, QUOTED_CHARS_MAX))}: ${whyNotOrdered(status)}`,
      'Hosts',
    );
  }
}

function whyNotOrdered(status: CertificateStatus | undefined): string {
  if (status === undefined)
    return 'no route has this host name, expected one of the hosts in "weft http ls"';
  if (status.secret !== undefined) {
    return `it has the certificate in secret ${status.secret}, expected a new secret, or the removal of that one`;
  }
  return status.host.startsWith('*.') && status.source !== 'plain'
    ? 'HTTP-01 cannot validate a wildcard, expected "weft http enable --dns-provider"'
    : 'its routes need no certificate, expected a host name that is served by HTTPS';
}

function lostCertificates(view: StateView, nowMs: number): string[] {
  const { length } = certificateStatuses(view, nowMs).filter(
    ({ source, secret }) => source === 'acme' || secret?.endsWith(REMOVED),
  );
  if (length === 0) return [];
  return [
    `${HTTP_WARNING}plain HTTP replaces the ACME certificates of ${countOf(length, 'host name')}, which browsers may refuse: --email brings them back`,
  ];
}

function listRoutes(view: StateView, nowMs: number): HttpListing {
  const all = [...view.all('services')].flatMap(({ id, spec, routes = [] }) =>
    routes.map((route) => ({ route, Service: { ID: id, Name: spec.Name ?? '' } })),
  );
  const byHost = Map.groupBy(all, ({ route }) => route.host);
  const Routes = certificateStatuses(view, nowMs).flatMap((status) =>
    (byHost.get(status.host) ?? []).map(({ route, Service }) => ({
      Route: routeName(route),
      Service,
      Port: route.port,
      ...optionsOf(route),
      Certificate: certificateObject(status),
    })),
  );
  return {
    Enabled: httpProxyOf(view) !== undefined,
    RunningProxies: proxyNodes(view).length,
    Routes: Routes.sort((a, b) => (a.Route < b.Route ? -1 : 1)),
  };
}

function optionsOf(route: HttpRoute): { Options?: string[] } {
  const Options = formatRouteOptions(route);
  return Options.length === 0 ? {} : { Options };
}

function certificateObject(
  status: CertificateStatus,
): HttpListing['Routes'][number]['Certificate'] {
  const { source, secret, expiresAtMs, failures, error, nextAttemptAtMs, order } = status;
  return {
    Source: source,
    ...(secret && { Secret: secret }),
    ...(expiresAtMs && { ExpiresAt: new Date(expiresAtMs).toISOString() }),
    Failures: failures,
    ...(error && { Error: error }),
    ...(nextAttemptAtMs && { NextAttemptAt: new Date(nextAttemptAtMs).toISOString() }),
    ...(order && { Order: order }),
  };
}
