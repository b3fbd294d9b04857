import type { Hono } from 'hono';
import { HTTP_OPTION, HTTP_WARNING, routeName } from '../../../core/options/http-routes.ts';
import { serveRoutes } from '../../../protocol/http/route-server.ts';
import { HTTP_ROUTES, type HttpListing } from '../../../protocol/messages/http-messages.ts';
import type { ApiContext } from '../../api/api-context.ts';
import { contextFor, readRegistryAuth, warningsOf } from '../../api/service-routes.ts';
import type { StateView } from '../../state/cluster-state.ts';
import { httpProxyOf } from '../../state/lookup.ts';
import type { ServiceRecord } from '../../state/records.ts';
import { disableProxy, enableProxy, proxySpec } from './proxy-service.ts';

export function httpRoutes(app: Hono, context: ApiContext): void {
  const { state, writer, clock } = context;
  serveRoutes(app, HTTP_ROUTES, {
    HttpEnable: async ({ body }) => {
      const before = httpProxyOf(state);
      const registryAuth = readRegistryAuth(body.RegistryAuth);
      const found = await contextFor(context, proxySpec(before?.spec, body), before);
      const proxy = await writer.write((draft) =>
        enableProxy(draft, body, { ...found, registryAuth }),
      );
      return { ID: proxy.id, Warnings: warningsOf(context, proxy, before) };
    },
    HttpDisable: () => writer.write((draft) => disableProxy(draft, clock.epochMs())),
    HttpList: () => listRoutes(state),
  });
}

function listRoutes(view: StateView): HttpListing {
  const Routes = [...view.all('services')].flatMap(({ id, spec, routes = [] }) =>
    routes.map((route) => ({
      Route: routeName(route),
      Service: { ID: id, Name: spec.Name ?? '' },
      Port: route.port,
    })),
  );
  return {
    Enabled: httpProxyOf(view) !== undefined,
    Routes: Routes.sort((a, b) => (a.Route < b.Route ? -1 : 1)),
  };
}

export function httpWarnings(
  view: StateView,
  { spec, routes }: ServiceRecord,
  before?: ServiceRecord,
): string[] {
  const isNew = spec.Labels?.[HTTP_OPTION.label] !== before?.spec.Labels?.[HTTP_OPTION.label];
  if (routes === undefined || !isNew || httpProxyOf(view) !== undefined) return [];
  return [
    `${HTTP_WARNING}no proxy serves the routes of service ${spec.Name}: run "weft http enable"`,
  ];
}
