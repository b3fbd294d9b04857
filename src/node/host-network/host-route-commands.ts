// weft's routing tables, and the `ip` commands that bring the kernel to a desired state.

import { GATEWAY_MAC, type Ipv4, parseCidr } from '../../core/net/address.ts';
import { linkLocalOf } from '../../core/net/address-words.ts';
import { formatIpCidr, hostBitsOf, type IpCidr } from '../../core/net/cidr.ts';
import { formatIp, type Ip, isIpv6 } from '../../core/net/ip.ts';
import { OVERLAY_MARK, UPLINK_MASK, UPLINK_SHIFT } from '../../io/routing/route-marks.ts';
import type { RouteState, RoutingRule, RoutingState } from '../../io/routing/routing-state.ts';
import { TASK_PORT_SUBNET } from '../forwarding/task-port-address.ts';
import { ingressInMainTable, OLD_REACH_PRIORITY } from './release-da68d879-routes.ts';
import type { Uplink } from './uplinks.ts';

/** Routing table for replies from a network's gateway address to tasks. Has every network. */
export const REPLY_TABLE = 4789;
/**
 * Routing table for overlay networks that the host's own programs may reach. Its rules match only
 * locally generated packets. Forwarded packets therefore find no route into these networks.
 */
export const REACH_TABLE = 4790;
/** Routing table for connections to published ports, which {@link OVERLAY_MARK} selects. */
export const PUBLISHED_TABLE = 4791;
/** First of the tables that hold the default route of one uplink each. */
export const UPLINK_TABLES = 478_900;
/** Priority of weft's routing rules, unless an earlier rule leads to a default route. */
export const RULE_PRIORITY = 4789;
/** Metric of weft's routes, by which weft recognizes them. */
export const ROUTE_METRIC = 4789;

/**
 * Next hops into the overlay: unassigned addresses with the gateway's MAC, so that one neighbor
 * entry serves all tasks. IPv4 uses the unused first address of {@link TASK_PORT_SUBNET}.
 */
export const NEXT_HOP: Ip = parseCidr(TASK_PORT_SUBNET).address;
export const NEXT_HOP6: Ip = linkLocalOf(GATEWAY_MAC).toIp();

export interface InterfaceSettings {
  readonly device: string;
  /** Address on the ingress network, and source of the host's packets into the overlay. */
  readonly address: Ipv4;
  readonly subnet: IpCidr;
  /** Address and subnet on the ingress network. Absent on a host without IPv6. */
  readonly ipv6?: { readonly address: Ip; readonly subnet: IpCidr };
  /** MTU of the host interface. `encryptedMtuBytes` is the MTU on encrypted networks. */
  readonly mtuBytes: number;
  readonly encryptedMtuBytes: number;
}

/** Desired gateway addresses, routes and routing rules of the host interface. */
export interface WantedRoutes {
  readonly gateways: ReadonlySet<Ip>;
  /** Routes, keyed by their text in `ip route` syntax. */
  readonly routes: ReadonlyMap<string, RouteState>;
  /** Routing rules, keyed by their address family and their text in `ip rule` syntax. */
  readonly rules: ReadonlyMap<string, RoutingRule>;
  /** Interfaces on which replies must leave if their request arrived there. */
  readonly uplinks: readonly Uplink[];
  /** Subnets that the host's programs may reach, each with an address for a route lookup. */
  readonly reached: readonly { network: string; subnet: string; sample: Ip }[];
}

/** Commands for `ip -batch`, per address family. */
export interface HostRouteCommands {
  readonly commands: readonly string[];
  readonly commands6: readonly string[];
}

/** Plans the `ip` commands that turn the observed `state` into the wanted one. */
export function planDifferences(
  wanted: WantedRoutes,
  host: InterfaceSettings,
  state: RoutingState,
): HostRouteCommands {
  return byFamily(commandsFor(wanted, host, state));
}

/** Plans the removal of weft's routing rules and uplink routes, which outlive the host interface. */
export function planRemoval({ rules, routes }: RoutingState): HostRouteCommands {
  return byFamily([
    ...rules.filter(isOwnRule).map((rule) => ruleCommand('del', rule)),
    ...routes.filter(({ table }) => isUplinkTable(table)).map((one) => routeCommand('del', one)),
  ]);
}

function byFamily(commands: readonly Command[]): HostRouteCommands {
  const { v4 = [], v6 = [] } = Object.groupBy(commands, ({ family }) => `v${family}` as const);
  return { commands: v4.map(({ line }) => line), commands6: v6.map(({ line }) => line) };
}

interface Command {
  readonly family: 4 | 6;
  readonly line: string;
}

function commandsFor(
  wanted: WantedRoutes,
  { device, ...own }: InterfaceSettings,
  state: RoutingState,
): Command[] {
  const dev = `dev ${device}`;
  const ownAddresses = [own.address, own.ipv6?.address];
  const addresses = new Set(
    state.addresses
      .filter((one) => one.device === device && !ownAddresses.includes(one.address))
      .filter((one) => hostBitsOf(one.subnet) === 0)
      .map(({ address }) => address),
  );
  const routes = new Map(
    state.routes
      .filter((one) => one.metric === ROUTE_METRIC)
      .filter((one) => one.device === device || isUplinkTable(one.table))
      .map((one) => [textOf(one), one]),
  );
  const rules = new Map(state.rules.filter(isOwnRule).map((one) => [ruleTextOf(one), one]));
  const old = ingressInMainTable(state, device, NEXT_HOP6);
  const oldAddresses = old.addresses.map(({ address, subnet }) => ({
    family: familyOf(address),
    line: `addr del ${formatIp(address)}/${subnet.prefix} ${dev}`,
  }));
  const removals: Command[] = [
    ...missing(routes, wanted.routes).map((route) => routeCommand('del', route)),
    ...[...addresses]
      .filter((ip) => !wanted.gateways.has(ip))
      .map((ip) => ({ family: familyOf(ip), line: `addr del ${formatIp(ip)} ${dev}` })),
  ];
  const additions: Command[] = [
    ...[...wanted.gateways]
      .filter((ip) => !addresses.has(ip))
      .map((ip) => ({ family: familyOf(ip), line: `addr replace ${addressText(ip)} ${dev}` })),
    ...missing(wanted.routes, routes).map((route) => routeCommand('replace', route)),
    ...missing(wanted.rules, rules).map((rule) => ruleCommand('add', rule)),
  ];
  // The new rules come first, so that no packet lacks a route.
  return [
    ...removals,
    ...additions,
    ...missing(rules, wanted.rules).map((rule) => ruleCommand('del', rule)),
    ...old.routes.map((route) => routeCommand('del', route)),
    ...oldAddresses,
  ];
}

function missing<Value>(
  all: ReadonlyMap<string, Value>,
  others: ReadonlyMap<string, Value>,
): Value[] {
  return Array.from(all)
    .filter(([key]) => !others.has(key))
    .map(([, value]) => value);
}

/**
 * Formats a gateway address as deprecated and, for IPv4, link-scoped, so that the kernel never
 * picks it as a source. Sockets that bind the address can still use it.
 */
function addressText(ip: Ip): string {
  const kind = isIpv6(ip) ? 'nodad' : 'scope link';
  return `${formatIp(ip)}/${isIpv6(ip) ? 128 : 32} ${kind} preferred_lft 0`;
}

function routeCommand(verb: 'del' | 'replace', route: RouteState): Command {
  return { family: familyOf(route.subnet.address), line: `route ${verb} ${textOf(route)}` };
}

/** Formats a route in `ip route` syntax. Equal routes yield equal text. */
export function textOf({
  subnet,
  table,
  device,
  via,
  source,
  metric,
  mtuBytes,
}: RouteState): string {
  return [
    formatIpCidr(subnet),
    ...(via === undefined ? [] : [`via ${formatIp(via)}`]),
    ...(device === undefined ? [] : [`dev ${device}`]),
    `table ${table}`,
    ...(source === undefined ? [] : [`src ${formatIp(source)}`]),
    `metric ${metric}`,
    // The gateway of a host with a /32 address is on no connected subnet.
    ...(isUplinkTable(table) && via !== undefined && !isIpv6(via) ? ['onlink'] : []),
    ...(mtuBytes === undefined ? [] : [`mtu ${mtuBytes}`]),
  ].join(' ');
}

function ruleCommand(verb: 'add' | 'del', rule: RoutingRule): Command {
  return { family: rule.family, line: `rule ${verb} ${ruleTextOf(rule).slice(2)}` };
}

/** Formats a rule as its address family, followed by the rule in `ip rule` syntax. */
export function ruleTextOf(rule: RoutingRule): string {
  const { family, from, mark, input, table, target, suppressedPrefix, priority, isKernel } = rule;
  const jump = target === undefined ? 'nop' : `goto ${target}`;
  return [
    `${family}`,
    ...(from === undefined ? [] : [`from ${formatIpCidr(from)}`]),
    ...(mark === undefined
      ? []
      : [`fwmark 0x${mark.value.toString(16)}/0x${mark.mask.toString(16)}`]),
    ...(input === undefined ? [] : [`iif ${input}`]),
    table === 0 ? jump : `lookup ${table}`,
    ...(suppressedPrefix === undefined ? [] : [`suppress_prefixlength ${suppressedPrefix}`]),
    `priority ${priority}`,
    ...(isKernel ? ['protocol kernel'] : []),
  ].join(' ');
}

export function isOwnRule({ table, mark, input, priority, isKernel }: RoutingRule): boolean {
  if (isKernel) {
    if (table === 0) return input !== undefined && Math.abs(priority - RULE_PRIORITY) === 1;
    return (
      [REPLY_TABLE, REACH_TABLE, PUBLISHED_TABLE].includes(table) || mark?.mask === UPLINK_MASK
    );
  }
  const isReply = table === REPLY_TABLE && priority === RULE_PRIORITY;
  return isReply || (table === REACH_TABLE && priority === OLD_REACH_PRIORITY);
}

export function isUplinkTable(table: number): boolean {
  return table > UPLINK_TABLES && table <= UPLINK_TABLES + (UPLINK_MASK >>> UPLINK_SHIFT);
}

export function familyOf(ip: Ip): 4 | 6 {
  return isIpv6(ip) ? 6 : 4;
}
