import { formatIpv4, type Ipv4, parseIpv4 } from '../../core/net/address.ts';
import { cidrOfOne, formatIpCidr, type IpCidr, parseIpCidr } from '../../core/net/cidr.ts';
import { formatIp, type Ip, type Ipv6, isIpv6 } from '../../core/net/ip.ts';
import { ENGINE_RESOLVER, ENGINE_RESOLVER_MARK } from '../docker/embedded-dns.ts';
import { neighborSysctls } from '../linux/netns.ts';
import { writeSysctls } from '../linux/sysctls.ts';
import { runCommand } from '../process.ts';
import { requireLink, setLink } from '../routing/links.ts';
import { ignoring } from '../routing/netlink.ts';
import {
  addRule,
  defaultVia,
  deleteRoute,
  deleteSourceRules,
  familyOf,
  findGatewayLink,
  hasRoute,
  MAIN_TABLE,
  type Route,
  replaceRoute,
  setSourceRules,
} from '../routing/route-changes.ts';
import { setNoqueue } from '../routing/tc-filters.ts';
import { baseChain, chain, renderTableParts, renderTableRemoval } from './nft-syntax.ts';
import { isForbiddenRule } from './packet-writes.ts';

/** Routing table for replies through a container's `eth0`. `eth1` has the next, and so on. */
export const ANSWER_TABLE = 4_789;

/**
 * Timeout for a DNS response from weft, after which containers fall back to Docker's embedded DNS
 * server. A running agent always responds sooner.
 */
const UNANSWERED_SECONDS = 10;
/**
 * Interval after which containers retry weft's DNS server, having fallen back to Docker's. A
 * starting agent reloads the nftables rules, which ends the interval early.
 */
const UNANSWERED_RETRY_SECONDS = 120;
/** Timeout after which replies to a silent UDP client take the default route again. */
const CLIENT_TIMEOUT_SECONDS = 180;
/** Maximum number of remembered UDP clients per address family. */
const CLIENTS_MAX = 65_535;
/** Conntrack zones of translated UDP replies. They lie above the zones of the CNI plugin. */
const REPLY_ZONES = { first: 60_000, count: 5_000 } as const;

/** Address that only a default route reaches (RFC 5737). */
const FAR_ADDRESS = parseIpv4('198.51.100.1');

/** Kernel settings of an interface that control IPv6 autoconfiguration. */
const AUTOCONF6 = ['accept_ra', 'autoconf', 'router_solicitations', 'accept_dad'];

/** Container interface on an overlay network, after the engine has configured it. */
export interface ContainerInterface {
  /** Interface name, such as `eth0`. */
  readonly name: string;
  readonly address: Ipv4;
  readonly address6?: Ipv6;
  /** Gateway address of the overlay network. */
  readonly gateway: Ipv4;
  readonly gateway6?: Ipv6;
  /** True if the interface is a multiqueue TAP. weft sets the qdisc of such a TAP to `noqueue`. */
  readonly hasManyQueues: boolean;
  /** True if the container is also on a bridge whose other containers may call its published ports. */
  readonly isOnBridge?: boolean;
}

/** Redirection of a container's DNS queries to the gateway of a network. */
export interface NameRedirect {
  /**
   * DNS queries to redirect to weft. The value `container` selects the container's queries to
   * Docker's embedded DNS server. A list of addresses selects the queries that Docker's server
   * forwards to those resolvers from the container's namespace.
   */
  readonly queries: readonly Ip[] | 'container';
  /** Resolvers that are asked from the container's namespace, and so need their real routes. */
  readonly upstreams?: readonly Ip[];
  /** Name of the container's interface on the overlay network. */
  readonly device: string;
  readonly gateway: Ipv4;
  readonly gateway6?: Ipv6;
  /** Source address of redirected DNS queries, after SNAT. */
  readonly address: Ipv4;
  readonly address6?: Ipv6;
}

/**
 * Adds the policy routing and sysctls that the engine does not set in a container's namespace.
 * Replies then leave through the network that the request arrived on, regardless of the default
 * route. Idempotent.
 *
 * @param netnsPath - Path of the container's network namespace.
 * @throws {Error} if the namespace or the interface no longer exists
 */
export async function setUpContainer(netnsPath: string, link: ContainerInterface): Promise<void> {
  const { name, address, address6, gateway, gateway6, hasManyQueues } = link;
  const { index } = await requireLink(name, netnsPath);
  await acceptClients(netnsPath, name);
  const autoconf = AUTOCONF6.map((key) => `ipv6/conf/${name}/${key}`);
  if (address6 !== undefined) await writeSettings(netnsPath, autoconf, '0');
  await writeSysctls(neighborSysctls(name, address6 !== undefined), netnsPath);
  const table = answerTableOf(name);
  const bridge =
    link.isOnBridge === true ? await findGatewayLink(FAR_ADDRESS, netnsPath) : undefined;
  const isOverlay = bridge === undefined || bridge.device === index;
  await routeReplies(
    netnsPath,
    address,
    { ...defaultVia(gateway), index, table },
    isOverlay ? [] : [bridge.subnet],
  );
  if (address6 !== undefined && gateway6 !== undefined) {
    await routeReplies(netnsPath, address6, { ...defaultVia(gateway6), index, table });
  }
  if (hasManyQueues) await setNoqueue(index, netnsPath);
}

/**
 * Adds the {@link udpReplies} of an interface, and keeps the known clients. `network` has its
 * subnets in CIDR notation. Throws if the namespace or the interface is gone.
 */
export async function setUpUdpReplies(
  netnsPath: string,
  { name, address, address6 }: Pick<ContainerInterface, 'name' | 'address' | 'address6'>,
  network: { readonly subnet: string; readonly subnet6?: string },
): Promise<void> {
  const families = [
    { address, subnet: parseIpCidr(network.subnet) },
    ...(address6 === undefined || network.subnet6 === undefined
      ? []
      : [{ address: address6, subnet: parseIpCidr(network.subnet6) }]),
  ];
  const { index } = await requireLink(name, netnsPath);
  const table = `table inet ${replyTableOf(address)}`;
  await loadUdpReplies(
    netnsPath,
    { index, families, routingTable: answerTableOf(name) },
    (rules) => `add ${table}\nflush ${table}\n${table} {\n${rules}}\n`,
  );
}

/** Interface through which a container replies to UDP clients. */
interface ReplyingInterface {
  readonly index: number;
  readonly families: readonly { readonly address: Ip; readonly subnet: IpCidr }[];
  /** Routing table whose default route leads through the interface. */
  readonly routingTable: number;
}

/** Runs the commands that `render` makes of an interface's {@link udpReplies}. */
export async function loadUdpReplies(
  netnsPath: string,
  link: ReplyingInterface,
  render: (rules: string) => string,
): Promise<void> {
  try {
    await runNft(netnsPath, render(udpReplies(link, 'rewrite')));
  } catch (error) {
    if (!isForbiddenRule(error)) throw error;
    // These routing rules need no removal: only the interface's nftables rules set the mark.
    const table = link.routingTable;
    const marked = { mark: { value: table, mask: 0xffff_ffff }, table, priority: ANSWER_TABLE - 2 };
    for (const { address } of link.families) {
      await addRule({ ...marked, family: familyOf(address) }, netnsPath).catch(ignoring('EEXIST'));
    }
    await runNft(netnsPath, render(udpReplies(link, 'translate')));
  }
}

function answerTableOf(device: string): number {
  return ANSWER_TABLE + Number(/\d+$/.exec(device)?.[0] ?? 0);
}

function replyTableOf(address: Ipv4): string {
  return `weft-${formatIpv4(address)}`;
}

/** Runs `nft` in another namespace, and returns its output. */
export function runNft(netnsPath: string, commands: string): Promise<string> {
  return runCommand(['nsenter', `--net=${netnsPath}`, '--', 'nft', commands]);
}

/**
 * Disables reverse-path filtering, because client packets arrive on the overlay interface while
 * the default route may use another interface.
 */
export async function acceptClients(netnsPath: string, device: string): Promise<void> {
  await writeSettings(netnsPath, ['ipv4/conf/all/rp_filter', `ipv4/conf/${device}/rp_filter`], '0');
}

/**
 * Lets a container reach its own addresses. Nomad leaves `lo` down for tasks without a container
 * engine, and Docker turns off IPv6 on `lo` in a container without networks.
 */
export async function enableLoopback(netnsPath: string, hasIpv6: boolean): Promise<void> {
  await setLink('lo', { isUp: true }, netnsPath);
  if (hasIpv6) await writeSettings(netnsPath, ['ipv6/conf/lo/disable_ipv6'], '0');
}

async function routeReplies(
  netnsPath: string,
  from: Ip,
  route: Route,
  bridges: readonly IpCidr[] = [],
): Promise<void> {
  await replaceRoute(route, netnsPath);
  // The policy rules override only the default route. Specific routes still apply to replies.
  const specific = { table: MAIN_TABLE, priority: ANSWER_TABLE, suppressedPrefix: 0 };
  const others = { table: route.table, priority: ANSWER_TABLE + 1 };
  // A client of a published port keeps its address, and every host's bridge has the same subnet.
  const clients = bridges.map((to) => ({ to, table: route.table, priority: ANSWER_TABLE - 1 }));
  await setSourceRules(netnsPath, from, [...clients, specific, others]);
}

/** Writes one value to kernel settings below /proc/sys/net. */
function writeSettings(netnsPath: string, keys: readonly string[], value: string): Promise<void> {
  return writeSysctls(Object.fromEntries(keys.map((key) => [`net/${key}`, value])), netnsPath);
}

/** Removes the rules of an interface that leaves its container. */
export async function clearContainer(
  netnsPath: string,
  { address, address6 }: Pick<ContainerInterface, 'address' | 'address6'>,
): Promise<void> {
  await deleteSourceRules(netnsPath, address);
  if (address6 !== undefined) await deleteSourceRules(netnsPath, address6);
  await runNft(netnsPath, renderTableRemoval(replyTableOf(address)));
}

/**
 * Redirects a container's DNS queries to the gateway, in place of any earlier redirection.
 * Undefined only removes that one. Throws if the namespace no longer exists.
 */
export async function redirectNames(
  netnsPath: string,
  redirect: NameRedirect | undefined,
): Promise<void> {
  if (redirect !== undefined) await prepareRedirect(netnsPath, redirect);
  await runNft(netnsPath, renderRedirect(redirect));
}

async function prepareRedirect(netnsPath: string, redirect: NameRedirect): Promise<void> {
  const { queries, upstreams = [], device, gateway, gateway6 } = redirect;
  const routeTo = (to: Ip): Route | undefined => {
    const via = isIpv6(to) ? gateway6 : gateway;
    return via === undefined ? undefined : { subnet: cidrOfOne(to), via, table: MAIN_TABLE };
  };
  // An earlier redirection may have added such a route before the engine added the default one.
  for (const route of upstreams.flatMap((to) => routeTo(to) ?? [])) {
    await deleteRoute(route, netnsPath).catch(() => {});
  }
  if (queries === 'container') {
    // The queries come from 127.0.0.1, and without `route_localnet` could only go to loopback.
    await writeSettings(netnsPath, [`ipv4/conf/${device}/route_localnet`], '1');
    return;
  }
  // Without a route to the resolver, a DNS query would fail before it reaches the NAT rules.
  // Link-local resolvers already have a route.
  for (const to of queries) {
    const route = routeTo(to);
    if (route === undefined || (await hasRoute(netnsPath, to))) continue;
    // A resolver that cannot get a route must not prevent the redirection of the others.
    await replaceRoute(route, netnsPath).catch(() => {});
  }
}

export function renderRedirect(redirect: NameRedirect | undefined): string {
  const cleared = renderTableRemoval('weft');
  if (redirect === undefined) return cleared;
  const { queries } = redirect;
  const table = queries === 'container' ? ofContainer(redirect) : ofEngine(redirect, queries);
  return table === undefined ? cleared : cleared + renderTableParts('weft', [table]);
}

const DNS = 'meta l4proto { tcp, udp } th dport 53';
/** Match of the queries that weft has not itself sent from the container's namespace. */
const NOT_OURS = `meta mark != 0x${ENGINE_RESOLVER_MARK.toString(16)}`;

/**
 * Renders the rules that send replies to UDP clients back through the interface. A socket without
 * a bound address takes its source address from the default route, which may belong to another
 * network. The rules correct that address, and the routing rules then select the interface.
 *
 * @param method - `translate` is for a namespace whose rules must not write to packets. It routes a
 *   reply by a mark, and corrects it with NAT. That needs a conntrack zone of its own, because the
 *   request's connection already has the resulting addresses and ports.
 */
function udpReplies(
  { index, families, routingTable: mark }: ReplyingInterface,
  method: 'rewrite' | 'translate',
): string {
  const zone = REPLY_ZONES.first + (index % REPLY_ZONES.count);
  const parts = families.map(({ address, subnet }) => {
    const [ip, type] = isIpv6(address) ? ['ip6', 'ipv6_addr'] : ['ip', 'ipv4_addr'];
    const name = `${ip}-clients`;
    const client = `@${name} { ${ip} saddr . udp sport . udp dport }`;
    const limits = `size ${CLIENTS_MAX}; flags dynamic,timeout; timeout ${CLIENT_TIMEOUT_SECONDS}s`;
    const own = formatIp(address);
    const correction =
      method === 'rewrite' ? `set ${own}` : `!= ${own} ct zone set ${zone} meta mark set ${mark}`;
    return {
      set: `  set ${name} {\n    type ${type} . inet_service . inet_service; ${limits};\n  }\n`,
      arrivals: [
        `iif ${index} ${ip} saddr != ${formatIpCidr(subnet)} update ${client}`,
        `iif != ${index} delete ${client}`,
      ],
      reply: `${ip} daddr . udp dport . udp sport @${name} ${ip} saddr ${correction}`,
      snat: `ct zone ${zone} snat ${ip} to ${own}`,
    };
  });
  const arrivals = parts.flatMap((part) => part.arrivals);
  const replies = parts.map((part) => part.reply);
  const snat = parts.map((part) => part.snat);
  return [
    ...parts.map(({ set }) => set),
    baseChain('arrivals', 'filter hook prerouting priority -300', arrivals),
    baseChain('replies', 'route hook output priority -301', replies),
    method === 'translate' ? baseChain('sources', 'nat hook postrouting priority 98', snat) : '',
  ].join('');
}

/**
 * Renders the nftables chains that intercept queries from Docker's embedded DNS server to the
 * upstream resolvers `servers`. Returns undefined if no resolver's queries can be redirected.
 */
function ofEngine(
  { gateway, gateway6, address, address6 }: NameRedirect,
  servers: readonly Ip[],
): string | undefined {
  const servers4 = servers.filter((server) => !isIpv6(server)).map(formatIp);
  const servers6 = servers.filter(isIpv6).map(formatIp);
  const [to4, from4] = [formatIpv4(gateway), formatIpv4(address)];
  const out: string[] = [];
  const post: string[] = [];
  if (servers4.length > 0) {
    out.push(`ip daddr { ${servers4.join(', ')} } ${NOT_OURS} ${DNS} dnat ip to ${to4}`);
    post.push(`ip daddr ${to4} ${DNS} snat ip to ${from4}`);
  }
  if (servers6.length > 0 && gateway6 !== undefined && address6 !== undefined) {
    out.push(`ip6 daddr { ${servers6.join(', ')} } ${NOT_OURS} ${DNS} dnat ip6 to ${gateway6}`);
    post.push(`ip6 daddr ${gateway6} ${DNS} snat ip6 to ${address6}`);
  }
  if (out.length === 0) return undefined;
  return (
    baseChain('output', 'nat hook output priority -100', out) +
    baseChain('postrouting', 'nat hook postrouting priority 100', post)
  );
}

/**
 * Renders the nftables chains that divert a container's DNS queries from Docker's embedded DNS
 * server to weft. The chains run before Docker's rules (priority -100), and the first matching NAT
 * rule wins.
 *
 * If weft stops responding, queries fall back to Docker's server. Two nftables sets detect this
 * case. `asked` is non-empty from the first unanswered query until a response arrives. `recent` is
 * non-empty only for the first {@link UNANSWERED_SECONDS} seconds of that period.
 */
function ofContainer({ device, gateway, address }: NameRedirect): string {
  const [to, from] = [formatIpv4(gateway), formatIpv4(address)];
  const set = (name: string, seconds: number): string =>
    `  set ${name} {\n    type ipv4_addr; size 16; flags dynamic,timeout; timeout ${seconds}s;\n  }\n`;
  return [
    set('asked', UNANSWERED_RETRY_SECONDS),
    set('recent', UNANSWERED_SECONDS),
    baseChain('output', 'nat hook output priority -101', [
      `ip daddr ${ENGINE_RESOLVER} ${NOT_OURS} ${DNS} jump ask`,
    ]),
    chain('ask', [
      'ip daddr @asked ip daddr != @recent return',
      'ip daddr != @asked add @recent { ip daddr }',
      'add @asked { ip daddr }',
      `dnat ip to ${to}`,
    ]),
    baseChain('postrouting', 'nat hook postrouting priority 100', [
      `ip daddr ${to} ${DNS} snat ip to ${from}`,
    ]),
    baseChain('input', 'filter hook input priority 0', [
      `ip saddr ${to} meta l4proto { tcp, udp } th sport 53 delete @asked { ct original ip daddr }`,
    ]),
    // `route_localnet` would otherwise expose the container's loopback services to the network.
    baseChain('prerouting', 'filter hook prerouting priority -300', [
      `iifname "${device}" ip daddr 127.0.0.0/8 drop`,
    ]),
  ].join('');
}
