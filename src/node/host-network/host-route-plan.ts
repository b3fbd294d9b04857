import { GATEWAY_MAC, parseCidr, parseIpv4 } from '../../core/address.ts';
import { linkLocalOf } from '../../core/address-words.ts';
import {
  formatIpCidr,
  hostBitsOf,
  type IpCidr,
  ipCidrsOverlap,
  parseIpv6Cidr,
} from '../../core/cidr.ts';
import { formatIp, type Ip, isIpv6, parseIpv6 } from '../../core/ip.ts';
import {
  MAIN_TABLE,
  type RouteState,
  type RoutingRule,
  type RoutingState,
} from '../../io/linux/routing-state.ts';
import type { NetworkAssignment } from '../../manager/protocol/session-protocol.ts';
import { TASK_PORT_SUBNET } from '../tables/task-port-address.ts';

/**
 * Number of the routing table for replies from a network's gateway address to tasks. Used for
 * overlay networks that the host's own programs may not reach.
 */
const REPLY_TABLE = 4789;
/**
 * Priority of the `ip rule` entries for replies from gateway addresses. These entries precede the
 * rules for the main and default tables, which start at 32,766.
 */
const REPLY_PRIORITY = 4789;
/**
 * Routing table for overlay networks that the host's own programs may reach. Its `ip rule` matches
 * only locally generated packets. Forwarded packets therefore find no route into an overlay, even
 * while the nftables rules are missing.
 */
const REACH_TABLE = 4790;
/**
 * Priority of the `ip rule` that routes the host's own packets into overlay networks. The rule
 * comes directly before the main table, and after an administrator's rules.
 */
const REACH_PRIORITY = 32_765;
/**
 * Metric of weft's routes. It exceeds the metrics of the kernel and of network managers, so their
 * routes win for equal prefixes.
 */
const ROUTE_METRIC = 4789;
/**
 * Maximum prefix length that counts as a default route, which may be split into two /1 routes.
 * Default routes never conflict with a network.
 */
const DEFAULT_ROUTE_PREFIX_MAX = 1;

/**
 * Next hops for all routes into the overlay: unassigned addresses that resolve to the gateway's
 * MAC. The host thus needs only one neighbor entry for all tasks. The IPv4 next hop is the unused
 * first address of {@link TASK_PORT_SUBNET}.
 */
export const NEXT_HOP: Ip = parseCidr(TASK_PORT_SUBNET).address;
export const NEXT_HOP6: Ip = linkLocalOf(GATEWAY_MAC).toIp();

/** Settings of the host interface, through which the host reaches overlay networks. */
export interface InterfaceSettings {
  readonly device: string;
  /**
   * Host's address on the ingress network, and the source address of the host's packets into the
   * overlay.
   */
  readonly address: Ip;
  /** Subnet of the ingress network. */
  readonly subnet: IpCidr;
  /**
   * Host's IPv6 address on the ingress network, and that network's IPv6 subnet. Absent on a host
   * without IPv6.
   */
  readonly ipv6?: { readonly address: Ip; readonly subnet: IpCidr };
  /** MTU of the host interface. `encryptedMtuBytes` is the MTU on encrypted networks. */
  readonly mtuBytes: number;
  readonly encryptedMtuBytes: number;
}

/** Network whose subnet overlaps one of the host's own addresses or routes. */
export interface NetworkConflict {
  readonly network: string;
  readonly subnet: string;
  /** Conflicting interface or route, such as `eth0` or `10.0.0.0/8 via 192.168.1.1`. */
  readonly holder: string;
  /**
   * True if this host's tasks can still use the network's DNS server despite the subnet overlap.
   */
  readonly hasNames: boolean;
}

/** Desired gateway addresses, routes and routing rules of the host interface. */
export interface WantedRoutes {
  readonly gateways: ReadonlySet<Ip>;
  /** Routes, keyed by their text in `ip route` syntax. */
  readonly routes: ReadonlyMap<string, RouteState>;
  /** Routing rules, keyed by their address family and their text in `ip rule` syntax. */
  readonly rules: ReadonlyMap<string, RoutingRule>;
}

/** Commands for `ip -batch`, per address family. Removals precede additions. */
export interface HostRouteCommands {
  readonly commands: readonly string[];
  readonly commands6: readonly string[];
}

/** Desired routing state of the host, with the `ip` commands that produce that state. */
export interface HostRoutePlan extends HostRouteCommands {
  readonly wanted: WantedRoutes;
  readonly conflicts: readonly NetworkConflict[];
  /** Gateway addresses that the host interface has after the planned `ip` commands have run. */
  readonly gateways: readonly Ip[];
}

/**
 * Plans the `ip` commands that connect the host to overlay networks. The commands assign the
 * gateway addresses, and add routes to the networks that the host may reach.
 *
 * The host's own configuration takes precedence. A network that overlaps another interface's subnet
 * gets no gateway address and no route. A network that overlaps another route keeps its gateway
 * address, but only the gateway's replies are routed into it.
 *
 * @param state - Observed routing state. The plan adds missing entries and removes a previous
 *   agent's leftovers.
 */
export function planHostRoutes(
  networks: readonly NetworkAssignment[],
  host: InterfaceSettings,
  state: RoutingState,
): HostRoutePlan {
  const conflicts: NetworkConflict[] = [];
  const gateways = new Set<Ip>();
  const routes = new Map<string, RouteState>();
  const rules = new Map<string, RoutingRule>();
  const addRule = (rule: RoutingRule) => rules.set(ruleTextOf(rule), rule);
  for (const network of networks) {
    for (const { subnet, gateway } of subnetsOf(network, host)) {
      const holder = holderOf(subnet, host.device, state);
      if (holder !== undefined) {
        const text = formatIpCidr(subnet);
        conflicts.push({ network: network.name, subnet: text, ...holder });
        if (!holder.hasNames) continue;
      }
      gateways.add(gateway);
      if (network.ingress) continue; // The ingress network is already routed for published ports.
      const isReached = network.hostReach === true && holder === undefined;
      addRule(isReached ? reachRule(familyOf(gateway)) : replyRule(gateway));
      const route = routeTo(subnet, host, { isReached, encrypted: network.encrypted === true });
      routes.set(textOf(route), route);
    }
  }
  const wanted = { gateways, routes, rules };
  return {
    ...planDifferences(wanted, host, state),
    wanted,
    conflicts,
    gateways: [...gateways],
  };
}

/**
 * Plans the `ip` commands that turn the observed routing `state` into the desired addresses, routes
 * and rules.
 */
export function planDifferences(
  wanted: WantedRoutes,
  host: InterfaceSettings,
  state: RoutingState,
): HostRouteCommands {
  return byFamily(commandsFor(wanted, host, state));
}

/** Plans the removal of weft's routing rules, which outlive the host interface. */
export function planRemoval({ rules }: RoutingState): HostRouteCommands {
  return byFamily(rules.filter(isOwnRule).map((rule) => ruleCommand('del', rule)));
}

function byFamily(commands: readonly Command[]): HostRouteCommands {
  const { v4 = [], v6 = [] } = Object.groupBy(commands, ({ family }) => `v${family}` as const);
  return { commands: v4.map(({ line }) => line), commands6: v6.map(({ line }) => line) };
}

function subnetsOf(
  { subnet, gateway, subnet6, gateway6 }: NetworkAssignment,
  { ipv6 }: InterfaceSettings,
): readonly { readonly subnet: IpCidr; readonly gateway: Ip }[] {
  const side = { subnet: parseCidr(subnet), gateway: parseIpv4(gateway) };
  if (subnet6 === undefined || gateway6 === undefined || ipv6 === undefined) return [side];
  return [side, { subnet: parseIpv6Cidr(subnet6), gateway: parseIpv6(gateway6) }];
}

/**
 * Finds the host's own interface or route that overlaps `subnet`. Checks interfaces first, because
 * an overlap with an interface also disables the overlay network's DNS.
 */
function holderOf(
  subnet: IpCidr,
  device: string,
  { addresses, routes }: RoutingState,
): Pick<NetworkConflict, 'holder' | 'hasNames'> | undefined {
  const link = addresses.find((one) => one.device !== device && ipCidrsOverlap(one.subnet, subnet));
  if (link !== undefined) return { holder: link.device, hasNames: false };
  const route = routes.find(
    (one) =>
      one.table === MAIN_TABLE &&
      one.device !== device &&
      one.subnet.prefix > DEFAULT_ROUTE_PREFIX_MAX &&
      ipCidrsOverlap(one.subnet, subnet),
  );
  if (route === undefined) return undefined;
  const way = route.via === undefined ? '' : ` via ${formatIp(route.via)}`;
  const by = route.device === undefined ? '' : ` dev ${route.device}`;
  return { holder: `${formatIpCidr(route.subnet)}${way}${by}`, hasNames: true };
}

function routeTo(
  subnet: IpCidr,
  { device, address, ipv6: own6, mtuBytes, encryptedMtuBytes }: InterfaceSettings,
  how: { readonly isReached: boolean; readonly encrypted: boolean },
): RouteState {
  const ipv6 = isIpv6(subnet.address);
  const source = ipv6 ? own6?.address : address;
  const isSmaller = how.encrypted && encryptedMtuBytes < mtuBytes;
  return {
    subnet,
    table: how.isReached ? REACH_TABLE : REPLY_TABLE,
    device,
    via: ipv6 ? NEXT_HOP6 : NEXT_HOP,
    ...(how.isReached && source !== undefined ? { source } : {}),
    metric: ROUTE_METRIC,
    ...(isSmaller ? { mtuBytes: encryptedMtuBytes } : {}),
  };
}

/** Command line for `ip`, with its address family. */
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
      .filter((one) => one.device === device && one.metric === ROUTE_METRIC)
      .map((one) => [textOf(one), one]),
  );
  const rules = new Map(state.rules.filter(isOwnRule).map((one) => [ruleTextOf(one), one]));
  const removals: Command[] = [
    ...missing(rules, wanted.rules).map((rule) => ruleCommand('del', rule)),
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
  return [...removals, ...additions];
}

/** Returns the values of `all` whose keys are not in `others`. */
function missing<Value>(
  all: ReadonlyMap<string, Value>,
  others: ReadonlyMap<string, Value>,
): Value[] {
  return Array.from(all)
    .filter(([key]) => !others.has(key))
    .map(([, value]) => value);
}

/**
 * Formats a gateway address for `ip addr`. Marks the address as deprecated and, for IPv4,
 * link-scoped, so that the kernel never picks it as a source address. Sockets bound to the address
 * can still use it.
 */
function addressText(ip: Ip): string {
  const kind = isIpv6(ip) ? 'nodad' : 'scope link';
  return `${formatIp(ip)}/${isIpv6(ip) ? 128 : 32} ${kind} preferred_lft 0`;
}

function routeCommand(verb: 'del' | 'replace', route: RouteState): Command {
  return { family: familyOf(route.subnet.address), line: `route ${verb} ${textOf(route)}` };
}

/** Formats a route in `ip route` syntax. Equal routes yield equal text. */
function textOf({ subnet, table, device, via, source, metric, mtuBytes }: RouteState): string {
  return [
    formatIpCidr(subnet),
    ...(via === undefined ? [] : [`via ${formatIp(via)}`]),
    ...(device === undefined ? [] : [`dev ${device}`]),
    `table ${table}`,
    ...(source === undefined ? [] : [`src ${formatIp(source)}`]),
    `metric ${metric}`,
    ...(mtuBytes === undefined ? [] : [`mtu ${mtuBytes}`]),
  ].join(' ');
}

function ruleCommand(verb: 'add' | 'del', rule: RoutingRule): Command {
  return { family: rule.family, line: `rule ${verb} ${ruleTextOf(rule).slice(2)}` };
}

function replyRule(gateway: Ip): RoutingRule {
  const place = { table: REPLY_TABLE, priority: REPLY_PRIORITY };
  return { family: familyOf(gateway), from: gateway, ...place };
}

function reachRule(family: 4 | 6): RoutingRule {
  return { family, input: 'lo', table: REACH_TABLE, priority: REACH_PRIORITY };
}

/** Formats a rule as its address family, followed by the rule in `ip rule` syntax. */
function ruleTextOf({ family, from, input, table, priority }: RoutingRule): string {
  return [
    `${family}`,
    ...(from === undefined ? [] : [`from ${formatIp(from)}`]),
    ...(input === undefined ? [] : [`iif ${input}`]),
    `lookup ${table} priority ${priority}`,
  ].join(' ');
}

function isOwnRule({ table, priority }: RoutingRule): boolean {
  const isReply = table === REPLY_TABLE && priority === REPLY_PRIORITY;
  return isReply || (table === REACH_TABLE && priority === REACH_PRIORITY);
}

function familyOf(ip: Ip): 4 | 6 {
  return isIpv6(ip) ? 6 : 4;
}
