import type { StateView } from '../../../manager/state/cluster-state.ts';
import type { ServiceRecord } from '../../../manager/state/records.ts';
import {
  HTTP_OPTION,
  HTTP_WARNING,
  readRoutes,
  routeName,
} from '../../../protocol/options/http-routes.ts';
import { httpProxyOf } from './proxy-lookup.ts';

export function httpWarnings(
  view: StateView,
  { spec, routes }: ServiceRecord,
  before?: ServiceRecord,
): string[] {
  if (routes === undefined && readRoutes(spec.Labels).length > 0) {
    return [
      `${HTTP_WARNING}the label ${HTTP_OPTION.label} has no effect until you change it, because an older weft stored it`,
    ];
  }
  const known = new Set(before?.routes?.map(routeName));
  const hasNew = routes?.some((route) => !known.has(routeName(route)));
  if (!hasNew || httpProxyOf(view) !== undefined) return [];
  return [
    `${HTTP_WARNING}no proxy serves the routes of service ${spec.Name}: run "weft http enable"`,
  ];
}
