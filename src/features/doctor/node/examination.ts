import { parseIp } from '../../../core/net/ip.ts';
import { markBitsOf } from '../../../core/net/mark-bits.ts';
import { mapConcurrently } from '../../../core/promises.ts';
import { readOwnSysctl } from '../../../io/linux/sysctls.ts';
import { kernelPathMtu } from '../../../io/linux/udp-socket.ts';
import { hasIpsecPolicy } from '../../../io/routing/ipsec-policies.ts';
import { getLink } from '../../../io/routing/links.ts';
import { outgoingInterface } from '../../../io/routing/route-changes.ts';
import { readRoutingState, routesThrough } from '../../../io/routing/routing-state.ts';
import { isDefaultRoute } from '../../../ipam/address-space.ts';
import { sourceAddressOf } from '../../../node/files/identity.ts';
import { findUplinks } from '../../../node/host-network/uplinks.ts';
import type { Node } from '../../../node/node.ts';
import type { NodeOptions } from '../../../node/node-options.ts';
import {
  type Examination,
  type InspectedHost,
  ITEMS_MAX,
  type MemberFacts,
  type PathFacts,
  PEERS_MAX,
  unusedPathTo,
} from '../../../protocol/messages/doctor-examination.ts';
import { namesAddresses } from '../../diagnostics/node/name-lookup.ts';
import type { DoctorDeps } from './doctor-deps.ts';
import { type Exchange, lookupExchanges } from './firewall-drops.ts';
import { claimantsOf, inspectHost } from './host-inspection.ts';
import { lookupsOf, unansweredLookups } from './lookup-test.ts';
import { managerPortOf, PathTest } from './path-test.ts';
import { type RoutedPeer, routeTo } from './peer-route.ts';

/** Maximum number of peers that a node tests at a time. */
const PEERS_AT_ONCE = 32;
/** Maximum number of published ports against which to check the firewalls. */
const PUBLISHED_MAX = 16;
/** Maximum wait for a change that this node is applying. The doctor must also examine a stuck node. */
const CHANGE_WAIT_MS = 10_000;
/** Address that stands for a client behind a default route (RFC 5737). */
const FAR_CLIENT = parseIp('203.0.113.1');

/** Examines this host, and its paths to the known ones among the nodes. Throws after an abort. */
export async function examine(
  deps: DoctorDeps,
  options: NodeOptions,
  ids: ReadonlySet<string>,
  signal: AbortSignal,
): Promise<Examination> {
  // A half-applied change looks like a fault: a network's DNS sockets open before it has routes.
  await Promise.race([deps.node.work.idle, deps.node.scope.pause(CHANGE_WAIT_MS)]);
  const { identity, stateDir, runDir } = options;
  const known = deps.node.queries.nodes();
  const peers = known
    .filter(({ id, isSelf }) => ids.has(id) && !isSelf)
    .slice(0, PEERS_MAX)
    .map((peer) => routeTo(deps.node, peer));
  const lookups = lookupsOf(deps.node);
  const exchanges = [
    ...peers.flatMap((peer) => exchangesWith(deps, options, peer)),
    ...publishedExchanges(deps.node),
    ...lookups.flatMap((lookup) => lookupExchanges(lookup)),
  ];
  const { advertiseAddress: advertised, clusterId: key } = identity;
  const address = sourceAddressOf(identity);
  const [inspected, unanswered, tested] = await Promise.all([
    inspectHost(deps.reconciler, { address, advertised, exchanges, stateDir, runDir, key }),
    unansweredLookups(deps, lookups),
    mapConcurrently(peers, PEERS_AT_ONCE, async (peer) =>
      signal.aborted ? [] : [{ peer, path: await new PathTest(deps, peer, signal).run() }],
    ),
  ]);
  const host = { ...inspected, drops: inspected.drops.filter(({ role }) => role !== 'resolver') };
  const drops = inspected.drops.filter(({ role }) => role === 'resolver');
  const paths = await withLinkFacts(host, tested.flat());
  return {
    host,
    member: { ...(await memberFacts(deps, options)), lookups: { unanswered, drops } },
    paths,
  };
}

/** Lists all traffic between this node and a peer. */
function exchangesWith(deps: DoctorDeps, options: NodeOptions, routed: RoutedPeer): Exchange[] {
  const { advertiseAddress, gossipPort, dataPathPort } = options.identity;
  const { id, address: advertised, port, wireAddress, unusedAddress, isEncrypted } = routed;
  const ownFastPort = isEncrypted ? undefined : deps.node.fastPath.port;
  const vtep = deps.node.paths.vtepOf(id);
  const peer = { id, address: wireAddress, advertised };
  const both = (
    kind: Omit<Exchange, 'role' | 'port'>,
    own?: number,
    other?: number,
  ): Exchange[] => [
    ...(own === undefined ? [] : [{ ...kind, peer, role: 'server', port: own } as const]),
    ...(other === undefined ? [] : [{ ...kind, peer, role: 'client', port: other } as const]),
  ];
  const [tcp, udp] = [{ protocol: 'tcp' }, { protocol: 'udp' }] as const;
  const data = both({ ...udp, isTunnel: true }, dataPathPort, vtep?.port ?? dataPathPort);
  // The probes for a direct path use the data path port.
  const direct = unusedAddress && { id: unusedPathTo(id), address: unusedAddress, advertised };
  return [
    ...both(tcp, managerPortOf(deps, advertiseAddress), managerPortOf(deps, advertised)),
    ...both(tcp, gossipPort, port),
    ...both(udp, gossipPort, port),
    ...data,
    ...(direct ? data.map((exchange) => ({ ...exchange, peer: direct })) : []),
    ...both({ ...udp, isTunnel: true }, ownFastPort, ownFastPort && vtep?.fastPathPort),
  ];
}

/** Lists the traffic of some published ports, as the forward hook sees that traffic after DNAT. */
function publishedExchanges({ assignments, publishedPorts }: Node): Exchange[] {
  const ofServices = assignments?.services.flatMap(({ ports }) => ports) ?? [];
  return [...ofServices, ...publishedPorts.ofTasks]
    .slice(0, PUBLISHED_MAX)
    .map(({ protocol, targetPort }) => ({ role: 'router', protocol, port: targetPort }));
}

/** Adds the route and the claimants of the address to each path on which a test has failed. */
async function withLinkFacts(
  { underlay }: InspectedHost,
  tested: readonly { readonly peer: RoutedPeer; readonly path: PathFacts }[],
): Promise<PathFacts[]> {
  if (underlay === undefined) return tested.map(({ path }) => path);
  const isSound = ({ path }: { path: PathFacts }): boolean =>
    path.gossipTcp.state === 'open' && path.data?.loss?.lost === 0;
  const failed = tested.filter((one) => !isSound(one));
  const addresses = failed.map(({ peer }) => peer.wireAddress);
  const [claims, routes] = await Promise.all([
    // A router may answer for the address that it translates, even if the host is down.
    claimantsOf(
      underlay,
      failed.map(({ peer }) => peer.unusedAddress ?? peer.wireAddress),
    ),
    mapConcurrently(addresses, 4, (address) => routeFault(underlay.device, address)),
  ]);
  return [
    ...tested.filter(isSound).map(({ path }) => path),
    ...failed.map(({ peer, path }, index) => ({
      ...path,
      ...(peer.unusedAddress ? { localClaimants: claims[index] } : { claimants: claims[index] }),
      route: routes[index],
    })),
  ];
}

/** Checks for a missing route, and for a route that strict reverse path filtering rejects. */
async function routeFault(device: string, address: string): Promise<PathFacts['route']> {
  if (kernelPathMtu(parseIp(address)) === undefined) return 'missing';
  if (address.includes(':') || settingOf(device, 'rp_filter') !== 1) return undefined;
  const index = await outgoingInterface(parseIp(address)).catch(() => undefined);
  return index === undefined || index === (await getLink(device))?.index ? undefined : 'rp-filter';
}

/**
 * Finds the uplinks whose reverse path filter ignores weft's marks. After DNAT, the filter looks for
 * a route from the VIP, which the host's source rules do not match.
 */
async function strictUplinks(): Promise<string[]> {
  const uplinks = findUplinks(await readRoutingState(undefined, isDefaultRoute), markBitsOf());
  const usual = await Promise.all(uplinks.map(({ device }) => routesThrough(device, [FAR_CLIENT])));
  return uplinks
    .filter(({ family }, index) => family === 4 && usual[index]?.[0] !== true)
    .map(({ device }) => device)
    .filter((one) => settingOf(one, 'rp_filter') === 1 && settingOf(one, 'src_valid_mark') === 0);
}

/** Reads an IPv4 setting of which the kernel uses the higher value: the interface's, or that of all. */
function settingOf(device: string, name: string): number {
  const values = ['all', device].map((one) => readOwnSysctl(`net/ipv4/conf/${one}/${name}`));
  return Math.max(...values.map(Number));
}

async function memberFacts(deps: DoctorDeps, options: NodeOptions): Promise<MemberFacts> {
  const { session, fastPath, publishedPorts, names } = deps.node;
  const { isActive, reason = fastPath.report.portReason } = fastPath.report;
  const source = parseIp(sourceAddressOf(options.identity));
  // An operator who encrypts the data path with IPsec has decided against the fast path port.
  const hasIpsec = await hasIpsecPolicy(source, options.identity.dataPathPort).catch(() => false);
  const isUsable = deps.node.assignments?.encryption !== 'all';
  const isWanted = options.fastPath !== 'off' && isUsable && !(isActive && hasIpsec);
  const hasPorts = publishedExchanges(deps.node).length > 0;
  const checks = await Promise.all(deps.node.features.all.map((one) => one.check?.() ?? []));
  return {
    checks: checks.flat().slice(0, ITEMS_MAX),
    managerState: deps.managerState(),
    sessionFailure: session.failure,
    isRefused: session.isUnknown || deps.node.claim.refusal !== undefined,
    clusterProblems: deps.clusterProblems?.().slice(0, ITEMS_MAX),
    unknownInterfaces: deps.unknownInterfaces().slice(0, ITEMS_MAX),
    certificate: deps.certificate.validity,
    fastPathPort: fastPath.port,
    fastPathFault: isWanted && reason !== undefined ? { reason, isActive } : undefined,
    ipv6Problem: deps.node.ipv6Problem,
    closedInterfaces: hasPorts ? publishedPorts.closedInterfaces.slice(0, ITEMS_MAX) : [],
    strictUplinks: hasPorts ? (await strictUplinks()).slice(0, ITEMS_MAX) : [],
    portConflicts: publishedPorts.conflicts.slice(0, ITEMS_MAX),
    networkConflicts: publishedPorts.networkConflicts.slice(0, ITEMS_MAX),
    names: (names === undefined ? [] : namesAddresses(names))
      .flatMap(({ address, failure }) => (failure === undefined ? [] : { address, failure }))
      .slice(0, ITEMS_MAX),
  };
}
