import { viewOf } from '../../core/byte-arrays.ts';
import { cidrAround, type IpCidr } from '../../core/net/cidr.ts';
import { type Ip, isIpv6, parseIpv6 } from '../../core/net/ip.ts';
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
  IFF_UP,
  IFLA_ADDRESS,
  IFLA_IFNAME,
  IFLA_MTU,
  LINK_HEADER_BYTES,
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
  RTM_GETLINK,
  RTM_GETROUTE,
  RTN_LOCAL,
  RTPROT_KERNEL,
} from '../linux/kernel-constants.ts';
import {
  attribute32,
  attributesOf,
  attributeText,
  ipIn,
  macIn,
  NETLINK_ROUTE,
  type NetlinkMessage,
  type NetlinkSocket,
  number32,
  textOf,
  withNetlink,
} from './netlink.ts';
import { routedInterface } from './route-changes.ts';

// Constants from linux/{rtnetlink,if_link,if_addr,neighbour,fib_rules,if}.h and sys/socket.h.
const RTM_GETADDR = 22;
const RTM_GETNEIGH = 30;
const RTM_GETRULE = 34;
const ADDRESS_BYTES = 8;
const IFA_ADDRESS = 1;
const IFA_LOCAL = 2;
/** Route types that are not ordinary unicast routes: local, broadcast, anycast and multicast. */
const OTHER_ROUTES: readonly number[] = [RTN_LOCAL, 3, 4, 5];
const RTM_F_CLONED = 0x200;
const NEIGHBOUR_BYTES = 12;
const NDA_DST = 1;
const NDA_LLADDR = 2;
const NDA_IFINDEX = 8;
const NUD_PERMANENT = 0x80;
const FIB_RULE_INVERT = 2;
const NOT_SUPPRESSED = 0xffff_ffff;
const FAMILIES = [AF_INET, AF_INET6] as const;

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

/** Policy routing rule, with the selectors that weft's own rules use. An inverted rule has none. */
export interface RoutingRule {
  readonly family: 4 | 6;
  readonly from?: IpCidr;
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
  readonly isKernel: boolean;
}

/** Address assigned to an interface of this host. */
export interface InterfaceAddress {
  readonly device: string;
  readonly address: Ip;
  /** On-link subnet that contains the interface's address. */
  readonly subnet: IpCidr;
}

export interface LinkState {
  readonly device: string;
  readonly mtuBytes: number;
  /** MAC address as `aa:bb:cc:dd:ee:ff`. */
  readonly mac: string;
  readonly isUp: boolean;
}

/** Static neighbor entry (`NUD_PERMANENT`), added by the operator or a program. */
export interface PermanentNeighbor {
  readonly device: string;
  readonly address: Ip;
  /** MAC address as `aa:bb:cc:dd:ee:ff`. */
  readonly mac: string;
}

/** Interfaces, addresses, routes and policy routing rules of this host. */
export interface RoutingState {
  readonly links: readonly LinkState[];
  /** Addresses of all interfaces, except IPv6 link-local addresses. */
  readonly addresses: readonly InterfaceAddress[];
  /** Unicast routes of all tables, except local ones and IPv6 link-local and multicast ones. */
  readonly routes: readonly RouteState[];
  readonly rules: readonly RoutingRule[];
  readonly neighbours: readonly PermanentNeighbor[];
  /** Interfaces with a local route to ::1, where replies to a loopback client can arrive. */
  readonly loopbacks6: readonly string[];
}

/**
 * Reads the state of one `device` or of all through rtnetlink(7). A host may have a million routes,
 * so `keeps` selects them while the kernel sends them.
 */
export async function readRoutingState(
  device?: string,
  keeps: (subnet: IpCidr, device: string | undefined) => boolean = () => true,
): Promise<RoutingState> {
  return await withNetlink(NETLINK_ROUTE, async (socket) => {
    const links = await readLinks(socket, device);
    const only = device === undefined ? undefined : [...links.keys()][0];
    if (device !== undefined && only === undefined) {
      return { ...NOTHING, rules: await readRules(socket) };
    }
    const names = new Map(Array.from(links, ([index, link]) => [index, link.device]));
    const reader = new TableReader(socket, names, only);
    return {
      links: [...links.values()],
      addresses: await reader.addresses(),
      ...(await reader.routes(keeps)),
      rules: await readRules(socket),
      neighbours: await reader.neighbours(),
    };
  });
}

/** Routing state of a host without interfaces. */
export const NOTHING: RoutingState = {
  links: [],
  addresses: [],
  routes: [],
  rules: [],
  neighbours: [],
  loopbacks6: [],
};

/** Reads the permanent entries, or undefined without the interface. Reads no routes. */
export async function readNeighbours(
  device: string,
): Promise<readonly PermanentNeighbor[] | undefined> {
  return await withNetlink(NETLINK_ROUTE, async (socket) => {
    const [index] = [...(await readLinks(socket, device)).keys()];
    if (index === undefined) return undefined;
    return await new TableReader(socket, new Map([[index, device]]), index).neighbours();
  });
}

/** Finds the index of the interface that has an address. Reads no interfaces and no routes. */
export async function interfaceIndexWith(address: Ip): Promise<number | undefined> {
  const entries = await withNetlink(NETLINK_ROUTE, (socket) =>
    dumpFamilies(socket, RTM_GETADDR, (family) => [headerOf(ADDRESS_BYTES, family)]),
  );
  const found = entries.find(({ body }) => addressIn(body) === address);
  return found && viewOf(found.body).getUint32(4, true);
}

/** Asks for each destination whether this host sends through `device`, like `ip route get`. */
export async function routesThrough(
  device: string,
  destinations: readonly Ip[],
): Promise<readonly boolean[]> {
  const links = await withNetlink(NETLINK_ROUTE, (socket) => readLinks(socket, device));
  const answers: boolean[] = [];
  for (const to of destinations) answers.push(links.has((await routedInterface(to)) ?? 0));
  return answers;
}

function addressIn(body: Uint8Array): Ip | undefined {
  const attributes = attributesOf(body, ADDRESS_BYTES);
  return ipIn(attributes.get(IFA_LOCAL) ?? attributes.get(IFA_ADDRESS));
}

/** Reader of the kernel's address, route and neighbor tables, for one interface or all. */
class TableReader {
  readonly #socket: NetlinkSocket;
  readonly #names: ReadonlyMap<number, string>;
  readonly #only: number | undefined;

  /** `names` are the interfaces by index. `only` selects one index; undefined selects all. */
  constructor(socket: NetlinkSocket, names: ReadonlyMap<number, string>, only: number | undefined) {
    this.#socket = socket;
    this.#names = names;
    this.#only = only;
  }

  async addresses(): Promise<InterfaceAddress[]> {
    const entries = await this.#dump(RTM_GETADDR, (family) => {
      const header = headerOf(ADDRESS_BYTES, family);
      new DataView(header.buffer).setUint32(4, this.#only ?? 0, true);
      return [header];
    });
    return entries.flatMap(({ body }) => {
      const [family, prefix = 0, , scope] = body;
      const device = this.#nameOf(viewOf(body).getUint32(4, true));
      const address = addressIn(body);
      const isLinkLocal = family === AF_INET6 && scope === RT_SCOPE_LINK;
      if (device === undefined || address === undefined || isLinkLocal) return [];
      return [{ device, address, subnet: cidrAround(address, prefix) }];
    });
  }

  async routes(
    keeps: (subnet: IpCidr, device: string | undefined) => boolean,
  ): Promise<Pick<RoutingState, 'routes' | 'loopbacks6'>> {
    const entries = await dumpFamilies(
      this.#socket,
      RTM_GETROUTE,
      (family) => [headerOf(ROUTE_HEADER_BYTES, family), ...this.#filter(RTA_OIF)],
      ({ body }) => {
        const attributes = attributesOf(body, ROUTE_HEADER_BYTES);
        const device = this.#nameOf(number32(attributes.get(RTA_OIF)));
        return keeps(destinationOf(body, attributes), device);
      },
    );
    const routes: RouteState[] = [];
    const loopbacks6: string[] = [];
    for (const { body } of entries) {
      const [, , , , , , , type = 0] = body;
      const attributes = attributesOf(body, ROUTE_HEADER_BYTES);
      const device = this.#nameOf(number32(attributes.get(RTA_OIF)));
      if (this.#only !== undefined && device === undefined) continue;
      if ((viewOf(body).getUint32(8, true) & RTM_F_CLONED) !== 0) continue;
      if (!OTHER_ROUTES.includes(type)) routes.push(...routeOf(body, attributes, device));
      else if (type === RTN_LOCAL && body[0] === AF_INET6 && device !== undefined) {
        if (ipIn(attributes.get(RTA_DST)) === LOOPBACK6) loopbacks6.push(device);
      }
    }
    return { routes, loopbacks6 };
  }

  async neighbours(): Promise<PermanentNeighbor[]> {
    const entries = await this.#dump(RTM_GETNEIGH, (family) => [
      headerOf(NEIGHBOUR_BYTES, family),
      ...this.#filter(NDA_IFINDEX),
    ]);
    return entries.flatMap(({ body }) => {
      const device = this.#nameOf(viewOf(body).getUint32(4, true));
      const attributes = attributesOf(body, NEIGHBOUR_BYTES);
      const address = ipIn(attributes.get(NDA_DST));
      const isPermanent = (viewOf(body).getUint16(8, true) & NUD_PERMANENT) !== 0;
      if (device === undefined || address === undefined || !isPermanent) return [];
      return [{ device, address, mac: macIn(attributes.get(NDA_LLADDR)) }];
    });
  }

  #filter(attribute: number): readonly Uint8Array[] {
    return this.#only === undefined ? [] : [attribute32(attribute, this.#only)];
  }

  /** Undefined for an interface that was not requested. Older kernels dump all of them. */
  #nameOf(index: number | undefined): string | undefined {
    return index === undefined ? undefined : this.#names.get(index);
  }

  #dump(type: number, body: (family: number) => readonly Uint8Array[]): Promise<NetlinkMessage[]> {
    return dumpFamilies(this.#socket, type, body);
  }
}

/** Reads the interfaces by index: all, or only `device`. */
async function readLinks(
  socket: NetlinkSocket,
  device: string | undefined,
): Promise<ReadonlyMap<number, LinkState>> {
  const name = device === undefined ? [] : [attributeText(IFLA_IFNAME, device)];
  const body = [headerOf(LINK_HEADER_BYTES, 0), ...name];
  const request = {
    what: 'list interfaces',
    type: RTM_GETLINK,
    isDump: device === undefined,
    body,
  };
  const entries = await socket.ask(request).catch((error: unknown) => {
    if (error instanceof SyscallError && error.code === 'ENODEV') return [];
    throw error;
  });
  return new Map(
    entries.map(({ body }) => {
      const attributes = attributesOf(body, LINK_HEADER_BYTES);
      const link: LinkState = {
        device: textOf(attributes.get(IFLA_IFNAME)),
        mtuBytes: number32(attributes.get(IFLA_MTU)) ?? 0,
        mac: macIn(attributes.get(IFLA_ADDRESS)),
        isUp: (viewOf(body).getUint32(8, true) & IFF_UP) !== 0,
      };
      return [viewOf(body).getUint32(4, true), link];
    }),
  );
}

async function readRules(socket: NetlinkSocket): Promise<RoutingRule[]> {
  const header = (family: number) => [headerOf(ROUTE_HEADER_BYTES, family)];
  const entries = await dumpFamilies(socket, RTM_GETRULE, header);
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

/** Dumps IPv4 and IPv6. Filters each response, because a kernel without IPv6 returns others. */
async function dumpFamilies(
  socket: NetlinkSocket,
  type: number,
  body: (family: number) => readonly Uint8Array[],
  keeps?: (entry: NetlinkMessage) => boolean,
): Promise<NetlinkMessage[]> {
  const found: NetlinkMessage[] = [];
  for (const family of FAMILIES) {
    const request = { what: 'read the routing tables', type, isDump: true, body: body(family) };
    const entries = await socket.ask(request, keeps);
    for (const entry of entries) if (entry.body[0] === family) found.push(entry);
  }
  return found;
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

function headerOf(length: number, family: number): Uint8Array<ArrayBuffer> {
  const header = new Uint8Array(length);
  header[0] = family;
  return header;
}
