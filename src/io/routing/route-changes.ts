/**
 * Routes and routing rules through rtnetlink(7), by default in the namespace of the calling thread.
 * No function blocks the thread. Each throws a `SyscallError` if the kernel refuses.
 */
import { cidrAround, cidrOfOne, formatIpCidr, type IpCidr } from '../../core/net/cidr.ts';
import { type Ip, isIpv6 } from '../../core/net/ip.ts';
import { SyscallError } from '../linux/ffi.ts';
import {
  AF_INET,
  AF_INET6,
  FRA_FWMARK,
  FRA_FWMASK,
  FRA_GOTO,
  FRA_IIFNAME,
  FRA_PRIORITY,
  FRA_PROTOCOL,
  FRA_SRC,
  FRA_SUPPRESS_PREFIXLEN,
  FRA_TABLE,
  ROUTE_HEADER_BYTES,
  RT_SCOPE_LINK,
  RTA_DST,
  RTA_GATEWAY,
  RTA_METRICS,
  RTA_OIF,
  RTA_PREFSRC,
  RTA_PRIORITY,
  RTA_TABLE,
  RTA_VIA,
  RTAX_MTU,
  RTM_GETROUTE,
  RTN_LOCAL,
  RTPROT_KERNEL,
} from '../linux/kernel-constants.ts';
import {
  addressFamilyOf,
  askRoute,
  attribute,
  attribute32,
  attributeIp,
  attributesOf,
  attributeText,
  ignoring,
  ipIn,
  NLM_F_CREATE,
  NLM_F_EXCL,
  NLM_F_REPLACE,
  nested,
  number32,
} from './netlink.ts';

// Constants from linux/rtnetlink.h and fib_rules.h.
const RTM_NEWROUTE = 24;
const RTM_DELROUTE = 25;
const RTM_NEWRULE = 32;
const RTM_DELRULE = 33;
const RTPROT_BOOT = 3;
const RT_SCOPE_UNIVERSE = 0;
const RT_SCOPE_NOWHERE = 255;
const RTN_UNICAST = 1;
const RTN_MULTICAST = 5;
const RTNH_F_ONLINK = 4;
const RTM_F_FIB_MATCH = 0x2000;
const FR_ACT_TO_TBL = 1;
const FR_ACT_GOTO = 2;
const FR_ACT_NOP = 3;
const FRA_DST = 1;

/** Number of the main routing table (`RT_TABLE_MAIN`). */
export const MAIN_TABLE = 254;
/** Number of the table of local routes, and of IPv6 routes for groups (`RT_TABLE_LOCAL`). */
export const LOCAL_TABLE = 255;

const ROUTE_TYPES = { unicast: RTN_UNICAST, local: RTN_LOCAL, multicast: RTN_MULTICAST } as const;

export interface Route {
  readonly subnet: IpCidr;
  readonly table: number;
  /** The default is `unicast`. Only IPv6 routes may have another type. */
  readonly type?: keyof typeof ROUTE_TYPES;
  /** Index of the outgoing interface. The default is the interface of the gateway's subnet. */
  readonly index?: number | undefined;
  readonly via?: Ip;
  /** True if the gateway is a neighbor, even if it is in no subnet of the interface. */
  readonly isOnLink?: boolean;
  /** True to give a route without a gateway the global scope, instead of the link's. */
  readonly isGlobal?: boolean;
  /** Preferred source address of the route, used if the sender has not bound an address. */
  readonly source?: Ip;
  readonly metric?: number;
  readonly mtuBytes?: number;
}

/** Policy routing rule, with the selectors that weft's own rules use. */
export interface RoutingRule {
  readonly family: 4 | 6;
  readonly from?: IpCidr;
  readonly to?: IpCidr;
  readonly mark?: { readonly value: number; readonly mask: number };
  /** Incoming interface that the routing rule matches. `lo` matches locally generated packets. */
  readonly input?: string;
  /** Zero for a rule without a lookup. */
  readonly table: number;
  /** Priority of the rule at which a `goto` continues. */
  readonly target?: number;
  /** Longest prefix of the table's routes that the rule ignores. */
  readonly suppressedPrefix?: number;
  readonly priority: number;
  /** True for `protocol kernel`, which keeps systemd-networkd from removing the rule. */
  readonly isKernel?: boolean;
}

/** Routing rule without the selector that {@link setSourceRules} adds. */
export type SourceRule = Omit<RoutingRule, 'family' | 'from'>;

/** Returns the destination and next hop of the default route through a gateway. */
export function defaultVia(gateway: Ip): Pick<Route, 'subnet' | 'via'> {
  return { subnet: cidrAround(gateway, 0), via: gateway };
}

export function familyOf(ip: Ip): 4 | 6 {
  return isIpv6(ip) ? 6 : 4;
}

/** Adds a route, or replaces the table's route with the same destination and metric. */
export async function replaceRoute(route: Route, netnsPath?: string): Promise<void> {
  const { subnet, table, type = 'unicast', via, isGlobal } = route;
  const scope = via === undefined && isGlobal !== true ? RT_SCOPE_LINK : RT_SCOPE_UNIVERSE;
  const body = encodeRoute(route, { protocol: RTPROT_BOOT, scope, type: ROUTE_TYPES[type] });
  const what = `add the route to ${formatIpCidr(subnet)} in table ${table}`;
  await askRoute(
    { what, type: RTM_NEWROUTE, flags: NLM_F_CREATE | NLM_F_REPLACE, body },
    netnsPath,
  );
}

/** Deletes a route, whatever its protocol, scope and type. Fails with ESRCH if there is none. */
export async function deleteRoute(route: Route, netnsPath?: string): Promise<void> {
  const what = `delete the route to ${formatIpCidr(route.subnet)} in table ${route.table}`;
  const body = encodeRoute(route, { scope: RT_SCOPE_NOWHERE });
  await askRoute({ what, type: RTM_DELROUTE, body }, netnsPath);
}

function encodeRoute(route: Route, fields: HeaderFields): readonly Uint8Array[] {
  const { subnet, table, index, via, isOnLink, source, metric, mtuBytes } = route;
  const flags = isOnLink === true ? RTNH_F_ONLINK : 0;
  const parts = [
    routeHeader(addressFamilyOf(subnet.address), { ...fields, toPrefix: subnet.prefix, flags }),
    attributeIp(RTA_DST, subnet.address),
    attribute32(RTA_TABLE, table),
  ];
  if (index !== undefined) parts.push(attribute32(RTA_OIF, index));
  if (via !== undefined) parts.push(attributeIp(RTA_GATEWAY, via));
  if (source !== undefined) parts.push(attributeIp(RTA_PREFSRC, source));
  if (metric !== undefined) parts.push(attribute32(RTA_PRIORITY, metric));
  if (mtuBytes !== undefined) parts.push(nested(RTA_METRICS, [attribute32(RTAX_MTU, mtuBytes)]));
  return parts;
}

/** Checks whether the namespace can route a packet to an address. */
export async function hasRoute(netnsPath: string, to: Ip): Promise<boolean> {
  return (await matchRoute(to, netnsPath)) !== undefined;
}

/**
 * Finds the route that makes an address a neighbor in a namespace, with the index of its
 * interface. A default route without a gateway says nothing about the link, and does not count.
 */
export async function findOnLinkRoute(
  to: Ip,
  netnsPath?: string,
): Promise<{ readonly subnet: IpCidr; readonly device: number } | undefined> {
  const route = await matchRoute(to, netnsPath);
  const [, prefix = 0, , , , , , type] = route ?? [];
  if (route === undefined || prefix === 0 || type !== RTN_UNICAST) return undefined;
  const attributes = attributesOf(route, ROUTE_HEADER_BYTES);
  const device = number32(attributes.get(RTA_OIF));
  const isRouted = attributes.has(RTA_GATEWAY) || attributes.has(RTA_VIA);
  return isRouted || device === undefined ? undefined : { subnet: cidrAround(to, prefix), device };
}

/** Finds the link of the gateway through which a namespace reaches an address. */
export async function findGatewayLink(
  to: Ip,
  netnsPath: string,
): ReturnType<typeof findOnLinkRoute> {
  const route = await matchRoute(to, netnsPath);
  const gateway = route && ipIn(attributesOf(route, ROUTE_HEADER_BYTES).get(RTA_GATEWAY));
  return gateway === undefined ? undefined : await findOnLinkRoute(gateway, netnsPath);
}

/** Returns the index of the interface through which a program of this host reaches an address. */
export async function routedInterface(to: Ip): Promise<number | undefined> {
  const route = await matchRoute(to);
  return route && number32(attributesOf(route, ROUTE_HEADER_BYTES).get(RTA_OIF));
}

/** Like {@link routedInterface}, but also chooses among the next hops of a multipath route. */
export async function outgoingInterface(to: Ip): Promise<number | undefined> {
  const route = await matchRoute(to, undefined, 0);
  return route && number32(attributesOf(route, ROUTE_HEADER_BYTES).get(RTA_OIF));
}

/** Returns the route that the kernel chooses for an address, by default as its table has it. */
async function matchRoute(
  to: Ip,
  netnsPath?: string,
  flags = RTM_F_FIB_MATCH,
): Promise<Uint8Array | undefined> {
  const head = routeHeader(addressFamilyOf(to), { toPrefix: cidrOfOne(to).prefix, flags });
  const body = [head, attributeIp(RTA_DST, to)];
  const request = { what: 'look up a route', type: RTM_GETROUTE, body };
  // Routes of the types unreachable, prohibit and blackhole cause the last three errors.
  const isUnroutable = ignoring('ENETUNREACH', 'EHOSTUNREACH', 'EACCES', 'EINVAL');
  return (await askRoute(request, netnsPath).catch(isUnroutable))[0]?.body;
}

/** Adds a routing rule. Fails with EEXIST if the same rule exists, unless it `mayRepeat`. */
export async function addRule(
  rule: RoutingRule,
  netnsPath?: string,
  { mayRepeat = false } = {},
): Promise<void> {
  const flags = NLM_F_CREATE | (mayRepeat ? 0 : NLM_F_EXCL);
  const what = `add a routing rule with priority ${rule.priority}`;
  await askRoute({ what, type: RTM_NEWRULE, flags, body: encodeRule(rule) }, netnsPath);
}

/** Deletes one routing rule. Fails with ENOENT if there is none. */
export async function deleteRule(rule: RoutingRule, netnsPath?: string): Promise<void> {
  const what = `delete a routing rule with priority ${rule.priority}`;
  await askRoute({ what, type: RTM_DELRULE, body: encodeRule(rule) }, netnsPath);
}

function encodeRule(rule: RoutingRule): readonly Uint8Array[] {
  const { family, from, to, mark, input, table, target, suppressedPrefix, priority } = rule;
  const jump = target === undefined ? FR_ACT_NOP : FR_ACT_GOTO;
  const prefixes = { toPrefix: to?.prefix ?? 0, fromPrefix: from?.prefix ?? 0 };
  const type = table === 0 ? jump : FR_ACT_TO_TBL;
  const parts = [
    routeHeader(family === 6 ? AF_INET6 : AF_INET, { ...prefixes, type }),
    attribute32(FRA_TABLE, table),
    attribute32(FRA_PRIORITY, priority),
  ];
  if (from !== undefined) parts.push(attributeIp(FRA_SRC, from.address));
  if (to !== undefined) parts.push(attributeIp(FRA_DST, to.address));
  if (mark) parts.push(attribute32(FRA_FWMARK, mark.value), attribute32(FRA_FWMASK, mark.mask));
  if (input !== undefined) parts.push(attributeText(FRA_IIFNAME, input));
  if (target !== undefined) parts.push(attribute32(FRA_GOTO, target));
  if (suppressedPrefix !== undefined) {
    parts.push(attribute32(FRA_SUPPRESS_PREFIXLEN, suppressedPrefix));
  }
  if (rule.isKernel === true) parts.push(attribute(FRA_PROTOCOL, Uint8Array.of(RTPROT_KERNEL)));
  return parts;
}

/**
 * Replaces the routing rules for the packets from one address. Does nothing if the last rule exists,
 * because packets would take a wrong route during the replacement.
 */
export async function setSourceRules(
  netnsPath: string,
  from: Ip,
  rules: readonly SourceRule[],
): Promise<void> {
  const add = (rule: SourceRule) =>
    addRule({ ...rule, family: familyOf(from), from: cidrOfOne(from) }, netnsPath);
  const last = rules.at(-1);
  if (last === undefined) return;
  const isNew = await add(last).then(() => true, ignoring('EEXIST'));
  if (isNew !== true) return;
  await deleteSourceRules(netnsPath, from);
  for (const rule of rules) await add(rule);
}

/** Deletes all routing rules for the packets from one address. */
export async function deleteSourceRules(netnsPath: string, from: Ip): Promise<void> {
  const head = routeHeader(addressFamilyOf(from), { fromPrefix: cidrOfOne(from).prefix });
  const body = [head, attributeIp(FRA_SRC, from)];
  const request = { what: 'delete a routing rule', type: RTM_DELRULE, body };
  try {
    for (;;) await askRoute(request, netnsPath); // Each request deletes one rule.
  } catch (error) {
    if (!(error instanceof SyscallError && error.code === 'ENOENT')) throw error;
  }
}

interface HeaderFields {
  readonly toPrefix?: number;
  readonly fromPrefix?: number;
  readonly protocol?: number;
  readonly scope?: number;
  /** Type of a route, or action of a rule. */
  readonly type?: number;
  readonly flags?: number;
}

/** Encodes the header of a route or rule. */
export function routeHeader(family: number, fields: HeaderFields = {}): Uint8Array {
  const { toPrefix = 0, fromPrefix = 0, protocol = 0, scope = 0, type = 0, flags = 0 } = fields;
  const bytes = Buffer.alloc(ROUTE_HEADER_BYTES);
  bytes.set([family, toPrefix, fromPrefix, 0, 0, protocol, scope, type]);
  bytes.writeUInt32LE(flags, 8);
  return bytes;
}
