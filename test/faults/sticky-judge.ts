// Finds the sticky clients that meet another task although their own task is usable.
import { REACTION_MS } from './bounds.ts';
import { entryOutagesOf } from './exchange-path.ts';
import type { Violation } from './guarantees.ts';
import { type Exchange, eventsOf } from './history.ts';
import { resetsNode } from './outages.ts';
import { NEVER, overlap, prolong, type Span } from './spans.ts';
import type { TaskLife, Timeline } from './timeline.ts';

/** Time after which a client repeats its SYN, which diverts the connection. */
const SYN_RETRY_MS = 1_000;
/** Time by which the record of a log line can follow its cause. */
const LOG_LAG_MS = 1_000;

/** Each node remembers clients on its own, so each entrance counts separately. */
export function movedClients(timeline: Timeline): Violation[] {
  const visits = eventsOf(timeline.history, 'exchange').filter(
    ({ style, outcome, route, atMs, openedMs }) =>
      style === 'request' &&
      outcome === 'answered' &&
      timeline.service(route.service)?.balance === 'client' &&
      (route.entrance === 'vip' || route.entrance === 'published') &&
      atMs - openedMs < SYN_RETRY_MS,
  );
  const entrances = Map.groupBy(visits, (one) => `${clientOf(one)} ${one.route.host}`);
  const stays = [...entrances.values()].map((own) => follow(timeline, own));
  const homes = stays.flatMap(({ home }) => home ?? []);
  return [...stays.flatMap(({ violations }) => violations), ...disagreements(timeline, homes)];
}

/** The HTTP proxy hashes a client in its own way. */
function clientOf({ client, source, route }: Exchange): string {
  return `${client} ${source} ${route.hostName}`;
}

function scalingsOf({ operations }: Timeline, service: string): Span[] {
  return operations
    .filter(({ operation }) => operation.kind === 'scale' && operation.service === service)
    .map(({ beganMs, atMs }) => ({ fromMs: beganMs, toMs: atMs + REACTION_MS }));
}

/** Finds the clients that end at different tasks. Only scaling lets the nodes' memories differ. */
function disagreements(timeline: Timeline, homes: readonly Exchange[]): Violation[] {
  const unscaled = homes.filter(({ route }) => scalingsOf(timeline, route.service).length === 0);
  return [...Map.groupBy(unscaled, clientOf).values()]
    .filter((events) => new Set(events.map(({ answer }) => answer?.task)).size > 1)
    .map((events) => ({ guarantee: 4, text: "nodes disagree on a client's task", events }));
}

/** Returns the moves of a client at one entrance, and its last visit if that met its own task. */
function follow(timeline: Timeline, visits: readonly Exchange[]) {
  const { client, route } = visits[0]!;
  const isByName = route.hostName !== undefined;
  const entry = timeline.entryOf({ client, route });
  const entryOutages = entryOutagesOf(timeline, visits[0]!);
  const ejections = eventsOf(timeline.history, 'ejection');
  const suspicions = eventsOf(timeline.history, 'suspicion');
  const guessesAbout = (task: TaskLife) =>
    [
      ...ejections.filter(
        (one) =>
          one.task === task.id ||
          (one.task === `${task.service}.${task.slot}` && task.startedMs <= one.atMs),
      ),
      ...suspicions
        .filter(({ peer }) => peer === task.node)
        .map((one) => ({ ...one, untilMs: one.atMs })),
    ]
      .filter(({ node }) => isByName || node === entry)
      .map(({ atMs, untilMs }) => ({ fromMs: atMs - LOG_LAG_MS, toMs: untilMs }));
  const diversions = new Map(
    timeline
      .tasksOf(route.service)
      .map((task) => [
        task,
        [...entryOutages, ...guessesAbout(task), ...unusableSpans(timeline, task)].map((span) =>
          prolong(span, REACTION_MS),
        ),
      ]),
  );
  // Without a task of its own, the client may be on a substitute for any task of the service.
  const anyDiversions = [...diversions.values()].flat();
  // Scaling moves the clients that a node does not know: those of a route, and all after a reboot.
  const scalings = scalingsOf(timeline, route.service);
  const moves = isByName ? scalings : entryOutages.filter(({ cause }) => resetsNode(cause));
  const violations: Violation[] = [];
  /** Latest visit to the client's own task. */
  let home: Exchange | undefined;
  for (const visit of visits) {
    const own = timeline.task(home?.answer?.task);
    const away = { fromMs: home?.atMs ?? NEVER, toMs: visit.atMs };
    const hasEnded = own !== undefined && Math.min(own.lostMs, own.endedMs) <= visit.atMs;
    const isScaled = scalings.some(({ fromMs }) => fromMs < visit.atMs);
    if (hasEnded || (isScaled && moves.some((span) => overlap(span, away)))) home = undefined;
    if (home?.answer?.task !== visit.answer?.task) {
      const spans = home === undefined ? anyDiversions : diversions.get(own!)!;
      if (spans.some((span) => overlap(span, { fromMs: visit.openedMs, toMs: visit.atMs })))
        continue;
      const text = `a client of ${route.service} has left its living task`;
      if (home !== undefined) violations.push({ guarantee: 4, text, events: [home, visit] });
    }
    home = visit;
  }
  return { violations, home: home === visits.at(-1) ? home : undefined };
}

/** Returns the times in which a task is away, takes part in an operation, or is awaited after a loss. */
function unusableSpans(timeline: Timeline, task: TaskLife): Span[] {
  const losses = timeline.tasksOf(task.service).map(({ lostMs }) => lostMs);
  const lostMs = Math.max(...losses.filter((ms) => ms < task.startedMs));
  const isOrdered = timeline.operations.some(
    ({ beganMs }) => lostMs < beganMs && beganMs < task.startedMs,
  );
  return [
    ...timeline.changesOf(task),
    ...timeline.outagesOf(task.node),
    ...(lostMs === -NEVER || isOrdered ? [] : [{ fromMs: lostMs, toMs: task.readyMs }]),
  ];
}
