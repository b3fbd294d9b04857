// Warnings about traffic rules and port restrictions that are valid, but probably not intended.

import { formatIpCidr, ipCidrContains, parseIpCidr } from '../../../core/net/cidr.ts';
import { formatIp, isIpv6, isLoopback } from '../../../core/net/ip.ts';
import {
  deniesByDefault,
  restrictionsOf,
  rulesOf,
  unknownInterfaces,
} from '../../../manager/objects/access-limits.ts';
import { nodeNetworkOf } from '../../../manager/objects/ingress-network.ts';
import { isSuccessor } from '../../../manager/objects/service-access.ts';
import { usesHttpNetwork } from '../../../manager/spec/service-rules.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import { httpNetworkOf } from '../../../manager/state/lookup.ts';
import { SERVICES_BY_NAME } from '../../../manager/state/record-indexes.ts';
import { nameKey } from '../../../manager/state/record-keys.ts';
import type { ServiceRecord } from '../../../manager/state/records.ts';
import { traitsOf } from '../../../protocol/network-traits.ts';
import {
  ACCESS_WARNING,
  accessLabelsOf,
  hasSameAccess,
} from '../../../protocol/options/access-labels.ts';
import { HTTP_PROXY_NAME, isHttpProxy } from '../../../protocol/options/http-routes.ts';
import { formatRestriction, restrictionKey } from '../../../protocol/options/port-restrictions.ts';
import { isProtected } from '../../../protocol/options/route-options.ts';
import {
  parseRules,
  RULE_LABELS,
  type RuleList,
  type RuleSource,
} from '../../../protocol/options/traffic-rules.ts';

export function accessWarnings(
  view: StateView,
  service: ServiceRecord,
  before?: ServiceRecord,
): string[] {
  const hasSameLabels = before && hasSameAccess(service.spec.Labels, before.spec.Labels);
  const hasSamePorts = entriesOf(service) <= (before === undefined ? 0 : entriesOf(before));
  return [
    ...inactiveLabels(service),
    ...(before === undefined
      ? []
      : [...openedPorts(service, before), ...lostRules(service, before)]),
    ...(hasSameLabels ? [] : [...unknownNames(view, service), ...distantClients(view, service)]),
    ...(hasSameLabels
      ? []
      : [
          ...loopbackRules(service),
          ...oneFamilyDenial(service),
          ...unknownInterfaces(view, [service]),
        ]),
    ...(hasSameLabels && hasSamePorts
      ? []
      : [...refusedPorts(view, service), ...proxyRules(view, service)]),
  ].map((warning) => ACCESS_WARNING + warning);
}

function inactiveLabels({ spec, hasAccessLabels }: ServiceRecord): string[] {
  if (hasAccessLabels === true) return [];
  return Object.keys(accessLabelsOf(spec.Labels)).map(
    (name) =>
      `the label ${name} has no effect until you change it, because an older weft stored it`,
  );
}

/** Describes the first restricted port that now accepts all sources, or all interfaces. */
function openedPorts(service: ServiceRecord, before: ServiceRecord): string[] {
  const [was, is] = [restrictionsOf(before), restrictionsOf(service)];
  const known = new Set(before.ports.map(restrictionKey));
  for (const old of before.ports) {
    const restriction = was(old);
    if (restriction === undefined) continue;
    for (const port of service.ports.filter((one) => isSuccessor(old, one))) {
      const key = restrictionKey(port);
      if (key !== restrictionKey(old) && known.has(key)) continue;
      const { from = [], on = [] } = is(port) ?? {};
      const lost = formatRestriction({
        from: from.length === 0 ? restriction.from : [],
        on: on.length === 0 ? restriction.on : [],
      });
      if (lost !== '')
        return [`port ${key} of service ${service.spec.Name} is no longer restricted by ${lost}`];
    }
  }
  return [];
}

function lostRules(service: ServiceRecord, before: ServiceRecord): string[] {
  const [was, is] = [rulesOf(before), rulesOf(service)];
  return (['allowFrom', 'denyFrom'] as const)
    .filter((list) => was?.[list]?.trim() && !is?.[list]?.trim())
    .map(
      (list) =>
        `service ${service.spec.Name} no longer has the rules ${RULE_LABELS[list]}=${was?.[list]}`,
    );
}

/** Describes names that match nothing. Skips a stack's new services, which come one by one. */
function unknownNames(view: StateView, service: ServiceRecord): string[] {
  const { stack, ...lists } = rulesOf(service) ?? {};
  if (stack !== undefined && service.previous === undefined) return [];
  const exists = (table: 'services' | 'networks', name: string): boolean =>
    [name, ...(stack === undefined ? [] : [`${stack}_${name}`])].some(
      (one) =>
        view.get(nameKey(table, one)) !== undefined ||
        (table === 'services' && one === service.spec.Name),
    );
  const warnings = sourcesOf(service, Object.keys(lists) as RuleList[]).flatMap((source) => {
    if (!('name' in source) || exists(`${source.kind}s`, source.name)) return [];
    const { kind, name } = source;
    const hint = exists('networks', name) ? `; for the network, use network:${name}` : '';
    return [`there is no ${kind} ${name}: the rule matches nothing until there is one${hint}`];
  });
  return [...new Set(warnings)];
}

/** Describes allowed services that cannot connect, because they are on other networks. */
function distantClients(view: StateView, service: ServiceRecord): string[] {
  // The services of a stack change one by one.
  if (rulesOf(service)?.stack !== undefined) return [];
  const names = sourcesOf(service, ['allowFrom']).flatMap((source) =>
    source.kind === 'service' ? source.name : [],
  );
  const overlays = service.networkIds.filter((id) => {
    const network = view.find('networks', id);
    return network === undefined || !traitsOf(network).reserved;
  });
  return [...new Set(names)]
    .flatMap((name) => [...view.select(SERVICES_BY_NAME, name)])
    .filter(({ id }) => id !== service.id)
    .filter(({ spec }) => !isHttpProxy(spec.Labels))
    .filter(({ networkIds }) => !networkIds.some((id) => overlays.includes(id)))
    .map(
      ({ spec }) =>
        `service ${spec.Name} shares no network with service ${service.spec.Name}, so the rule does not connect them: attach both to one network`,
    );
}

/** Describes the loopback addresses in rules. Clients on loopback have the address of `weft0`. */
function loopbackRules(service: ServiceRecord): string[] {
  const addresses = sourcesOf(service, Object.keys(RULE_LABELS) as RuleList[])
    .flatMap((source) => (source.kind === 'address' ? source.subnet.address : []))
    .filter(isLoopback);
  return [...new Set(addresses)].map(
    (address) =>
      `a rule for ${formatIp(address)} matches nothing: for clients on loopback, use "hosts"`,
  );
}

/** Describes a deny list that refuses all IPv4 addresses, but no IPv6 address. */
function oneFamilyDenial(service: ServiceRecord): string[] {
  const all = sourcesOf(service, ['denyFrom']).flatMap((source) =>
    source.kind === 'address' && source.subnet.prefix === 0 ? formatIpCidr(source.subnet) : [],
  );
  return all.includes('0.0.0.0/0') && !all.includes('::/0')
    ? ['a rule for 0.0.0.0/0 refuses no IPv6 client: for both families, use "outside"']
    : [];
}

/** Counts the ways in which outside clients reach a service. */
function entriesOf({ ports, routes }: ServiceRecord): number {
  return ports.length + Number(routes !== undefined);
}

/** Describes published ports and HTTP routes whose clients no rule allows. */
function refusedPorts(view: StateView, service: ServiceRecord): string[] {
  if (entriesOf(service) === 0) return [];
  const kinds = sourcesOf(service, ['allowFrom']).map(({ kind }) => kind);
  const isOpen =
    kinds.length === 0 && !deniesByDefault(view.find('networks', service.networkIds[0] ?? ''));
  if (isOpen || kinds.includes('any') || kinds.includes('outside')) return [];
  if (service.routes !== undefined) {
    if (sourcesOf(service, ['allowFrom']).some((one) => isProxyAddress(view, one))) return [];
    const limit = kinds.includes('address')
      ? ', which admits every client, because no client address matches the proxy'
      : '';
    return [
      `no rule allows the HTTP routes of service ${service.spec.Name}: allow "outside"${limit}`,
    ];
  }
  if (kinds.includes('hosts') || kinds.includes('address')) return [];
  return [
    `no rule allows the clients of the published ports of service ${service.spec.Name}: allow "outside" or their addresses`,
  ];
}

/** Describes protection that HTTP requests bypass, because rules see the proxy as `outside`. */
function proxyRules(view: StateView, service: ServiceRecord): string[] {
  const { routes, spec } = service;
  const namesProxy = sourcesOf(service, Object.keys(RULE_LABELS) as RuleList[]).some(
    (source) => 'name' in source && source.name === HTTP_PROXY_NAME,
  );
  const deniesAddress = sourcesOf(service, ['denyFrom']).some(
    (one) => one.kind === 'address' && one.subnet.prefix > 0 && !isProxyAddress(view, one),
  );
  const leavesDenial =
    usesHttpNetwork(service) &&
    deniesByDefault(nodeNetworkOf(view)) &&
    sourcesOf(service, ['allowFrom']).length === 0;
  return [
    namesProxy &&
      `a rule for ${HTTP_PROXY_NAME} matches no HTTP request: for the proxy, use "outside"`,
    routes !== undefined &&
      deniesAddress &&
      `a rule for a client's address refuses no HTTP request to service ${spec.Name}: it sees only the proxy, give the route from=SUBNET`,
    routes?.some((route) => !isProtected(route)) === true &&
      sourcesOf(service, ['denyFrom']).some((one) => 'name' in one || one.kind === 'hosts') &&
      `a client that the deny list of service ${spec.Name} names can still use its HTTP routes, as an outside client: give them from=SUBNET or auth=SECRET`,
    namesProxyPort(service) &&
      `a rule for port 80 or 443 matches no HTTP request to service ${spec.Name}: name the port of its tasks, ${routes?.[0]?.port}`,
    leavesDenial &&
      `the ingress network denies by default, but service ${spec.Name} is on the open network ${HTTP_PROXY_NAME}: give it an allow list`,
  ].filter((warning) => warning !== false);
}

/** Checks for a rule that names a port of the proxy, on which nothing leads to the tasks. */
function namesProxyPort(service: ServiceRecord): boolean {
  const { routes, ports } = service;
  if (routes === undefined) return false;
  const used = [...routes.map(({ port }) => port), ...ports.map(({ TargetPort }) => TargetPort)];
  const { allowFrom, denyFrom } = rulesOf(service) ?? {};
  return [allowFrom, denyFrom]
    .flatMap((text) => parseRules(text ?? ''))
    .some(
      ({ source, ports: [first, last] = [0, 0] }) =>
        source.kind === 'outside' &&
        first === last &&
        [80, 443].includes(first) &&
        !used.includes(first),
    );
}

/** Checks for a subnet that can match the HTTP proxy: all of IPv4, or a part of its network. */
function isProxyAddress(view: StateView, source: RuleSource): boolean {
  if (source.kind !== 'address') return false;
  const { address, prefix } = source.subnet;
  if (prefix === 0) return !isIpv6(address);
  const network = httpNetworkOf(view);
  const pool = network && parseIpCidr(network.subnet);
  return pool !== undefined && prefix >= pool.prefix && ipCidrContains(pool, address);
}

function sourcesOf(service: ServiceRecord, lists: readonly RuleList[]): RuleSource[] {
  const rules = rulesOf(service);
  return lists.flatMap((list) => parseRules(rules?.[list] ?? '')).map(({ source }) => source);
}
