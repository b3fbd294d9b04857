// Finds the tasks and outages on the path of an exchange. Nothing else can excuse its failure.
import { PROXY_DELAY_MS, REACTION_MS } from './bounds.ts';
import type { Exchange } from './history.ts';
import { lossOf, type Outage, silencesNode } from './outages.ts';
import { drains, GUARDED, OUTSIDE } from './plan.ts';
import {
  complement,
  isWithin,
  NEVER,
  overlap,
  prolong,
  type Span,
  spanOf,
  uncovered,
} from './spans.ts';
import type { TaskLife, Timeline } from './timeline.ts';

/** Uncertainty of a fault's recorded start. An agent, for example, forwards while it shuts down. */
export const ONSET_MS = 2_000;
/** Causes of an outage after which another node takes a floating address. */
const FAILURES: readonly Outage['cause'][] = [
  'power-cut',
  'restore',
  'lost-state',
  'partition',
  'sigkill',
  'sigstop',
  'lost-leader',
  'lost-quorum',
];

export interface Path {
  /** Task that has served the exchange, or else all tasks that may have got it. */
  readonly servers: readonly TaskLife[];
  /** Time from which weft could not choose another task. {@link NEVER} without a handshake. */
  readonly boundMs: number;
  /** Time at which the last message left, or {@link NEVER}. */
  readonly sentMs: number;
  /** Outages of the nodes that keep the state of the connection: its entrance and its proxy. */
  readonly keeperOutages: readonly Outage[];
  readonly entryOutages: readonly Outage[];
  readonly proxyOutages: readonly Outage[];
  /** Outages of the servers that weft could not avoid. */
  readonly serverOutages: readonly Outage[];
  /** Outages of all three kinds, also the avoidable ones. */
  readonly outages: readonly Outage[];
  /** Times in which the client cannot enter the cluster. */
  readonly shut: readonly Span[];
  /** Times in which a barrier may refuse the client. */
  readonly closures: readonly Span[];
}

/** Checks whether an answer has shown a flow's task. Each HTTP request may get another task. */
export function isBoundToTask({ answer, route }: Exchange): boolean {
  return answer !== undefined && route.hostName === undefined;
}

/** Checks whether the client itself has chosen the task. */
export function isDirect({ route, address }: Exchange): boolean {
  return route.entrance === 'task' && address !== undefined;
}

export function pathOf(timeline: Timeline, exchange: Exchange): Path {
  const { client, route, answer, openedMs, askedMs } = exchange;
  const servers = serversOf(timeline, exchange);
  const connectedMs = exchange.connectedMs ?? (answer ? openedMs : NEVER);
  const sentMs = Math.max(connectedMs, askedMs);
  const boundMs = isBoundToTask(exchange) || isDirect(exchange) ? -NEVER : sentMs;
  const site = timeline.siteOf(timeline.task(client)?.node);
  const staysInSite =
    site !== undefined && servers.every(({ node }) => timeline.siteOf(node) === site);
  // Traffic within a site needs no uplink, until the leader gives up the site's tasks.
  const isOnPath = ({ cause, lostMs }: Outage) =>
    !(staysInSite && cause === 'cut-uplink' && lostMs === NEVER);
  const entryOutages = entryOutagesOf(timeline, exchange).filter(isOnPath);
  const ofServers = servers
    .flatMap(({ node, endedMs }) => timeline.outagesOf(node).filter((one) => one.fromMs <= endedMs))
    .filter(isOnPath);
  const proxies = route.hostName === undefined ? [] : proxyNodesOf(timeline, route, exchange);
  const ofProxies = proxies.flatMap((node) => timeline.outagesOf(node));
  const barrier = client === OUTSIDE ? 'restriction' : 'rule';
  const closures = (route.service === GUARDED ? timeline.closures(barrier) : []).map(
    ({ forbid, permit }) => ({
      fromMs: forbid.beganMs,
      toMs: permit?.succeededMs ?? permit?.atMs ?? NEVER,
    }),
  );
  // A removed host's proxy accepts connections while that host still answers for a floating address.
  const holders = holdersOf(timeline, route.host, { fromMs: connectedMs, toMs: connectedMs });
  const isUnaware = (outage: Outage) =>
    outage.cause === 'removal' && holders.includes(outage.node) && isWithin(connectedMs, outage);
  const proxyOutages = ofProxies.filter((one) => strikesAfter(one, connectedMs) || isUnaware(one));
  return {
    servers,
    boundMs,
    sentMs,
    entryOutages,
    proxyOutages,
    // A floating address moves, so the loss of its holder ends nothing.
    keeperOutages: [...(route.entrance === 'floating' ? [] : entryOutages), ...proxyOutages],
    serverOutages: ofServers.filter((outage) => strikesAfter(outage, boundMs)),
    outages: [...entryOutages, ...ofProxies, ...ofServers],
    shut:
      route.entrance === 'floating'
        ? floatingPauses(timeline, exchange, entryOutages, connectedMs)
        : entryOutages,
    closures,
  };
}

/** Checks whether a node could still accept a connection at a time. A slow agent does so in turns. */
function strikesAfter({ cause, fromMs, toMs }: Outage, atMs: number): boolean {
  return atMs <= (cause === 'slow-start' ? toMs : fromMs + ONSET_MS);
}

/** Returns the outages of the client's host, and of the node at which it enters the cluster. */
export function entryOutagesOf(timeline: Timeline, { client, route }: Exchange): Outage[] {
  const isEntry = (outage: Outage) =>
    route.entrance === 'floating'
      ? holdersOf(timeline, route.host, outage).includes(outage.node)
      : outage.node === timeline.entryOf({ client, route });
  // The host routes the packets of outside clients, and the answers of its DNS server. The faults of
  // its routing concern only IPv4.
  const isHit = (outage: Outage) =>
    silencesNode(outage) ||
    (client === OUTSIDE && route.family === 4) ||
    (outage.cause === 'vpn' && route.entrance === 'task');
  return timeline.outages.filter((one) => one.node === client || (isEntry(one) && isHit(one)));
}

export function holdersOf({ tenures }: Timeline, address: string, span: Span): string[] {
  return tenures
    .filter((one) => one.address === address && overlap(one, span))
    .map(({ node }) => node);
}

/** Returns the times in which an outage keeps a floating address from carrying a connection. */
function floatingPauses(
  timeline: Timeline,
  { route }: Exchange,
  ofHolders: readonly Outage[],
  connectedMs: number,
): Span[] {
  const { tenures, outages } = timeline;
  const served = tenures
    .filter(({ address }) => address === route.host)
    .flatMap((tenure) =>
      uncovered(
        tenure,
        ofHolders.filter(({ node }) => node === tenure.node),
      ),
    );
  const vacancies = complement(served).flatMap((span) => {
    const [first, second] = outages.filter((one) => overlap(one, span));
    if (first === undefined) return [];
    const mustMove = second === undefined && FAILURES.includes(first.cause);
    const dueMs = Math.max(span.fromMs, first.fromMs) + REACTION_MS;
    return mustMove ? { ...span, toMs: Math.min(span.toMs, dueMs) } : span;
  });
  // The next holder searches for an open connection, and needs the agents of the tasks for that.
  const searches = outages.filter(
    (one) => strikesAfter(one, connectedMs) && vacancies.some((span) => overlap(span, one)),
  );
  return [...vacancies, ...searches, ...ofHolders.filter(({ node }) => node === OUTSIDE)];
}

/**
 * Returns the nodes whose HTTP proxy may carry a connection. That is the node at which the connection
 * has opened, unless that node then lacked a proxy.
 */
export function proxyNodesOf(
  timeline: Timeline,
  route: { readonly host: string; readonly node?: string | undefined },
  { openedMs, connectedMs = openedMs }: Pick<Exchange, 'openedMs' | 'connectedMs'>,
): string[] {
  const opening = { fromMs: openedMs, toMs: connectedMs };
  const entries =
    route.node === undefined ? holdersOf(timeline, route.host, opening) : [route.node];
  const detours = entries.flatMap((node) => [
    ...timeline.operations.filter(({ operation }) => drains(operation, node)).map(spanOf),
    // HAProxy records nothing. The successor of a replaced one waits for its drain.
    ...timeline
      .outagesOf(node)
      .flatMap(lossOf)
      .map((loss) => prolong(loss, PROXY_DELAY_MS)),
  ]);
  const isAnywhere = entries.length === 0 || detours.some((span) => overlap(span, opening));
  return isAnywhere ? timeline.plan.nodes.map(({ name }) => name) : entries;
}

function serversOf(timeline: Timeline, exchange: Exchange): TaskLife[] {
  const { answer, route, address = '', askedMs, atMs } = exchange;
  if (isBoundToTask(exchange)) return [timeline.task(answer?.task)!];
  const started = timeline.tasksOf(route.service).filter(({ startedMs }) => startedMs <= atMs);
  if (isDirect(exchange)) {
    // A successor can get the address while the client waits.
    const owners = started.filter((task) => task.addresses.includes(address));
    return owners.filter((_, at) => (owners[at + 1]?.startedMs ?? NEVER) > exchange.openedMs);
  }
  // Peers keep a task that has lost its power until they find its node dead.
  return started.filter(
    ({ node, endedMs }) =>
      askedMs <= endedMs + REACTION_MS ||
      timeline
        .outagesOf(node)
        .some((outage) => isWithin(endedMs, outage) && askedMs <= outage.toMs),
  );
}
