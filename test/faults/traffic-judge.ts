// Decides whether docs/reference/guarantees.md allows the failure or the delay of a connection,
// request or datagram. Each exception here has its sentence there.
import { HTTP_PROXY_NAME } from '../../src/protocol/options/http-routes.ts';
import {
  ANSWER_MS,
  DRAIN_MS,
  HANDSHAKE_MS,
  PROXY_DRAIN_MS,
  REACTION_MS,
  SYN_QUEUE_MS,
  SYNS,
} from './bounds.ts';
import {
  holdersOf,
  isBoundToTask,
  isDirect,
  ONSET_MS,
  type Path,
  pathOf,
  proxyNodesOf,
} from './exchange-path.ts';
import { type Exchange, eventsOf } from './history.ts';
import {
  isPlanned,
  lacksOnlyAgent,
  lossOf,
  type Outage,
  resetsNode,
  silencesNode,
} from './outages.ts';
import { drains, SMALL_BACKLOG, TICK_MS } from './plan.ts';
import {
  coveredMs,
  isWithin,
  NEVER,
  overlap,
  prolong,
  type Span,
  spanOf,
  uncovered,
} from './spans.ts';
import { isForgotten, type TaskLife, type Timeline } from './timeline.ts';

/** Time for which a message or its answer can be on the way. */
const FLIGHT_MS = 1_000;

/**
 * Returns the guarantee that an exchange breaks, if any: 2 for a request or datagram that fails
 * without a fault on its path, and otherwise 1.
 */
export function guaranteeBrokenBy(timeline: Timeline, exchange: Exchange): 1 | 2 | undefined {
  if (exchange.outcome === 'answered') return undefined;
  const path = pathOf(timeline, exchange);
  if (isAllowed(timeline, exchange, path)) return undefined;
  const isEstablished = isBoundToTask(exchange) && exchange.style !== 'datagram';
  const hasFault = path.outages.some((one) => !isPlanned(one) && overlap(one, waitOf(exchange)));
  return isEstablished || hasFault ? 1 : 2;
}

function waitOf({ askedMs, atMs, style }: Exchange): Span {
  return { fromMs: askedMs, toMs: style === 'datagram' ? askedMs : atMs };
}

function around(atMs: number): Span {
  return { fromMs: atMs - FLIGHT_MS, toMs: atMs + FLIGHT_MS };
}

function isAllowed(timeline: Timeline, exchange: Exchange, path: Path): boolean {
  const { style, outcome, atMs } = exchange;
  // A client discards a datagram from a wrong address, so that datagram counts as lost.
  if (style === 'datagram') return mayLoseDatagram(timeline, exchange, path);
  if (outcome === 'misdirected') return false;
  if (outcome === 'broken' && atMs >= timeline.removalMs) return true;
  const orphanedMs = firstOrphanedMs(timeline, exchange, path);
  const silencedMs = Math.min(orphanedMs, displacedMs(timeline, exchange));
  if (hasHung(timeline, exchange, path, silencedMs)) return false;
  // gate-judge.ts decides whether a denial was right.
  if (outcome === 'late' || outcome === 'denied' || orphanedMs <= atMs) return true;
  if (outcome === 'unanswered')
    return (
      silencedMs <= atMs || hasSpentSyns(exchange, path) || hasSpentSearch(timeline, exchange, path)
    );
  if (hasMissedReset(timeline, exchange, path)) return false;
  return outcome === 'broken'
    ? mayBreak(timeline, exchange, path) ||
        hasMetTwoHolders(timeline, exchange) ||
        hasLostHandshake(timeline, exchange, path) ||
        hasOutlastedProxy(timeline, exchange) ||
        hasMetRemovedHolder(timeline, exchange, path)
    : mayRefuse(timeline, exchange, path) || hasMetCrash(exchange, path);
}

/** Checks whether a task may have crashed between the proxy's handshake and its request. */
function hasMetCrash({ route, askedMs, atMs }: Exchange, { servers, sentMs }: Path): boolean {
  if (route.hostName === undefined || sentMs === NEVER) return false;
  const handshake = { fromMs: askedMs, toMs: Math.min(atMs, sentMs + FLIGHT_MS) };
  return (
    atMs <= sentMs + ANSWER_MS &&
    servers.some(({ lostMs, endedMs }) => lostMs === endedMs && isWithin(endedMs, handshake))
  );
}

/** Checks whether outages have met each SYN of a new connection. */
function hasSpentSyns(exchange: Exchange, { outages }: Path): boolean {
  const { askedMs, atMs, route, connectedMs } = exchange;
  // The client of a route cannot see the proxy's handshake.
  const isOpen = isBoundToTask(exchange) || (connectedMs !== undefined && !route.hostName);
  const isLost = ({ fromMs, toMs }: Span) =>
    askedMs + toMs <= atMs &&
    outages.some((one) => overlap(one, { fromMs: askedMs + fromMs, toMs: askedMs + toMs }));
  return !isOpen && SYNS.every(isLost);
}

/** Checks whether the last retransmission, in the second half of the wait, may have met a stuck search. */
function hasSpentSearch(timeline: Timeline, exchange: Exchange, path: Path): boolean {
  const last = { fromMs: (exchange.askedMs + exchange.atMs) / 2, toMs: exchange.atMs };
  return (
    isBoundToTask(exchange) &&
    stuckSearches(timeline, exchange, path).some((span) => overlap(span, last))
  );
}

/** Returns the time from which a connection may fail in any way, because nobody owes it a reset. */
function firstOrphanedMs(timeline: Timeline, exchange: Exchange, path: Path): number {
  const { answer, openedMs } = exchange;
  // A client does not repeat a message that was acknowledged before the host failed.
  const inFlight = path.keeperOutages.filter(
    (outage) => resetsNode(outage.cause) && path.sentMs <= lastPassageMs(timeline, outage),
  );
  // A client keeps the address that it has resolved. A fault can hide the task's end from it.
  const sinceMs = answer?.atMs ?? openedMs;
  const isHidden = ({ lostMs, endedMs }: TaskLife) =>
    (answer === undefined && lostMs === endedMs && sinceMs <= endedMs + REACTION_MS) ||
    path.outages.some(
      (outage) =>
        outage.fromMs <= endedMs + REACTION_MS &&
        sinceMs <= outage.toMs + REACTION_MS &&
        // The retransmission after the outage comes too late.
        endedMs <= 2 * outage.toMs - Math.min(outage.toMs, exchange.askedMs) + REACTION_MS,
    );
  const isReplyLost = (atMs: number) =>
    path.outages.some((outage) => outage.cause === 'lost-replies' && isWithin(atMs, outage));
  // The FIN of a task acknowledges the message whose answer was lost, and stands for the reset.
  const overtakesAnswer = ({ endedMs }: TaskLife) =>
    isBoundToTask(exchange) &&
    isReplyLost(exchange.askedMs) &&
    !isReplyLost(endedMs) &&
    isWithin(endedMs, { fromMs: exchange.askedMs, toMs: repeatedMs(path, exchange.askedMs) });
  const ended = path.servers.filter(isDirect(exchange) ? isHidden : overtakesAnswer);
  return Math.min(...inFlight.map(({ lostMs }) => lostMs), ...ended.map(({ endedMs }) => endedMs));
}

/** Returns the last time at which a message may pass a failing node. A removal strikes during its command. */
function lastPassageMs({ history }: Timeline, outage: Outage): number {
  const removal = eventsOf(history, 'removed').find(
    ({ node, beganMs }) => node === outage.node && isWithin(beganMs, outage),
  );
  return Math.max(outage.fromMs + FLIGHT_MS, removal?.beganMs ?? 0);
}

/** Returns the time by which TCP repeats a segment on a free path. Each outage can swallow a copy. */
function repeatedMs({ outages }: Path, sentMs: number): number {
  return outages
    .toSorted((a, b) => a.fromMs - b.fromMs)
    .reduce(
      (byMs, { fromMs, toMs }) => (fromMs <= byMs ? Math.max(byMs, 2 * toMs - sentMs) : byMs),
      sentMs,
    );
}

/**
 * Returns the time by which a rebooted node may have displaced a connection with the source port of a
 * dead one. The client sends nothing more once its request is acknowledged: by a proxy, or by a task
 * that the connection's own search has just found.
 */
function displacedMs(timeline: Timeline, exchange: Exchange): number {
  const { route, answer, openedMs, askedMs } = exchange;
  if (route.entrance !== 'published' || !answer) return NEVER;
  const twins = timeline.twinsOf(exchange);
  const searches = (one: Exchange) =>
    one.answer?.task === answer.task &&
    Math.abs(one.askedMs - askedMs) <= FLIGHT_MS &&
    timeline.outages.some(
      ({ node, cause, fromMs }) =>
        node === one.route.node &&
        resetsNode(cause) &&
        isWithin(fromMs, { fromMs: one.answer!.atMs, toMs: one.askedMs }),
    );
  if (searches(exchange) && twins.some(searches)) return askedMs;
  if (route.hostName === undefined) return NEVER;
  const others = twins.map((twin) => twin.route.node);
  const reboot = timeline.outages.find(
    ({ cause, node, fromMs, toMs }) =>
      resetsNode(cause) && others.includes(node) && openedMs < fromMs && askedMs < toMs,
  );
  return reboot?.toMs ?? NEVER;
}

/**
 * Checks whether a client has waited although its path was free, and the machine did not stall. TCP
 * doubles its timeout, so the next retransmission can take as long as the wait so far.
 */
function hasHung(timeline: Timeline, exchange: Exchange, path: Path, silencedMs: number): boolean {
  const wait = waitOf(exchange);
  const isNew = !isBoundToTask(exchange);
  const { silent, empty } = timeline.gapsOf(exchange.route.service);
  const blocked = [
    ...[...path.shut, ...path.proxyOutages, ...path.serverOutages, ...path.closures],
    ...(isNew ? [...silent, ...empty, ...heldSpans(timeline, exchange)] : []),
    ...(isNew
      ? failoversAfterLostAnswer(timeline, exchange, path)
      : stuckSearches(timeline, exchange, path)),
    ...stuckProxySearches(timeline, exchange, path),
    { fromMs: silencedMs, toMs: NEVER },
  ];
  const detours = [
    ...path.outages,
    ...path.servers.map(({ lostMs }) => ({ fromMs: lostMs, toMs: lostMs + REACTION_MS })),
  ];
  // Waiting connections arrive in one burst. After an overflow, a client waits twice as long again.
  const { backlog } = timeline.service(exchange.route.service)!;
  const backoff = isNew && backlog === SMALL_BACKLOG ? 2 : 1;
  // A fault explains a dead connection only if it has struck the message on its way.
  const isDead = exchange.outcome === 'unanswered';
  return uncovered(wait, blocked).some((free) => {
    const waitedMs = free.fromMs - wait.fromMs;
    const isDiverted =
      isNew &&
      detours.some((span) => isWithin(free.fromMs, { ...span, fromMs: span.fromMs - FLIGHT_MS }));
    const patienceMs = isDiverted ? REACTION_MS : ANSWER_MS;
    const raisedMs = waitedMs > 0 ? raisedTimeoutMs(timeline, exchange, path) - waitedMs : 0;
    const resentMs = Math.max(backoff * waitedMs, raisedMs);
    const allowedMs = isDead && waitedMs === 0 ? FLIGHT_MS : resentMs + patienceMs;
    const overflow = backoff > 1 && waitedMs === 0 ? overflowOf(timeline, exchange, path) : [];
    const spentMs = uncovered(free, overflow).reduce(
      (sumMs, part) => sumMs + part.toMs - part.fromMs - coveredMs(part, timeline.stalls),
      0,
    );
    return spentMs > allowedMs;
  });
}

/**
 * Returns the time until a client repeats its request, if its SYN has waited for an agent that has
 * returned while the machine stalled.
 */
function overflowOf({ stalls }: Timeline, exchange: Exchange, { outages }: Path): Span[] {
  const { askedMs, connectedMs } = exchange;
  if (connectedMs === undefined) return [];
  const burst = around(connectedMs);
  if (coveredMs(burst, stalls) === 0) return [];
  const hasWaited = (one: Outage) =>
    lacksOnlyAgent(one) && isWithin(askedMs, one) && isWithin(one.toMs, burst);
  const toMs = connectedMs + 2 * (connectedMs - askedMs);
  return outages.some(hasWaited) ? [{ fromMs: connectedMs, toMs }] : [];
}

/** Returns the times in which a SYN stays with a failed host, whose task has sent a lost SYN-ACK. */
function failoversAfterLostAnswer(timeline: Timeline, exchange: Exchange, path: Path): Span[] {
  const { askedMs } = exchange;
  const loss = path.outages.find((one) => one.cause === 'lost-replies' && isWithin(askedMs, one));
  if (loss === undefined) return [];
  return path.servers
    .flatMap(({ node }) => timeline.outagesOf(node))
    .filter((outage) => silencesNode(outage) && !isPlanned(outage) && askedMs < outage.fromMs)
    .map(({ fromMs, toMs }) => ({ fromMs, toMs: Math.min(toMs, fromMs + REACTION_MS) }));
}

/** Returns the times in which an entry node that has forgotten a connection cannot ask every task. */
function stuckSearches(timeline: Timeline, { route, answer }: Exchange, path: Path): Span[] {
  const reset = path.keeperOutages.find(
    ({ cause, toMs }) => resetsNode(cause) && answer!.atMs <= toMs,
  );
  if (reset === undefined) return [];
  return timeline
    .tasksOf(route.service)
    .flatMap((task) =>
      timeline
        .outagesOf(task.node)
        .filter((one) => overlap(one, { fromMs: task.startedMs, toMs: task.endedMs })),
    )
    .filter(({ toMs }) => reset.fromMs <= toMs);
}

/**
 * Returns the times in which a floating address's new holder cannot ask every proxy. It has seen no
 * segment of a connection whose previous request has waited in a proxy through the move.
 */
function stuckProxySearches(timeline: Timeline, exchange: Exchange, path: Path): Span[] {
  const { route, answer, askedMs } = exchange;
  if (route.hostName === undefined || answer === undefined) return [];
  const previous = timeline
    .delaysOf(exchange)
    .find(({ toMs }) => Math.abs(answer.atMs - toMs) < TICK_MS);
  if (previous === undefined) return [];
  const hasMoved = timeline.tenures.some(
    ({ address, fromMs }) => address === route.host && isWithin(fromMs, previous),
  );
  // The client repeats a request that no proxy got, and so shows the connection to the new holder.
  const wasLost = path.entryOutages.some(
    (one) => !lacksOnlyAgent(one) && isWithin(previous.fromMs - FLIGHT_MS, one),
  );
  if (!hasMoved || wasLost) return [];
  return timeline.outages
    .filter((one) => silencesNode(one) && !followsDrain(timeline, one))
    .map(({ fromMs, toMs, lostMs }) => ({ fromMs, toMs: Math.min(toMs, lostMs + REACTION_MS) }))
    .filter((silence) => isWithin(askedMs, silence));
}

/** Checks whether a drain has stopped a node's proxy before an outage. */
function followsDrain({ operations }: Timeline, { cause, node, fromMs }: Outage): boolean {
  return (
    cause === 'reboot' ||
    operations.some(
      ({ operation, beganMs, atMs }) =>
        drains(operation, node) &&
        isWithin(fromMs, { fromMs: beganMs + PROXY_DRAIN_MS, toMs: atMs }),
    )
  );
}

/**
 * Returns the time after which TCP repeats a lost message, if an agent's outage has delayed an earlier
 * answer. An eighth of the delay enters the smoothed round trip (RFC 6298), and a loss probe waits for
 * two (RFC 8985). If that is lost too, the timeout adds nine eighths of the delay. Each further round
 * trip takes an eighth off the smoothed one, and ten of them at least halve Linux's timeout.
 */
function raisedTimeoutMs(timeline: Timeline, exchange: Exchange, path: Path): number {
  const { askedMs, answer } = exchange;
  const delay = timeline.delaysOf(exchange).findLast(({ toMs }) => toMs <= askedMs);
  if (delay === undefined || answer === undefined) return 0;
  const roundTrips = Math.max(0, answer.atMs - delay.toMs) / TICK_MS;
  const ofAgents = path.outages.filter(lacksOnlyAgent);
  const losesPackets = (outage: Outage) =>
    !lacksOnlyAgent(outage) || isEncrypted(timeline, exchange, path);
  const times = [...path.entryOutages, ...path.proxyOutages, ...path.serverOutages]
    // A freeze loses no message.
    .filter((outage) => outage.cause !== 'sigstop' && isWithin(askedMs, outage))
    .map((outage) => {
      const delayMs = coveredMs(delay, losesPackets(outage) ? ofAgents : [outage]);
      const probeMs = (delayMs / 4) * (7 / 8) ** roundTrips;
      const timeoutMs = (delayMs * 9) / 8 / 2 ** (roundTrips / 10);
      if (!isWithin(askedMs + probeMs, outage)) return probeMs;
      if (!losesPackets(outage) || !isWithin(askedMs + probeMs + timeoutMs, outage))
        return probeMs + timeoutMs;
      // A doubled timeout is as long as all earlier ones together, and the first one once more.
      return 2 * (outage.toMs - askedMs) - probeMs + timeoutMs;
    });
  return Math.max(0, ...times);
}

function isEncrypted(timeline: Timeline, exchange: Exchange, { servers }: Path): boolean {
  const { route, askedMs } = exchange;
  return (
    timeline.service(route.service)?.network === 'encrypted' ||
    servers.some(({ node }) => timeline.encrypts(timeline.entryOf(exchange), node, askedMs))
  );
}

/** Checks whether an idle connection has outlived its task, although its path was free. */
function hasMissedReset({ stalls }: Timeline, exchange: Exchange, path: Path): boolean {
  if (exchange.style !== 'idle' || !isBoundToTask(exchange)) return false;
  const wait = { fromMs: path.servers[0]!.endedMs, toMs: exchange.atMs };
  // The connection broke with the host at which it entered, and that host has no record of it.
  const idle = { fromMs: exchange.answer!.atMs - FLIGHT_MS, toMs: wait.fromMs };
  const isForgotten = path.keeperOutages.some(
    ({ cause, fromMs }) => resetsNode(cause) && isWithin(fromMs, idle),
  );
  if (isForgotten) return false;
  const dueMs = wait.fromMs + REACTION_MS;
  if (wait.toMs <= dueMs || path.outages.some((one) => overlap(one, { ...wait, toMs: dueMs })))
    return false;
  return wait.toMs - coveredMs(wait, stalls) > dueMs;
}

/** Checks whether a connection's task has ended or was given up, or a barrier has closed. */
function mayBreak(timeline: Timeline, exchange: Exchange, path: Path): boolean {
  const { answer, openedMs, askedMs, atMs } = exchange;
  const doubtful = { fromMs: answer?.atMs ?? openedMs, toMs: atMs };
  const sinceMs = isBoundToTask(exchange) ? openedMs : askedMs;
  const hasEnded = (task: TaskLife) =>
    task.lostMs <= atMs
      ? // A reset can overtake the client's notice of the handshake.
        Math.min(path.boundMs, atMs) <= task.endedMs + ONSET_MS
      : task.endedMs <= atMs && (hasDrained(task, sinceMs, path) || isForgotten(timeline, task));
  const spans = [
    ...[...path.serverOutages, ...path.keeperOutages].flatMap(lossOf),
    ...path.closures,
  ];
  return path.servers.some(hasEnded) || spans.some((span) => overlap(span, doubtful));
}

/** Checks whether a request has waited for as long as a stopping proxy serves. */
function hasOutlastedProxy(timeline: Timeline, exchange: Exchange): boolean {
  const { route, askedMs, atMs } = exchange;
  if (route.hostName === undefined) return false;
  return proxyNodesOf(timeline, route, exchange)
    .flatMap((node) => timeline.changesOf({ service: HTTP_PROXY_NAME, node }))
    .some(
      (stop) =>
        Math.max(stop.fromMs, askedMs) + PROXY_DRAIN_MS <= atMs && atMs <= stop.toMs + FLIGHT_MS,
    );
}

/** Checks whether a removed host, which reaches no other node, has answered for the floating address. */
function hasMetRemovedHolder(timeline: Timeline, exchange: Exchange, path: Path): boolean {
  const { route, askedMs, atMs } = exchange;
  const reset = { fromMs: Math.max(askedMs, atMs - FLIGHT_MS), toMs: atMs };
  const holders = holdersOf(timeline, route.host, reset);
  return path.entryOutages.some(
    (one) => one.cause === 'removal' && holders.includes(one.node) && overlap(one, reset),
  );
}

/** Checks whether two holders have forwarded copies of a SYN, so that one had to translate its port. */
function hasMetTwoHolders({ tenures }: Timeline, exchange: Exchange): boolean {
  const { route, answer, openedMs, connectedMs } = exchange;
  if (answer !== undefined || connectedMs === undefined) return false;
  const holders = tenures.filter(
    (one) => one.address === route.host && isWithin(connectedMs, prolong(one, FLIGHT_MS)),
  );
  return (
    connectedMs - openedMs >= FLIGHT_MS &&
    new Set(holders.map(({ node }) => node)).size > 1 &&
    holders.some(({ fromMs }) => openedMs < fromMs)
  );
}

/** Checks whether a long outage has interrupted this handshake, and more than half of a task's backlog. */
function hasLostHandshake(timeline: Timeline, exchange: Exchange, path: Path): boolean {
  const { service } = exchange.route;
  const { backlog } = timeline.service(service)!;
  const absences = path.outages.filter((one) => endsInOverload(timeline, one));
  return [...path.keeperOutages, ...path.serverOutages].some((outage) => {
    const isInterrupted = (one: Exchange) =>
      interruptsHandshake(outage, one) ||
      absences.some((absence) => interruptsOverflow(outage, one, absence));
    if (isBoundToTask(exchange) || !isInterrupted(exchange)) return false;
    const all = eventsOf(timeline.history, 'exchange').filter(
      (one) => one.route.service === service,
    );
    const answerers = all
      .filter((one) => !isBoundToTask(one) && isInterrupted(one))
      .map(
        (one) => all.find((other) => other.answer && isSameConnection(one, other))?.answer?.task,
      );
    // A connection without an answer may have been at any task.
    return path.servers.some(
      ({ id }) => answerers.filter((task) => (task ?? id) === id).length > backlog / 2,
    );
  });
}

function isSameConnection(a: Exchange, b: Exchange): boolean {
  return a.client === b.client && a.sourcePort === b.sourcePort && a.openedMs === b.openedMs;
}

function interruptsHandshake({ fromMs, toMs }: Span, exchange: Exchange): boolean {
  const sentMs = Math.max(exchange.connectedMs ?? NEVER, exchange.askedMs);
  return (
    Math.abs(fromMs - sentMs) <= FLIGHT_MS && Math.min(toMs, exchange.atMs) - sentMs >= HANDSHAKE_MS
  );
}

/** Checks whether an absent agent has returned with its queued SYNs while the machine stalled. */
function endsInOverload({ stalls }: Timeline, outage: Outage): boolean {
  const { fromMs, toMs } = outage;
  return (
    lacksOnlyAgent(outage) && toMs - fromMs <= SYN_QUEUE_MS && coveredMs(around(toMs), stalls) > 0
  );
}

/** Checks whether a node has failed again before a client could repeat a request that was lost in its burst. */
function interruptsOverflow(
  { node, fromMs, toMs }: Outage,
  exchange: Exchange,
  absence: Outage,
): boolean {
  const { route, askedMs, connectedMs = NEVER, atMs } = exchange;
  const burst = around(absence.toMs);
  // The client of a route cannot see the proxy's handshake.
  const hasWaited = route.hostName ? connectedMs <= burst.toMs : isWithin(connectedMs, burst);
  const repeatedMs = absence.toMs + 2 * (absence.toMs - askedMs);
  return (
    node === absence.node &&
    isWithin(askedMs, absence) &&
    hasWaited &&
    isWithin(fromMs, { fromMs: absence.toMs, toMs: repeatedMs + FLIGHT_MS }) &&
    Math.min(toMs, atMs) - fromMs >= HANDSHAKE_MS
  );
}

/** Checks whether a needed stop has given its time to a connection that was open since `sinceMs`. */
function hasDrained({ stoppedBy, endedMs }: TaskLife, sinceMs: number, path: Path): boolean {
  if (stoppedBy === undefined) return false;
  // An absent node learns late of the drain.
  const wasAbsent = path.entryOutages.some((outage) => overlap(outage, spanOf(stoppedBy)));
  return Math.max(stoppedBy.beganMs, wasAbsent ? -NEVER : sinceMs) + DRAIN_MS <= endedMs;
}

/** Checks whether a new connection had no entrance, no task or no permission. */
function mayRefuse(timeline: Timeline, exchange: Exchange, path: Path): boolean {
  const { route, outcome, error, connectedMs } = exchange;
  const wait = waitOf(exchange);
  // An absent agent refuses nothing, but ARP and DNS give up on it. The proxy then answers 503.
  const hasGivenUp = outcome === 'unreachable' || error === 'ETIMEOUT' || connectedMs !== undefined;
  const isUnplanned = timeline.outages.some((one) => !isPlanned(one) && overlap(one, wait));
  return [
    ...(hasGivenUp && isUnplanned ? [...path.shut, ...path.proxyOutages] : []),
    ...[...path.keeperOutages, ...(isDirect(exchange) ? path.serverOutages : [])].flatMap(lossOf),
    ...(timeline.service(route.service)?.holds ? [] : timeline.gapsOf(route.service).empty),
    ...path.closures,
  ].some((span) => overlap(span, wait));
}

/** Returns the times in which an operation replaces the only task of a service that holds its clients. */
function heldSpans(timeline: Timeline, { route }: Exchange): Span[] {
  if (!timeline.service(route.service)?.holds) return [];
  const tasks = timeline.tasksOf(route.service);
  return tasks.flatMap(({ stoppedBy, startedMs }) => {
    if (stoppedBy === undefined) return [];
    const successors = tasks.filter((task) => task.startedMs > startedMs);
    const readyMs = Math.min(...successors.map((task) => task.readyMs));
    return { fromMs: stoppedBy.beganMs, toMs: Math.min(stoppedBy.atMs, readyMs + REACTION_MS) };
  });
}

/** Returns the time in which a task loses its flows. */
function endOf({ lostMs, endedMs }: TaskLife): Span {
  return { fromMs: Math.min(lostMs, endedMs), toMs: endedMs };
}

/**
 * Returns the times at which another node opens a flow for a socket that asks several nodes. The
 * task's node takes that for a move of the client, and sends the outstanding replies there.
 */
function apparentMoves(timeline: Timeline, { route, outcome }: Exchange): Span[] {
  if (route.entrance !== 'published' || outcome !== 'misdirected') return [];
  return [
    ...timeline.outages.filter((outage) => !isPlanned(outage) || outage.lostMs < NEVER),
    ...timeline.tasksOf(route.service).map(endOf),
  ];
}

/** Demands more than the guarantees, which cover no datagram: a loss needs an event on its path. */
function mayLoseDatagram(timeline: Timeline, exchange: Exchange, path: Path): boolean {
  const { askedMs, client, route } = exchange;
  // Packets wait for a restarting agent. But the next agent cannot decrypt them, and a floating
  // address takes no queue along.
  const isFragile = isEncrypted(timeline, exchange, path) || route.entrance === 'floating';
  // A flow whose task has ended can go to any other task.
  const hasMoved = path.servers.some((task) => endOf(task).fromMs <= askedMs);
  const others = hasMoved ? timeline.tasksOf(route.service) : [];
  const outages = [...path.outages, ...others.flatMap(({ node }) => timeline.outagesOf(node))];
  const events = [
    ...outages.filter((outage) => isFragile || !isPlanned(outage) || outage.lostMs < NEVER),
    ...(route.entrance === 'floating' ? path.shut : []),
    ...[...path.servers, timeline.task(client)!].map(endOf),
    ...apparentMoves(timeline, exchange),
  ];
  return [
    ...events.map((span) => prolong(span, REACTION_MS)),
    ...[
      ...path.closures,
      ...timeline.gapsOf(route.service).empty,
      ...heldSpans(timeline, exchange),
    ],
  ].some(({ fromMs, toMs }) => isWithin(askedMs, { fromMs: fromMs - FLIGHT_MS, toMs }));
}
