// Rules for the HTTP routes of services, and the network between them and the proxy.

import { nodeNetworkOf } from '../../../manager/objects/ingress-network.ts';
import { createNetwork, type NetworkContext } from '../../../manager/objects/networks.ts';
import { requireFeature, requireManagerFeature } from '../../../manager/objects/node-features.ts';
import { isEncrypted } from '../../../manager/spec/network-spec.ts';
import { usesHostNetwork } from '../../../manager/spec/predefined-networks.ts';
import { usesHttpNetwork } from '../../../manager/spec/service-rules.ts';
import { clusterOf } from '../../../manager/state/cluster.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import { httpNetworkOf } from '../../../manager/state/lookup.ts';
import type { FeatureUse, ServiceChange, ServiceGrant } from '../../../manager/state/part-rules.ts';
import { nameKey } from '../../../manager/state/record-keys.ts';
import type { NetworkRecord, ServiceRecord } from '../../../manager/state/records.ts';
import type { Draft } from '../../../manager/state/state-writer.ts';
import type { TaskSpec } from '../../../protocol/docker/service-spec.ts';
import { isJob, type ServiceSpec } from '../../../protocol/docker/service-spec.ts';
import { invalidLabel, preconditionFailed } from '../../../protocol/http/manager-error.ts';
import {
  HTTP_OPTION,
  HTTP_PROXY_NAME,
  type HttpRoute,
  hasOptions,
  isHttpProxy,
  PROXY_OPTIONS,
  parseRoutes,
  routeName,
} from '../../../protocol/options/http-routes.ts';
import { ENCRYPTED_OPTION, HOST_REACH_OPTION } from '../../../protocol/options/network-options.ts';
import { CONFIG_SETTINGS, PROXY_SETTINGS } from '../../../protocol/options/proxy-settings.ts';
import { proxyConfig } from './config/proxy-config.ts';
import { checkDnsSettings } from './dns-orders.ts';
import { ROUTED_SERVICES } from './host-certificates.ts';
import { checkMisplacedOptions } from './misplaced-options.ts';
import { servesOptions } from './proxy-files.ts';
import { httpProxyOf } from './proxy-lookup.ts';
import { checkAuthSecret } from './route-passwords.ts';

/** Grants a service its routes, and puts it or the proxy on their network. */
export function admitToProxy(
  draft: Draft,
  spec: ServiceSpec,
  before: ServiceRecord | undefined,
  change: ServiceChange,
): ServiceGrant {
  if (change.isRequested) checkMisplacedOptions(draft, spec, before?.spec);
  const fields = admitRoutes(draft, change.id, spec, change.restored ?? before ?? {});
  if (fields.routes === undefined && !isHttpProxy(spec.Labels)) return {};
  const { id } = claimHttpNetwork(draft, change);
  return {
    fields,
    ...(usesHttpNetwork({ spec, ...fields }) && { taskNetworkId: id }),
    ...(fields.routes && { vipNetworkId: id }),
  };
}

export function* featuresOfRoutes(view: StateView): Iterable<FeatureUse> {
  if (httpNetworkOf(view) === undefined) return;
  yield { feature: 'http-routes', user: 'HTTP routes', joinRefusal: 'with HTTP routes' };
  if (![...view.select(ROUTED_SERVICES)].some(({ routes }) => routes?.some(hasOptions))) return;
  const user = 'options of HTTP routes';
  yield { feature: 'http-options', user, joinRefusal: `with ${user}` };
}

/**
 * Validates the routes of a new or changed service, and the labels of the proxy. A label that an
 * older version stored has brought no route, and takes effect only when it changes.
 *
 * @throws {ManagerError} INVALID, also if another service has a route
 */
function admitRoutes(
  view: StateView,
  id: string,
  spec: ServiceSpec,
  before: Partial<ServiceRecord>,
): Pick<ServiceRecord, 'routes'> {
  checkProxyLabels(view, spec, before.spec);
  const { label } = HTTP_OPTION;
  const isUnchanged = spec.Labels?.[label] === before.spec?.Labels?.[label];
  const routes = isUnchanged ? (before.routes ?? []) : parseOrRefuse(spec.Labels?.[label]);
  if (routes.length === 0) return {};
  const misfit = misfitOf(spec);
  if (misfit !== undefined) throw invalidLabel(label, misfit);
  const names = new Set(routes.map(routeName));
  for (const other of view.select(ROUTED_SERVICES)) {
    const taken = other.routes?.map(routeName).find((name) => names.has(name));
    if (taken === undefined || other.id === id) continue;
    throw invalidLabel(
      label,
      `service ${other.spec.Name} has the route ${taken}, expected another host name or prefix`,
    );
  }
  if (!isUnchanged) checkOptions(view, routes);
  return { routes };
}

/** Refuses options that a node or the proxy would ignore, and a secret without valid passwords. */
function checkOptions(view: StateView, routes: readonly HttpRoute[]): void {
  const route = routes.find(hasOptions);
  if (route === undefined) return;
  const action = `use the route ${routeName(route)} with its options`;
  requireFeature(view.all('nodes'), 'http-options', action);
  const proxy = httpProxyOf(view);
  if (proxy !== undefined && !servesOptions(proxy.spec)) {
    throw preconditionFailed(
      `Cannot ${action}: the proxy has the configuration of an older weft, expected "weft http enable" first`,
    );
  }
  for (const name of new Set(routes.flatMap(({ auth }) => auth ?? []))) checkAuthSecret(view, name);
}

function parseOrRefuse(text: string | undefined): HttpRoute[] {
  try {
    return parseRoutes(text);
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    throw invalidLabel(HTTP_OPTION.label, error.message);
  }
}

function misfitOf(spec: ServiceSpec): string | undefined {
  if (isHttpProxy(spec.Labels)) return 'this is the HTTP proxy, expected another service';
  if (isJob(spec)) return 'the service is a job, expected the mode replicated or global';
  if (usesHostNetwork(spec.TaskTemplate)) {
    return 'the network host has no load balancer, expected an overlay network';
  }
  if (spec.EndpointSpec?.Mode !== 'dnsrr') return undefined;
  return 'the endpoint mode dnsrr has no load balancer, expected the mode vip';
}

function checkProxyLabels(
  view: StateView,
  { Name, Labels = {}, TaskTemplate }: ServiceSpec,
  before?: ServiceSpec,
): void {
  if (isHttpProxy(before?.Labels) && !isHttpProxy(Labels)) {
    const reason = 'the HTTP proxy needs this label, expected "weft http disable" to remove it';
    throw invalidLabel(PROXY_OPTIONS.proxy.label, reason);
  }
  if (!isHttpProxy(Labels)) return;
  if (Name !== HTTP_PROXY_NAME) {
    const reason = `only the service ${HTTP_PROXY_NAME} has this label, expected "weft http enable"`;
    throw invalidLabel(PROXY_OPTIONS.proxy.label, reason);
  }
  for (const { label, parse, expected } of Object.values({ ...PROXY_OPTIONS, ...PROXY_SETTINGS })) {
    const text = Labels[label];
    if (text !== undefined && parse(text) === undefined)
      throw invalidLabel(label, `expected ${expected}`);
  }
  const changed = Object.values(PROXY_SETTINGS).filter(
    ({ label }) => Labels[label] !== before?.Labels?.[label],
  );
  for (const { label, flag, gate } of changed) {
    if (label in Labels) requireManagerFeature(view, gate.feature, `use ${flag.split(' ')[0]}`);
  }
  const configs = (task?: TaskSpec): string => JSON.stringify(task?.ContainerSpec.Configs);
  const stale = Object.values(CONFIG_SETTINGS).find((row) => changed.includes(row));
  if (
    stale &&
    configs(TaskTemplate) === configs(before?.TaskTemplate) &&
    proxyConfig(Labels) !== proxyConfig(before?.Labels)
  ) {
    throw invalidLabel(
      stale.label,
      'only a new configuration applies it, expected "weft http enable"',
    );
  }
  if (changed.length > 0) checkDnsSettings(view, Labels);
}

/**
 * Returns the proxy's network, and creates it for the proxy or the first route. It replaces the
 * ingress network for services without a network, and so inherits its encryption.
 *
 * @throws {ManagerError} PRECONDITION if a node is too old to isolate the network's tasks, or if a
 *   user's network has the name
 */
function claimHttpNetwork(
  draft: Draft,
  { random, nowMs }: Omit<NetworkContext, 'hostRoutes'>,
): NetworkRecord {
  const known = httpNetworkOf(draft);
  if (known !== undefined) return known;
  requireFeature(draft.all('nodes'), 'http-routes', 'use HTTP routes');
  if (draft.get(nameKey('networks', HTTP_PROXY_NAME)) !== undefined) {
    throw preconditionFailed(
      `Cannot use HTTP routes: they need the name ${HTTP_PROXY_NAME} for their network, expected no other network of that name`,
    );
  }
  const spec = {
    Name: HTTP_PROXY_NAME,
    EnableIPv6: (clusterOf(draft).addressPools6 ?? []).length > 0,
    Options: {
      // The VIPs lead into networks that hosts may not reach.
      [HOST_REACH_OPTION]: 'false',
      ...(isEncrypted(nodeNetworkOf(draft).spec) && { [ENCRYPTED_OPTION]: '' }),
    },
  };
  return createNetwork(draft, spec, { random, nowMs, hostRoutes: [] }, 'http');
}
