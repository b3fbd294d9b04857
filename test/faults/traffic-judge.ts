// Decides whether the guarantees allow the failure of a connection, request or datagram. Only the
// tasks and nodes on its own path can excuse a failure.
import { type Exchange, eventsOf } from './history.ts';
import { GUARDED, OUTSIDE } from './plan.ts';
import {
  isBoundToTask,
  isPlanned,
  isWithin,
  NEVER,
  type Outage,
  overlap,
  RECOVERY_MS,
  type Span,
  type TaskLife,
  type Timeline,
} from './timeline.ts';

/** Time within which a working path answers, also on a busy machine. */
const PATIENCE_MS = 10_000;
/** Time within which a busy connection asks its next question. */
const NEXT_QUESTION_MS = 1_000;
/** Time for which a datagram or its answer can be on the way. */
const FLIGHT_MS = 1_000;

/** Tasks and outages on the path of one exchange. */
interface Path {
  readonly servers: readonly TaskLife[];
  readonly entryOutages: readonly Outage[];
  readonly proxyOutages: readonly Outage[];
  readonly serverOutages: readonly Outage[];
  /** Outages of all three kinds. */
  readonly outages: readonly Outage[];
  /** Times in which a barrier may refuse the client. */
  readonly closures: readonly Span[];
}

/**
 * Returns the guarantee that an exchange breaks, if any: 2 for a request or datagram that fails
 * without a fault on its path, and otherwise 1.
 */
export function guaranteeBrokenBy(timeline: Timeline, exchange: Exchange): 1 | 2 | undefined {
  if (exchange.outcome === 'answered' || entersAtOldAgent(timeline, exchange)) return undefined;
  const path = pathOf(timeline, exchange);
  if (isAllowed(timeline, exchange, path) || leavesOldContainer(timeline, exchange, path)) {
    return undefined;
  }
  const isEstablished = isBoundToTask(exchange) && exchange.style !== 'datagram';
  return isEstablished || faultsDuring(exchange, path.outages).length > 0 ? 1 : 2;
}

function pathOf(timeline: Timeline, exchange: Exchange): Path {
  const servers = timeline.serversOf(exchange);
  const site = timeline.siteOf(timeline.task(exchange.client)?.node);
  const staysInSite =
    site !== undefined && servers.every(({ node }) => timeline.siteOf(node) === site);
  // Traffic within a site needs no uplink, until the leader gives up the site's tasks.
  const isOnPath = ({ cause, lostMs }: Outage) =>
    !(staysInSite && cause === 'cut-uplink' && lostMs === NEVER);
  const entryOutages = timeline.entryOutages(exchange).filter(isOnPath);
  const serverOutages = servers.flatMap(({ node }) => timeline.outagesOf(node)).filter(isOnPath);
  const barrier = exchange.client === OUTSIDE ? 'restriction' : 'rule';
  const closures = (exchange.route.service === GUARDED ? timeline.closures(barrier) : []).map(
    ({ forbid, permit }) => ({
      fromMs: forbid.beganMs,
      toMs: permit?.succeededMs ?? permit?.atMs ?? NEVER,
    }),
  );
  const proxyOutages = timeline.proxyOutages(exchange);
  const outages = [...new Set([...entryOutages, ...proxyOutages, ...serverOutages])];
  return { servers, entryOutages, proxyOutages, serverOutages, outages, closures };
}

/** Checks whether the last release has balanced the flow. That release resets it without a need. */
function entersAtOldAgent(timeline: Timeline, exchange: Exchange): boolean {
  const { client, route, answer, askedMs } = exchange;
  const entries =
    route.entrance === 'floating'
      ? timeline.plan.nodes.map(({ name }) => name)
      : [route.node ?? timeline.task(client)?.node ?? ''];
  const sinceMs = Math.min(answer?.atMs ?? NEVER, askedMs);
  return entries.some((node) => sinceMs < timeline.upgradedMs(node));
}

/** Checks whether the last release has let a container's UDP reply take the engine's network. */
function leavesOldContainer(timeline: Timeline, exchange: Exchange, { servers }: Path): boolean {
  const { route, style, outcome, askedMs } = exchange;
  if (style !== 'datagram' || outcome !== 'misdirected') return false;
  const isContainer = timeline.service(route.service)?.runtime === 'container';
  return isContainer && servers.some(({ node }) => askedMs < timeline.upgradedMs(node));
}

function isAllowed(timeline: Timeline, exchange: Exchange, path: Path): boolean {
  const { style, outcome, atMs } = exchange;
  // A client discards a datagram from a wrong address, so that datagram counts as lost.
  if (style === 'datagram') return mayLoseDatagram(timeline, exchange, path);
  if (outcome === 'misdirected') return false;
  const fatalMs = firstFatalMs(timeline, exchange, path);
  if (outcome === 'late' || outcome === 'unanswered') {
    const blocked = [...path.outages, ...gapsOf(timeline, exchange), ...heldSpans(timeline, path)];
    return !hasHung(timeline, exchange, [...blocked, { fromMs: fatalMs, toMs: NEVER }]);
  }
  return fatalMs <= atMs || (outcome !== 'broken' && mayRefuse(timeline, exchange, path));
}

/** Returns the time from which guarantee 1 no longer protects a connection. */
function firstFatalMs(timeline: Timeline, exchange: Exchange, path: Path): number {
  const { answer, openedMs, atMs, route, client } = exchange;
  const doubtful = { fromMs: answer?.atMs ?? openedMs, toMs: atMs };
  // A floating address moves, so the loss of its holder ends nothing.
  const entryOutages = route.entrance === 'floating' ? [] : path.entryOutages;
  const losses = [...entryOutages, ...path.proxyOutages, ...path.serverOutages].map(
    ({ lostMs, toMs }) => ({
      fromMs: lostMs,
      toMs,
    }),
  );
  return Math.min(
    timeline.task(client)?.lostMs ?? NEVER,
    ...path.servers.map(({ lostMs }) => lostMs),
    // A planned stop may end a connection that outlasts the drain, but must fail no request.
    ...(isBoundToTask(exchange) ? path.servers.map(({ endedMs }) => endedMs) : []),
    ...[...losses, ...path.closures]
      .filter((span) => overlap(span, doubtful))
      .map(({ fromMs }) => fromMs),
  );
}

/**
 * Checks whether a client has waited although its path was free. TCP doubles its timeout, so the
 * next retransmission can take as long as the wait so far. If an outage has delayed the previous
 * answer, TCP takes that delay for a round trip, and starts with a timeout of that length.
 */
function hasHung(timeline: Timeline, exchange: Exchange, blocked: readonly Span[]): boolean {
  const { client, sourcePort, openedMs, askedMs, atMs } = exchange;
  const previous = eventsOf(timeline.history, 'exchange').find(
    (one) =>
      one.outcome === 'late' &&
      one.client === client &&
      one.sourcePort === sourcePort &&
      one.openedMs === openedMs &&
      one.atMs <= askedMs &&
      one.atMs > askedMs - NEXT_QUESTION_MS,
  );
  const mayLose = blocked.some((span) => isWithin(askedMs, span));
  const timeoutMs = previous !== undefined && mayLose ? previous.atMs - previous.askedMs : 0;
  let freeMs = askedMs;
  const spans = [...blocked, { fromMs: atMs, toMs: NEVER }].sort((a, b) => a.fromMs - b.fromMs);
  for (const { fromMs, toMs } of spans) {
    if (fromMs - freeMs > freeMs - askedMs + timeoutMs + PATIENCE_MS) return true;
    freeMs = Math.max(freeMs, toMs);
  }
  return false;
}

/** Checks whether a fault has left a new connection without an entrance, or without any task. */
function mayRefuse(timeline: Timeline, exchange: Exchange, path: Path): boolean {
  const { route, askedMs, atMs } = exchange;
  const isToOneTask = route.entrance === 'task' && exchange.address !== undefined;
  const gaps = [...gapsOf(timeline, exchange), ...(isToOneTask ? blindStarts(timeline, path) : [])];
  // The proxy's node is the entrance of the connection to the task.
  const entrances = [...path.entryOutages, ...path.proxyOutages];
  return (
    faultsDuring(exchange, isToOneTask ? path.outages : entrances).length > 0 ||
    gaps.some((gap) => overlap(gap, { fromMs: askedMs, toMs: atMs }))
  );
}

/**
 * Returns the times in which a new task gets traffic before it listens. The last release neither
 * announces unpublished ports nor waits for them.
 */
function blindStarts(timeline: Timeline, { servers }: Path): Span[] {
  return servers.flatMap(({ service, node, startedMs, readyMs }) => {
    const isOld = (name: string) => timeline.upgradedMs(name) > startedMs;
    const others = timeline.tasks.filter(
      (task) => task.service === service && task.readyMs < startedMs && startedMs < task.endedMs,
    );
    const isBlind = isOld(node) || (others.length > 0 && others.every((task) => isOld(task.node)));
    const isPublished = timeline.service(service)?.publishedPort !== undefined;
    return isBlind && !isPublished ? { fromMs: startedMs, toMs: readyMs } : [];
  });
}

/**
 * Returns the times at which another node opens a flow for a socket that asks several nodes. The
 * task's node takes that for a move of the client, and sends the outstanding replies there.
 */
function apparentMoves(timeline: Timeline, { route, outcome }: Exchange): Span[] {
  if (route.entrance !== 'published' || outcome !== 'misdirected') return [];
  const tasks = timeline.tasks.filter(({ service }) => service === route.service);
  return [
    ...timeline.outages.filter((outage) => !isPlanned(outage) || outage.lostMs < NEVER),
    ...tasks.map(endOf),
  ];
}

/** Returns the time in which the flows of a task go to other tasks. */
function endOf({ lostMs, endedMs }: TaskLife): Span {
  return { fromMs: Math.min(lostMs, endedMs), toMs: endedMs + RECOVERY_MS };
}

function mayLoseDatagram(timeline: Timeline, exchange: Exchange, path: Path): boolean {
  const { askedMs, client, route } = exchange;
  // Packets wait for a restarting agent. But the next agent cannot decrypt them, and a floating
  // address takes no queue along.
  const entry = route.node ?? timeline.task(client)?.node;
  const isFragile =
    timeline.service(route.service)?.network === 'encrypted' ||
    path.servers.some(({ node }) => timeline.encrypts(entry, node, askedMs)) ||
    route.entrance === 'floating';
  const ends = [...path.servers, timeline.task(client)!].map(endOf);
  return [
    ...path.outages.filter((outage) => isFragile || !isPlanned(outage) || outage.lostMs < NEVER),
    ...[...ends, ...path.closures, ...gapsOf(timeline, exchange), ...heldSpans(timeline, path)],
    ...(exchange.answer === undefined ? blindStarts(timeline, path) : []),
    ...apparentMoves(timeline, exchange),
  ].some(({ fromMs, toMs }) => isWithin(askedMs, { fromMs: fromMs - FLIGHT_MS, toMs }));
}

function faultsDuring({ askedMs, atMs, style }: Exchange, outages: readonly Outage[]): Outage[] {
  const span = { fromMs: askedMs, toMs: style === 'datagram' ? askedMs : atMs };
  return outages.filter((outage) => !isPlanned(outage) && overlap(outage, span));
}

/** Returns the times in which a fault has hit all tasks of a service, until another task serves. */
function gapsOf(timeline: Timeline, { route }: Exchange): Span[] {
  const tasks = timeline.tasks.filter(({ service }) => service === route.service);
  const faults = timeline.outages.filter((outage) => !isPlanned(outage) || outage.lostMs < NEVER);
  return faults.flatMap(({ fromMs, toMs }) => {
    const hit = faults.filter((other) => other.fromMs === fromMs).map(({ node }) => node);
    const serving = tasks.filter((task) => task.readyMs <= fromMs && fromMs <= task.endedMs);
    if (serving.length === 0 || !serving.every(({ node }) => hit.includes(node))) return [];
    if (serving.some(({ lostMs }) => lostMs === NEVER)) return [{ fromMs, toMs }];
    const later = tasks.map(({ readyMs }) => readyMs).filter((readyMs) => readyMs > fromMs);
    return [{ fromMs, toMs: Math.max(toMs, Math.min(...later) + RECOVERY_MS) }];
  });
}

/** Returns the operations during which a service with one task lets its clients wait. */
function heldSpans(timeline: Timeline, { servers }: Path): Span[] {
  return servers
    .filter(({ service }) => timeline.service(service)?.holds)
    .flatMap((task) => timeline.changesOf(task));
}
