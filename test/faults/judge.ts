// Judges the history of a fault run by the nine guarantees.
import {
  type Count,
  type Event,
  type Exchange,
  eventsOf,
  type Route,
  trafficName,
} from './history.ts';
import { hasSites, hasVolume, OUTSIDE, type Plan, type ServicePlan } from './plan.ts';
import { isWithin, NEVER, overlap, type Span, Timeline } from './timeline.ts';
import { guaranteeBrokenBy } from './traffic-judge.ts';

export const GUARANTEES = {
  1: 'A connection breaks only if an end has ended, a rule forbids it, or its node was lost',
  2: 'A planned operation fails no request',
  3: 'No forbidden packet arrives after the command has returned with success',
  4: 'A sticky client keeps a living task',
  5: 'No healthy task is stopped by a fault that is shorter than its grace time',
  6: "weft's count of connections equals the tasks' sockets",
  7: 'Nothing is left after the removal of all services',
  8: 'A task finds the data of all its predecessors on its volume, and none of them still runs',
  9: 'No plaintext travels between sites',
  run: 'The run is complete, has traffic of each kind, and no agent crashes',
} as const;

export interface Violation {
  readonly guarantee: keyof typeof GUARANTEES;
  readonly text: string;
  /** Events that prove the violation. */
  readonly events: readonly Event[];
}

/** Time for which a client must meet the same task before that task counts as the client's own. */
const STAY_MS = 8_000;
/** Time after which a client repeats its SYN, which diverts the connection. */
const SYN_RETRY_MS = 1_000;

export function judge(history: readonly Event[]): Violation[] {
  const timeline = new Timeline(history);
  const checks = [
    failedTraffic,
    forbiddenArrivals,
    movedClients,
    stoppedTasks,
    wrongCounts,
    leftovers,
    lostVolumes,
    plaintext,
    flawsOfRun,
  ];
  return checks.flatMap((check) => check(timeline));
}

function failedTraffic(timeline: Timeline): Violation[] {
  return eventsOf(timeline.history, 'exchange').flatMap((exchange) => {
    const guarantee = guaranteeBrokenBy(timeline, exchange);
    const { style, route, outcome } = exchange;
    const text = `${trafficName(style, route)}: ${outcome}`;
    return guarantee === undefined ? [] : [{ guarantee, text, events: [exchange] }];
  });
}

/** Finds the messages that left after a barrier's command, and arrived before the next command. */
function forbiddenArrivals(timeline: Timeline): Violation[] {
  const arrivals = eventsOf(timeline.history, 'arrival');
  return (['rule', 'restriction'] as const).flatMap((barrier) =>
    timeline.closures(barrier).flatMap(({ forbid, permit }): Violation[] => {
      const { succeededMs = NEVER, unconfirmed = [] } = forbid;
      const events = arrivals.filter(({ client, task, sentMs, atMs }) => {
        if ((client === OUTSIDE) !== (barrier === 'restriction')) return false;
        if (sentMs <= succeededMs || atMs >= (permit?.beganMs ?? NEVER)) return false;
        // The entry node alone enforces a restriction. Either end's node enforces a rule.
        const guards = [client, task].map((id) => timeline.task(id)?.node ?? '');
        return barrier === 'restriction'
          ? unconfirmed.length === 0
          : !guards.every((node) => unconfirmed.includes(node));
      });
      const text = `${events.length} messages passed a ${barrier}`;
      return events.length === 0 ? [] : [{ guarantee: 3, text, events }];
    }),
  );
}

/**
 * Finds the clients that have settled with another task although their own task lives. A suspicion,
 * an ejection or an update may divert connections, so a client must only return afterwards. Each node
 * remembers clients on its own, so each entrance counts separately.
 */
function movedClients(timeline: Timeline): Violation[] {
  const visits = eventsOf(timeline.history, 'exchange').filter(
    ({ style, outcome, route, atMs, openedMs }) =>
      style === 'request' &&
      outcome === 'answered' &&
      timeline.service(route.service)?.balance === 'client' &&
      // The HTTP proxy remembers no client, so scaling may move one.
      route.hostName === undefined &&
      (route.entrance === 'vip' || route.entrance === 'published') &&
      atMs - openedMs < SYN_RETRY_MS,
  );
  const clients = Map.groupBy(visits, (one) => `${one.client} ${one.source} ${one.route.host}`);
  const stays = [...clients.values()].map((own) => follow(timeline, own));
  const homes = stays.flatMap(({ home }) => home ?? []);
  return [...stays.flatMap(({ violations }) => violations), ...disagreements(timeline, homes)];
}

/**
 * Finds the clients that end at different tasks. Only scaling lets the nodes' memories differ. The
 * last release knows no slots, and the history names no leader. A task that starts before all
 * managers are upgraded therefore counts as scaling of its service.
 */
function disagreements(timeline: Timeline, homes: readonly Exchange[]): Violation[] {
  const { operations, tasks, plan } = timeline;
  const managers = plan.nodes.filter(({ isManager }) => isManager);
  const underOldLeader = {
    fromMs: operations[0]?.beganMs ?? NEVER,
    toMs: Math.max(...managers.map(({ name }) => timeline.upgradedMs(name))),
  };
  const scaled = [
    ...operations.flatMap(({ operation: one }) => (one.kind === 'scale' ? one.service : [])),
    ...tasks.flatMap((task) => (isWithin(task.startedMs, underOldLeader) ? task.service : [])),
  ];
  const unscaled = homes.filter(({ route }) => !scaled.includes(route.service));
  return [...Map.groupBy(unscaled, ({ client, source }) => `${client} ${source}`).values()]
    .filter((events) => new Set(events.map(({ answer }) => answer?.task)).size > 1)
    .map((events) => ({ guarantee: 4, text: "nodes disagree on a client's task", events }));
}

/** Returns the moves of a client at one entrance, and its last visit if that met its slot's task. */
function follow(timeline: Timeline, visits: readonly Exchange[]) {
  const violations: Violation[] = [];
  const entryOutages = timeline.entryOutages(visits[0]!);
  const entry = visits[0]!.route.node ?? timeline.task(visits[0]!.client)?.node ?? '';
  const ejections = eventsOf(timeline.history, 'ejection')
    .filter(({ node, service }) => node === entry && service === visits[0]!.route.service)
    .map(({ atMs, untilMs }) => ({ fromMs: atMs, toMs: untilMs }));
  /** Latest visit to the client's own task. */
  let home: Exchange | undefined;
  /** First of the undisturbed visits that have met the same task. */
  let since: Exchange | undefined;
  for (const visit of visits.filter(({ openedMs }) => openedMs > timeline.upgradedMs(entry))) {
    const own = timeline.task(home?.answer?.task);
    const away = { fromMs: home?.atMs ?? NEVER, toMs: visit.atMs };
    const isForgotten = entryOutages.some((one) => one.cause === 'power-cut' && overlap(one, away));
    if (isForgotten || (own !== undefined && Math.min(own.lostMs, own.endedMs) <= visit.atMs))
      home = undefined;
    // Without a task of its own, the client may be on a substitute for any task of the service.
    const concerned = timeline.tasks.filter(({ id, service }) =>
      home === undefined ? service === visit.route.service : id === own?.id,
    );
    const disturbances: Span[] = [
      ...entryOutages,
      ...ejections,
      ...concerned.flatMap((task) => [
        ...timeline.changesOf(task),
        ...timeline.awaitedSpans(task),
        ...timeline.outagesOf(task.node),
      ]),
    ];
    const stay = { fromMs: since?.openedMs ?? NEVER, toMs: visit.atMs };
    const isSame = since?.answer?.task === visit.answer?.task;
    if (since === undefined || !isSame || disturbances.some((span) => overlap(span, stay))) {
      since = visit;
    }
    const isAtHome = home?.answer?.task === visit.answer?.task;
    if (!isAtHome && visit.openedMs - since.openedMs < STAY_MS) continue;
    if (!isAtHome && home !== undefined) {
      const text = `a client of ${visit.route.service} has left its living task`;
      violations.push({ guarantee: 4, text, events: [home, since, visit] });
    }
    home = visit;
  }
  // The last release overwrites a client's task on a suspicion, and its successor keeps that task.
  const oldTasks = visits
    .filter(({ openedMs }) => openedMs <= timeline.upgradedMs(entry))
    .map(({ answer }) => answer?.task);
  const isInherited = new Set(oldTasks).size > 1 && oldTasks.at(-1) === home?.answer?.task;
  return { violations, home: home === visits.at(-1) && !isInherited ? home : undefined };
}

function stoppedTasks(timeline: Timeline): Violation[] {
  const { history } = timeline;
  const removal = eventsOf(history, 'phase').find(({ phase }) => phase === 'removal');
  const stops = [...eventsOf(history, 'signalled'), ...eventsOf(history, 'vanished')];
  return stops.flatMap((stop): Violation[] => {
    const task = timeline.task(stop.task)!;
    const isAllowed =
      stop.atMs >= (removal?.atMs ?? NEVER) ||
      task.lostMs < NEVER ||
      (stop.kind === 'signalled' && timeline.changesOf(task).some((op) => isWithin(stop.atMs, op)));
    const text = `a task on ${task.node} has ${stop.kind === 'signalled' ? 'been stopped' : 'vanished'}`;
    return isAllowed ? [] : [{ guarantee: 5, text, events: [stop] }];
  });
}

/** Checks that weft counts each held connection, and no more connections than there are sockets. */
export function isBalanced({ held, sockets, weft }: Count): boolean {
  return Object.values(weft).every((count) => held <= count && count <= sockets);
}

function wrongCounts({ history }: Timeline): Violation[] {
  return eventsOf(history, 'census').flatMap((census) =>
    census.counts
      .filter((count) => !isBalanced(count))
      .map((count) => ({
        guarantee: 6 as const,
        text: `the count of ${count.service} is wrong`,
        events: [{ ...census, counts: [count] }],
      })),
  );
}

function leftovers({ history }: Timeline): Violation[] {
  return eventsOf(history, 'leftovers')
    .filter(({ found }) => found.length > 0)
    .map((event) => ({ guarantee: 7, text: `${event.found.length} leftovers`, events: [event] }));
}

/** Checks the tasks with a volume. An upgraded cluster may move them until its last upgrade. */
function lostVolumes(timeline: Timeline): Violation[] {
  const boundMs = Math.max(...timeline.plan.nodes.map(({ name }) => timeline.upgradedMs(name)));
  return eventsOf(timeline.history, 'volume').flatMap((use, index, all): Violation[] => {
    const before = all[index - 1];
    if (before === undefined || use.atMs < boundMs) return [];
    if (!use.isShared && use.earlier > before.earlier) return [];
    const text = use.isShared ? 'two tasks write to one volume' : 'a task has lost its data';
    return [{ guarantee: 8, text, events: [before, use] }];
  });
}

function plaintext({ history }: Timeline): Violation[] {
  return eventsOf(history, 'capture')
    .filter(({ found }) => found.length > 0)
    .map((event) => ({ guarantee: 9, text: 'the capture has plaintext', events: [event] }));
}

/** Finds the reasons for which a run without another violation would prove nothing. */
function flawsOfRun({ history, plan }: Timeline): Violation[] {
  const problems = eventsOf(history, 'problem');
  if (problems.length > 0) {
    return problems.map((event) => ({ guarantee: 'run', text: event.text, events: [event] }));
  }
  const seen = new Set<string>(history.map(({ kind }) => kind));
  for (const { style, route, answer } of eventsOf(history, 'exchange')) {
    if (answer !== undefined) seen.add(trafficName(style, route));
  }
  if (!eventsOf(history, 'capture').some((one) => one.packets > 0 && one.readsOutside)) {
    seen.delete('capture');
  }
  const traffic = plan.services.flatMap((service) => expectedTraffic(plan, service));
  const optional = [...(hasVolume(plan) ? ['volume'] : []), ...(hasSites(plan) ? ['capture'] : [])];
  return [...traffic, 'arrival', 'census', 'leftovers', ...optional]
    .filter((expected) => !seen.has(expected))
    .map((missing) => ({ guarantee: 'run', text: `the history has no ${missing}`, events: [] }));
}

function expectedTraffic(plan: Plan, one: ServicePlan): string[] {
  const { name: service, network, holds, isMetered, publishedPort, hostName } = one;
  // A floating address cannot move between sites.
  const outer: Route['entrance'][] = hasSites(plan) ? ['published'] : ['published', 'floating'];
  const inner: Route['entrance'][] = holds ? ['vip'] : ['vip', 'task'];
  const styles = ['request', 'long', 'idle', ...(isMetered ? [] : ['datagram'])];
  const plain = [...(network ? inner : []), ...(publishedPort ? outer : [])].flatMap((entrance) =>
    styles.map((style) => trafficName(style, { service, entrance })),
  );
  if (hostName === undefined) return plain;
  const byName = outer.flatMap((entrance) =>
    ['request', 'long'].map((style) => trafficName(style, { service, entrance, hostName })),
  );
  return [...plain, ...byName];
}
