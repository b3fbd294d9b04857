/**
 * Routes and routing rules of another network namespace, through rtnetlink(7). No function starts a
 * process or blocks the thread. Each throws a `SyscallError` if the kernel refuses.
 */
import { cidrAround, type IpCidr } from '../../core/net/cidr.ts';
import { IPV6_BYTES, type Ip, isIpv6, writeIp16 } from '../../core/net/ip.ts';
import { SyscallError } from '../linux/ffi.ts';
import {
  AF_INET,
  AF_INET6,
  FRA_PRIORITY,
  FRA_SRC,
  FRA_SUPPRESS_PREFIXLEN,
  FRA_TABLE,
  ROUTE_HEADER_BYTES,
  RTA_DST,
  RTA_GATEWAY,
  RTA_OIF,
  RTA_PRIORITY,
  RTA_TABLE,
  RTA_VIA,
  RTM_GETROUTE,
} from '../linux/kernel-constants.ts';
import {
  askRoute,
  attribute,
  attribute32,
  attributesOf,
  ignoring,
  ipIn,
  NLM_F_CREATE,
  NLM_F_EXCL,
  NLM_F_REPLACE,
  number32,
} from './netlink.ts';

// Constants from linux/rtnetlink.h, fib_rules.h and sys/socket.h.
const RTM_NEWROUTE = 24;
const RTM_NEWRULE = 32;
const RTM_DELRULE = 33;
const RTPROT_BOOT = 3;
const RTN_UNICAST = 1;
const RTM_F_FIB_MATCH = 0x2000;
const FR_ACT_TO_TBL = 1;
const FRA_DST = 1;

/** Number of the main routing table (`RT_TABLE_MAIN`). */
export const MAIN_TABLE = 254;

/** Route through a gateway. */
export interface GatewayRoute {
  /** Single destination address. Absent for a default route. */
  readonly to?: Ip;
  readonly gateway: Ip;
  /** Index of the outgoing interface. The default is the interface of the gateway's subnet. */
  readonly index?: number;
  readonly table: number;
  readonly metric?: number;
}

/** Rule that selects a routing table for the packets from one address. */
export interface SourceRule {
  readonly from: Ip;
  /** Destination subnet. The default is every destination. */
  readonly to?: IpCidr;
  readonly table: number;
  readonly priority: number;
  /** True to ignore the table's default route (`suppress_prefixlength 0`). */
  readonly skipsDefault?: boolean;
}

/** Adds a route, or replaces the table's route to the same destination. */
export async function replaceRoute(netnsPath: string, route: GatewayRoute): Promise<void> {
  const { to, gateway, index, table, metric } = route;
  const body = [
    header(gateway, { hasDestination: to !== undefined, protocol: RTPROT_BOOT, type: RTN_UNICAST }),
    attribute32(RTA_TABLE, table),
    attributeIp(RTA_GATEWAY, gateway),
    ...(to === undefined ? [] : [attributeIp(RTA_DST, to)]),
    ...(index === undefined ? [] : [attribute32(RTA_OIF, index)]),
    ...(metric === undefined ? [] : [attribute32(RTA_PRIORITY, metric)]),
  ];
  await putRoute(netnsPath, table, body);
}

/** Adds or replaces the route to a subnet whose addresses are neighbors on an interface. */
export async function replaceSubnetRoute(
  netnsPath: string,
  {
    subnet,
    index,
    table,
  }: { readonly subnet: IpCidr; readonly index: number; readonly table: number },
): Promise<void> {
  const fields = { prefix: subnet.prefix, protocol: RTPROT_BOOT, type: RTN_UNICAST };
  await putRoute(netnsPath, table, [
    header(subnet.address, { hasDestination: true, ...fields }),
    attribute32(RTA_TABLE, table),
    attributeIp(RTA_DST, subnet.address),
    attribute32(RTA_OIF, index),
  ]);
}

async function putRoute(netnsPath: string, table: number, body: Uint8Array[]): Promise<void> {
  const flags = NLM_F_CREATE | NLM_F_REPLACE;
  const what = `add a route to table ${table}`;
  await askRoute({ what, type: RTM_NEWROUTE, flags, body }, netnsPath);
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

/** Returns the route that the kernel chooses for an address, like `ip route get fibmatch`. */
async function matchRoute(to: Ip, netnsPath?: string): Promise<Uint8Array | undefined> {
  const head = header(to, { hasDestination: true });
  new DataView(head.buffer).setUint32(8, RTM_F_FIB_MATCH, true);
  const body = [head, attributeIp(RTA_DST, to)];
  const request = { what: 'look up a route', type: RTM_GETROUTE, body };
  // Routes of the types unreachable, prohibit and blackhole cause the last three errors.
  const isUnroutable = ignoring('ENETUNREACH', 'EHOSTUNREACH', 'EACCES', 'EINVAL');
  return (await askRoute(request, netnsPath).catch(isUnroutable))[0]?.body;
}

/**
 * Replaces the routing rules for the packets from one address. Does nothing if the last rule exists,
 * because packets would take a wrong route during the replacement.
 */
export async function setSourceRules(
  netnsPath: string,
  rules: readonly SourceRule[],
): Promise<void> {
  const last = rules.at(-1);
  if (last === undefined) return;
  const isNew = await addSourceRule(netnsPath, last).then(() => true, ignoring('EEXIST'));
  if (isNew !== true) return;
  await deleteSourceRules(netnsPath, last.from);
  for (const rule of rules) await addSourceRule(netnsPath, rule);
}

/** Adds a routing rule. Fails with EEXIST if the same rule exists. */
async function addSourceRule(netnsPath: string, rule: SourceRule): Promise<void> {
  const { from, to, table, priority, skipsDefault } = rule;
  const head = header(from, { hasSource: true, type: FR_ACT_TO_TBL });
  head[1] = to?.prefix ?? 0;
  const body = [
    head,
    ...(to === undefined ? [] : [attributeIp(FRA_DST, to.address)]),
    attributeIp(FRA_SRC, from),
    attribute32(FRA_TABLE, table),
    attribute32(FRA_PRIORITY, priority),
    ...(skipsDefault === true ? [attribute32(FRA_SUPPRESS_PREFIXLEN, 0)] : []),
  ];
  const flags = NLM_F_CREATE | NLM_F_EXCL;
  await askRoute({ what: 'add a routing rule', type: RTM_NEWRULE, flags, body }, netnsPath);
}

/** Deletes all routing rules for the packets from one address. */
export async function deleteSourceRules(netnsPath: string, from: Ip): Promise<void> {
  const body = [header(from, { hasSource: true }), attributeIp(FRA_SRC, from)];
  const request = { what: 'delete a routing rule', type: RTM_DELRULE, body };
  try {
    for (;;) await askRoute(request, netnsPath); // Each request deletes one rule.
  } catch (error) {
    if (!(error instanceof SyscallError && error.code === 'ENOENT')) throw error;
  }
}

/** Adds a rule that selects the main table for the packets to one address. Allows duplicates. */
export async function addDestinationRule(
  netnsPath: string,
  to: Ip,
  priority: number,
): Promise<void> {
  const body = destinationRule(to, priority);
  const request = { what: 'add a routing rule', type: RTM_NEWRULE, flags: NLM_F_CREATE, body };
  await askRoute(request, netnsPath);
}

/** Deletes one rule of {@link addDestinationRule}, if there is any. */
export async function deleteDestinationRule(
  netnsPath: string,
  to: Ip,
  priority: number,
): Promise<void> {
  const body = destinationRule(to, priority);
  const request = { what: 'delete a routing rule', type: RTM_DELRULE, body };
  await askRoute(request, netnsPath).catch(ignoring('ENOENT'));
}

function destinationRule(to: Ip, priority: number): readonly Uint8Array[] {
  return [
    header(to, { hasDestination: true, type: FR_ACT_TO_TBL }),
    attributeIp(FRA_DST, to),
    attribute32(FRA_TABLE, MAIN_TABLE),
    attribute32(FRA_PRIORITY, priority),
  ];
}

interface HeaderFields {
  readonly hasDestination?: boolean;
  readonly hasSource?: boolean;
  /** Length of the prefixes in bits. The default selects one address. */
  readonly prefix?: number;
  readonly protocol?: number;
  /** Type of a route, or action of a rule. */
  readonly type?: number;
}

/** Encodes the header of a route or rule in the family of `ip`. */
function header(ip: Ip, fields: HeaderFields): Uint8Array {
  const { hasDestination, hasSource, protocol = 0, type = 0 } = fields;
  const [family, width] = isIpv6(ip) ? [AF_INET6, 128] : [AF_INET, 32];
  const bits = fields.prefix ?? width;
  const bytes = new Uint8Array(ROUTE_HEADER_BYTES);
  bytes.set([family, hasDestination ? bits : 0, hasSource ? bits : 0, 0, 0, protocol, 0, type]);
  return bytes;
}

function attributeIp(type: number, ip: Ip): Uint8Array {
  const bytes = new Uint8Array(IPV6_BYTES);
  writeIp16(new DataView(bytes.buffer), 0, ip);
  return attribute(type, isIpv6(ip) ? bytes : bytes.subarray(-4));
}
