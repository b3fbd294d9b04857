import { viewOf } from '../../core/byte-arrays.ts';
import { cidrAround, type IpCidr } from '../../core/net/cidr.ts';
import { type Ip, isIpv6, parseIpv6 } from '../../core/net/ip.ts';
import {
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
import { readAddresses } from './link-addresses.ts';
import { getLink, type Link, listLinks } from './links.ts';
import { attribute32, attributesOf, dumpFamilies, ipIn, number32, textOf } from './netlink.ts';
import { type RoutingRule, routedInterface, routeHeader } from './route-changes.ts';

// Constants from linux/rtnetlink.h and fib_rules.h.
const RTM_GETRULE = 34;
/** Route types that are not ordinary unicast routes: local, broadcast, anycast and multicast. */
const OTHER_ROUTES: readonly number[] = [RTN_LOCAL, 3, 4, 5];
const RTM_F_CLONED = 0x200;
const FIB_RULE_INVERT = 2;
const NOT_SUPPRESSED = 0xffff_ffff;

const LOOPBACK6 = parseIpv6('::1');
const LINK_LOCAL = /^(fe80|ff00):/i;

/** Unicast route. */
export interface RouteState {
  readonly subnet: IpCidr;
  readonly table: number;
  /** Absent for a route with no next hop, with several, or with one of the other family. */
  readonly device?: string;
  readonly via?: Ip;
  /** Preferred source address of the route, used if the sender has not bound an address. */
  readonly source?: Ip;
  readonly metric: number;
  readonly mtuBytes?: number;
}

/** Address assigned to an interface of this host. */
export interface InterfaceAddress {
  readonly device: string;
  readonly address: Ip;
  /** On-link subnet that contains the interface's address. */
  readonly subnet: IpCidr;
}

/** Interfaces, addresses, routes and policy routing rules of this host. */
export interface RoutingState {
  readonly links: readonly Link[];
  /** Addresses of all interfaces, except IPv6 link-local addresses. */
  readonly addresses: readonly InterfaceAddress[];
  /** Unicast routes of all tables, except local ones and IPv6 link-local and multicast ones. */
  readonly routes: readonly RouteState[];
  /** Rules of both families, without their destinations. An inverted rule has no selectors. */
  readonly rules: readonly RoutingRule[];
  /** Interfaces with a local route to ::1, where replies to a loopback client can arrive. */
  readonly loopbacks6: readonly string[];
}

type KeepsRoute = (subnet: IpCidr, device: string | undefined) => boolean;

/**
 * Reads the state of one `device` or of all through rtnetlink(7). A host may have a million routes,
 * so `keeps` selects them while the kernel sends them.
 */
export async function readRoutingState(
  device?: string,
  keeps: KeepsRoute = () => true,
  netnsPath?: string,
): Promise<RoutingState> {
  const only = device === undefined ? undefined : await getLink(device, netnsPath);
  if (device !== undefined && only === undefined) {
    return {
      links: [],
      addresses: [],
      routes: [],
      rules: await readRules(netnsPath),
      loopbacks6: [],
    };
  }
  const links = only === undefined ? await listLinks(netnsPath) : [only];
  const names = new Map(links.map(({ index, name }) => [index, name]));
  const found = await readAddresses(only?.index, netnsPath);
  const addresses = found.flatMap(({ index, address, prefix }) => {
    const device = names.get(index);
    return device === undefined ? [] : [{ device, address, subnet: cidrAround(address, prefix) }];
  });
  const routes = await readRoutes(names, only?.index, keeps, netnsPath);
  return { links, addresses, ...routes, rules: await readRules(netnsPath) };
}

/** Asks for each destination whether this host sends through `device`, like `ip route get`. */
export async function routesThrough(
  device: string,
  destinations: readonly Ip[],
): Promise<readonly boolean[]> {
  const link = await getLink(device);
  const answers: boolean[] = [];
  for (const to of destinations) answers.push(((await routedInterface(to)) ?? 0) === link?.index);
  return answers;
}

/** `names` are the interfaces by index. `only` selects one index; undefined selects all. */
async function readRoutes(
  names: ReadonlyMap<number, string>,
  only: number | undefined,
  keeps: KeepsRoute,
  netnsPath: string | undefined,
): Promise<Pick<RoutingState, 'routes' | 'loopbacks6'>> {
  const filter = only === undefined ? [] : [attribute32(RTA_OIF, only)];
  const body = (family: number) => [routeHeader(family), ...filter];
  const deviceOf = (attributes: ReadonlyMap<number, Uint8Array>) =>
    names.get(number32(attributes.get(RTA_OIF)) ?? 0);
  const request = { what: 'read the routes', type: RTM_GETROUTE, body };
  const entries = await dumpFamilies(request, netnsPath, ({ body }) => {
    const attributes = attributesOf(body, ROUTE_HEADER_BYTES);
    return keeps(destinationOf(body, attributes), deviceOf(attributes));
  });
  const routes: RouteState[] = [];
  const loopbacks6: string[] = [];
  for (const { body } of entries) {
    const [, , , , , , , type = 0] = body;
    const attributes = attributesOf(body, ROUTE_HEADER_BYTES);
    const device = deviceOf(attributes);
    if (only !== undefined && device === undefined) continue;
    if ((viewOf(body).getUint32(8, true) & RTM_F_CLONED) !== 0) continue;
    if (!OTHER_ROUTES.includes(type)) routes.push(...routeOf(body, attributes, device));
    else if (type === RTN_LOCAL && body[0] === AF_INET6 && device !== undefined) {
      if (ipIn(attributes.get(RTA_DST)) === LOOPBACK6) loopbacks6.push(device);
    }
  }
  return { routes, loopbacks6 };
}

async function readRules(netnsPath: string | undefined): Promise<RoutingRule[]> {
  const body = (family: number) => [routeHeader(family)];
  const request = { what: 'read the routing rules', type: RTM_GETRULE, body };
  const entries = await dumpFamilies(request, netnsPath);
  return entries.map(({ body }) => {
    const [family, , sourcePrefix = 0, , table = 0] = body;
    const attributes = attributesOf(body, ROUTE_HEADER_BYTES);
    const input = textOf(attributes.get(FRA_IIFNAME));
    const from = ipIn(attributes.get(FRA_SRC));
    const mask = number32(attributes.get(FRA_FWMASK));
    const suppressedPrefix = number32(attributes.get(FRA_SUPPRESS_PREFIXLEN)) ?? NOT_SUPPRESSED;
    const target = number32(attributes.get(FRA_GOTO));
    const isInverted = (viewOf(body).getUint32(8, true) & FIB_RULE_INVERT) !== 0;
    const selectors = {
      ...(from !== undefined && { from: cidrAround(from, sourcePrefix) }),
      ...(mask && { mark: { value: number32(attributes.get(FRA_FWMARK)) ?? 0, mask } }),
      ...(input && { input }),
    };
    return {
      family: family === AF_INET6 ? 6 : 4,
      ...(!isInverted && selectors),
      table: number32(attributes.get(FRA_TABLE)) ?? table,
      ...(target && { target }),
      ...(suppressedPrefix !== NOT_SUPPRESSED && { suppressedPrefix }),
      priority: number32(attributes.get(FRA_PRIORITY)) ?? 0,
      isKernel: attributes.get(FRA_PROTOCOL)?.[0] === RTPROT_KERNEL,
    };
  });
}

function routeOf(
  body: Uint8Array,
  attributes: ReadonlyMap<number, Uint8Array>,
  device: string | undefined,
): RouteState[] {
  const [, , , , table = 0] = body;
  const subnet = destinationOf(body, attributes);
  if (isIpv6(subnet.address) && LINK_LOCAL.test(subnet.address)) return [];
  const via = ipIn(attributes.get(RTA_GATEWAY));
  const source = ipIn(attributes.get(RTA_PREFSRC));
  const metrics = attributes.get(RTA_METRICS);
  const mtuBytes = metrics && number32(attributesOf(metrics).get(RTAX_MTU));
  return [
    {
      subnet,
      table: number32(attributes.get(RTA_TABLE)) ?? table,
      metric: number32(attributes.get(RTA_PRIORITY)) ?? 0,
      ...(device === undefined || attributes.has(RTA_VIA) ? {} : { device }),
      ...(via === undefined ? {} : { via }),
      ...(source === undefined ? {} : { source }),
      ...(mtuBytes === undefined ? {} : { mtuBytes }),
    },
  ];
}

function destinationOf(body: Uint8Array, attributes: ReadonlyMap<number, Uint8Array>): IpCidr {
  const [family, prefix = 0] = body;
  const address = ipIn(attributes.get(RTA_DST)) ?? (family === AF_INET6 ? parseIpv6('::') : 0);
  return isIpv6(address) ? { address, prefix } : { address, prefix };
}
