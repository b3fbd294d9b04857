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
import { HOST_PORT_SUBNET } from '../tables/task-port-address.ts';

/** Table of the routes for answers to tasks on networks that the host does not reach. */
const ANSWER_TABLE = 4789;
/** Priority of its rules: before those of the kernel's tables, which begin at 32,766. */
const ANSWER_PRIORITY = 4789;
/**
 * Table of the networks that the host reaches. Its rule is for packets of this host alone: what the host
 * forwards finds no route into a network, also while nftables has no rules.
 */
const REACH_TABLE = 4790;
/** Priority of that rule: directly before the main table, and after an administrator's own rules. */
const REACH_PRIORITY = 32_765;
/** Behind what the kernel and network managers give their routes: of two with one prefix, theirs counts. */
const ROUTE_METRIC = 4789;
/** A default route may be given as two halves: what is as wide as that is no claim on a network. */
const EVERYTHING_PREFIX_MAX = 1;

/**
 * The next hop of all that the host routes into the mesh: nobody's addresses, whose MAC is the gateway's. With
 * it the host needs one neighbour for all tasks. The IPv4 one stands for port 0, which no service has.
 */
export const NEXT_HOP: Ip = parseCidr(HOST_PORT_SUBNET).address;
export const NEXT_HOP6: Ip = linkLocalOf(GATEWAY_MAC).toIp();

/** The interface by which the host reaches networks. */
export interface InterfaceSettings {
  readonly device: string;
  /** Its own address on the ingress network, by which the host's packets leave. */
  readonly address: Ip;
  /** The ingress network. */
  readonly subnet: IpCidr;
  /** The same of IPv6; absent on a host without it. */
  readonly ipv6?: { readonly address: Ip; readonly subnet: IpCidr };
  /** MTU of it, and of interfaces on encrypted networks. */
  readonly mtuBytes: number;
  readonly encryptedMtuBytes: number;
}

/** A network whose addresses the host has another use for. */
export interface NetworkConflict {
  readonly network: string;
  readonly subnet: string;
  /** What has them already: `eth0` or `10.0.0.0/8 via 192.168.1.1`. */
  readonly holder: string;
  /** Whether tasks of this host can ask for names all the same. */
  readonly hasNames: boolean;
}

/** The addresses, routes and rules that the host needs for networks, on one interface. */
export interface WantedRoutes {
  readonly gateways: ReadonlySet<Ip>;
  /** Routes, keyed by their text. */
  readonly routes: ReadonlyMap<string, RouteState>;
  /** Rules, keyed by their text. */
  readonly rules: ReadonlyMap<string, RoutingRule>;
}

/** Commands for `ip -batch`, by family: removals before additions. */
export interface HostRouteCommands {
  readonly commands: readonly string[];
  readonly commands6: readonly string[];
}

/** How the host comes to what it is to have. */
export interface HostRoutePlan extends HostRouteCommands {
  readonly wanted: WantedRoutes;
  readonly conflicts: readonly NetworkConflict[];
  /** Addresses of gateways that are the host's when all is done. */
  readonly gateways: readonly Ip[];
}

/**
 * What is to be done so that the host answers for the gateways of `networks` and reaches those whose hosts do.
 * What the host has of its own stays: a network that meets an interface's addresses gets nothing, and one that
 * meets another route gets no route.
 *
 * @param state - What there is: what is missing of that is added, and what an earlier agent left is removed.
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
    for (const { subnet, gateway } of sidesOf(network, host)) {
      const holder = holderOf(subnet, host.device, state);
      if (holder !== undefined) {
        const text = formatIpCidr(subnet);
        conflicts.push({ network: network.name, subnet: text, ...holder });
        if (!holder.hasNames) continue;
      }
      gateways.add(gateway);
      if (network.ingress) continue; // routed for published ports anyway
      const isReached = network.hostReach === true && holder === undefined;
      addRule(isReached ? reachRule(familyOf(gateway)) : answerRule(gateway));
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

/** Plans the commands that turn `state` into what the host needs for networks. */
export function planDifferences(
  wanted: WantedRoutes,
  host: InterfaceSettings,
  state: RoutingState,
): HostRouteCommands {
  return byFamily(commandsFor(wanted, host, state));
}

/** Takes away what was made for networks and does not go with the interface. */
export function planRemoval({ rules }: RoutingState): HostRouteCommands {
  return byFamily(rules.filter(isOwnRule).map((rule) => ruleCommand('del', rule)));
}

function byFamily(commands: readonly Command[]): HostRouteCommands {
  const { v4 = [], v6 = [] } = Object.groupBy(commands, ({ family }) => `v${family}` as const);
  return { commands: v4.map(({ line }) => line), commands6: v6.map(({ line }) => line) };
}

function sidesOf(
  { subnet, gateway, subnet6, gateway6 }: NetworkAssignment,
  { ipv6 }: InterfaceSettings,
): readonly { readonly subnet: IpCidr; readonly gateway: Ip }[] {
  const side = { subnet: parseCidr(subnet), gateway: parseIpv4(gateway) };
  if (subnet6 === undefined || gateway6 === undefined || ipv6 === undefined) return [side];
  return [side, { subnet: parseIpv6Cidr(subnet6), gateway: parseIpv6(gateway6) }];
}

/** What of the host's own has addresses of `subnet`; the widest claim first. */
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
      one.subnet.prefix > EVERYTHING_PREFIX_MAX &&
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
    table: how.isReached ? REACH_TABLE : ANSWER_TABLE,
    device,
    via: ipv6 ? NEXT_HOP6 : NEXT_HOP,
    ...(how.isReached && source !== undefined ? { source } : {}),
    metric: ROUTE_METRIC,
    ...(isSmaller ? { mtuBytes: encryptedMtuBytes } : {}),
  };
}

/** A command and the family that it is about. */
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

/** Values of `all` whose keys `others` lacks. */
function missing<Value>(
  all: ReadonlyMap<string, Value>,
  others: ReadonlyMap<string, Value>,
): Value[] {
  return Array.from(all)
    .filter(([key]) => !others.has(key))
    .map(([, value]) => value);
}

/** Nothing leaves by it that was not bound to it: it is deprecated, and an IPv4 one of the link's scope. */
function addressText(ip: Ip): string {
  const kind = isIpv6(ip) ? 'nodad' : 'scope link';
  return `${formatIp(ip)}/${isIpv6(ip) ? 128 : 32} ${kind} preferred_lft 0`;
}

function routeCommand(verb: 'del' | 'replace', route: RouteState): Command {
  return { family: familyOf(route.subnet.address), line: `route ${verb} ${textOf(route)}` };
}

/** As `ip route` takes it; the same text for the same route. */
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

function answerRule(gateway: Ip): RoutingRule {
  const place = { table: ANSWER_TABLE, priority: ANSWER_PRIORITY };
  return { family: familyOf(gateway), from: gateway, ...place };
}

function reachRule(family: 4 | 6): RoutingRule {
  return { family, input: 'lo', table: REACH_TABLE, priority: REACH_PRIORITY };
}

/** The family, and the rule as `ip rule` takes it. */
function ruleTextOf({ family, from, input, table, priority }: RoutingRule): string {
  return [
    `${family}`,
    ...(from === undefined ? [] : [`from ${formatIp(from)}`]),
    ...(input === undefined ? [] : [`iif ${input}`]),
    `lookup ${table} priority ${priority}`,
  ].join(' ');
}

function isOwnRule({ table, priority }: RoutingRule): boolean {
  const isAnswer = table === ANSWER_TABLE && priority === ANSWER_PRIORITY;
  return isAnswer || (table === REACH_TABLE && priority === REACH_PRIORITY);
}

function familyOf(ip: Ip): 4 | 6 {
  return isIpv6(ip) ? 6 : 4;
}
