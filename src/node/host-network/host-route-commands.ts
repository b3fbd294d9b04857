// weft's routing tables, and the commands that bring the kernel to a desired state.

import { errorText } from '../../core/coded-error.ts';
import { GATEWAY_MAC, type Ipv4, parseCidr } from '../../core/net/address.ts';
import { linkLocalOf } from '../../core/net/address-words.ts';
import { cidrOfOne, formatIpCidr, hostBitsOf, type IpCidr } from '../../core/net/cidr.ts';
import { formatIp, type Ip, isIpv6 } from '../../core/net/ip.ts';
import type { MarkBits } from '../../core/net/mark-bits.ts';
import { deleteAddress, replaceAddress } from '../../io/routing/link-addresses.ts';
import { requireLink } from '../../io/routing/links.ts';
import {
  addRule,
  deleteRoute,
  deleteRule,
  type RoutingRule,
  replaceRoute,
} from '../../io/routing/route-changes.ts';
import type { RouteState, RoutingState } from '../../io/routing/routing-state.ts';
import { TASK_PORT_SUBNET } from '../forwarding/task-port-address.ts';
import { ingressInMainTable, OLD_REACH_PRIORITY } from './release-0.2.0-routes.ts';
import type { Uplink } from './uplinks.ts';

/** Routing table for replies from a network's gateway address to tasks. Has every network. */
export const REPLY_TABLE = 4789;
/**
 * Routing table for overlay networks that the host's own programs may reach. Its rules match only
 * locally generated packets. Forwarded packets therefore find no route into these networks.
 */
export const REACH_TABLE = 4790;
/** Routing table for connections to published ports, which {@link MarkBits.overlay} selects. */
export const PUBLISHED_TABLE = 4791;
/** First of the tables that hold the default route of one uplink each. */
export const UPLINK_TABLES = 478_900;
/** Number of those tables with the widest mask of marks. */
const UPLINK_TABLES_MAX = 127;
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
  readonly markBits: MarkBits;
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

/** Change of one link, address, neighbor, route or rule. */
export interface Command {
  /** Equivalent arguments of `ip`, for the operator. */
  readonly line: string;
  /** Sends the change through netlink. `indexOf` looks up an interface. */
  readonly send: (indexOf: (device: string) => Promise<number>) => Promise<void>;
}

export interface RefusedCommand {
  readonly line: string;
  readonly reason: string;
}

/** Sends all commands in their order, even after a refused one. */
export async function sendCommands(commands: readonly Command[]): Promise<RefusedCommand[]> {
  const indexes = new Map<string, number>(); // BOUNDED by the host interface and the uplinks.
  const indexOf = async (device: string): Promise<number> => {
    const index = indexes.get(device) ?? (await requireLink(device)).index;
    indexes.set(device, index);
    return index;
  };
  const refused: RefusedCommand[] = [];
  for (const { line, send } of commands) {
    await send(indexOf).catch((error: unknown) => refused.push({ line, reason: errorText(error) }));
  }
  return refused;
}

/** Plans the removal of weft's routing rules and uplink routes, which outlive the host interface. */
export function planRemoval({ rules, routes }: RoutingState, host: InterfaceSettings): Command[] {
  return [
    ...rules.filter((rule) => isOwnRule(rule, host)).map((rule) => ruleCommand('del', rule)),
    ...routes.filter(({ table }) => isUplinkTable(table)).map((one) => routeCommand('del', one)),
  ];
}

/** Plans the commands that turn the observed `state` into the wanted one. */
export function planDifferences(
  wanted: WantedRoutes,
  host: InterfaceSettings,
  state: RoutingState,
): Command[] {
  const { device } = host;
  const ownAddresses = [host.address, host.ipv6?.address];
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
  const rules = new Map(
    state.rules.filter((one) => isOwnRule(one, host)).map((one) => [ruleTextOf(one), one]),
  );
  const old = ingressInMainTable(state, device, NEXT_HOP6);
  const oldAddresses = old.addresses.map(({ address, subnet }) =>
    addressRemoval(device, address, subnet.prefix),
  );
  const removals = [
    ...missing(routes, wanted.routes).map((route) => routeCommand('del', route)),
    ...[...addresses]
      .filter((ip) => !wanted.gateways.has(ip))
      .map((ip) => addressRemoval(device, ip)),
  ];
  const additions = [
    ...[...wanted.gateways]
      .filter((ip) => !addresses.has(ip))
      .map((ip) => gatewayAddition(device, ip)),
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

/** Adds a gateway address, which the kernel must never pick as a source. */
function gatewayAddition(device: string, address: Ip): Command {
  const { prefix } = cidrOfOne(address);
  const kind = isIpv6(address) ? 'nodad' : 'scope link';
  return {
    line: `addr replace ${formatIp(address)}/${prefix} ${kind} preferred_lft 0 dev ${device}`,
    send: async (indexOf) =>
      replaceAddress({ index: await indexOf(device), address, prefix, isPassive: true }),
  };
}

/** @param prefix - The default is that of a single address. */
function addressRemoval(device: string, address: Ip, prefix?: number): Command {
  const known = { address, prefix: prefix ?? cidrOfOne(address).prefix };
  return {
    line: `addr del ${formatIp(address)}${prefix === undefined ? '' : `/${prefix}`} dev ${device}`,
    send: async (indexOf) => deleteAddress({ ...known, index: await indexOf(device) }),
  };
}

function routeCommand(verb: 'del' | 'replace', route: RouteState): Command {
  return {
    line: `route ${verb} ${textOf(route)}`,
    send: async (indexOf) => {
      const index = route.device === undefined ? undefined : await indexOf(route.device);
      const change = verb === 'del' ? deleteRoute : replaceRoute;
      await change({ ...route, index, isOnLink: isOnLink(route) });
    },
  };
}

/** Checks for an uplink's IPv4 gateway. That of a host with a /32 address is on no connected subnet. */
function isOnLink({ table, via }: RouteState): boolean {
  return isUplinkTable(table) && via !== undefined && !isIpv6(via);
}

/** Formats a route in `ip route` syntax. Equal routes yield equal text. */
export function textOf(route: RouteState): string {
  const { subnet, table, device, via, source, metric, mtuBytes } = route;
  return [
    formatIpCidr(subnet),
    ...(via === undefined ? [] : [`via ${formatIp(via)}`]),
    ...(device === undefined ? [] : [`dev ${device}`]),
    `table ${table}`,
    ...(source === undefined ? [] : [`src ${formatIp(source)}`]),
    `metric ${metric}`,
    ...(isOnLink(route) ? ['onlink'] : []),
    ...(mtuBytes === undefined ? [] : [`mtu ${mtuBytes}`]),
  ].join(' ');
}

function ruleCommand(verb: 'add' | 'del', rule: RoutingRule): Command {
  const change = verb === 'del' ? deleteRule : addRule;
  return { line: `rule ${verb} ${ruleTextOf(rule).slice(2)}`, send: () => change(rule) };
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

/** Recognizes weft's rules, also those of an agent that had other bits of the mark. */
export function isOwnRule(rule: RoutingRule, host: InterfaceSettings): boolean {
  const { table, mark, from, input, priority, isKernel } = rule;
  if (isKernel) {
    if (table === 0) return input !== undefined && Math.abs(priority - RULE_PRIORITY) === 1;
    if ([REPLY_TABLE, REACH_TABLE, PUBLISHED_TABLE].includes(table)) return true;
    if (mark === undefined) return false;
    if (from === undefined) return input === host.device;
    const isFromHost = [host.address, host.ipv6?.address].includes(from.address);
    return isFromHost || mark.mask === host.markBits.uplinks;
  }
  const isReply = table === REPLY_TABLE && priority === RULE_PRIORITY;
  return isReply || (table === REACH_TABLE && priority === OLD_REACH_PRIORITY);
}

export function isUplinkTable(table: number): boolean {
  return table > UPLINK_TABLES && table <= UPLINK_TABLES + UPLINK_TABLES_MAX;
}
