// Judges the history of a fault run by the guarantees.
import { ANSWER_MS } from './bounds.ts';
import { holdersOf } from './exchange-path.ts';
import { leaks, lockouts, untestedGates } from './gate-judge.ts';
import type { Violation } from './guarantees.ts';
import { type Count, type Event, eventsOf, type Route, trafficName } from './history.ts';
import {
  GUARDED,
  hasFloating,
  hasSites,
  hasVolume,
  OUTSIDE,
  type Plan,
  type ServicePlan,
} from './plan.ts';
import { coveredMs, isWithin, NEVER, type Span } from './spans.ts';
import { movedClients } from './sticky-judge.ts';
import { isForgotten, Timeline } from './timeline.ts';
import { guaranteeBrokenBy } from './traffic-judge.ts';

/** Minimum numbers of answered requests per second. The clients send at least 50, and 1.6 per kind. */
const REQUEST_RATE_MIN = 20;
const KIND_RATE_MIN = 0.25;
/** Minimum for all requests of simulated clients, which send at least 7.5. */
const SIMULATED_RATE_MIN = 3;
/** Limits of the machine's stalls. Longer ones are faults that the plan does not have. */
const STALL_MS_MAX = 3_000;
const STALLED_SHARE_MAX = 0.2;

export function judge(history: readonly Event[]): Violation[] {
  const timeline = new Timeline(history);
  const checks = [
    failedTraffic,
    forbiddenArrivals,
    leaks,
    lockouts,
    movedClients,
    stoppedTasks,
    wrongCounts,
    leftovers,
    secondWriters,
    lostWrites,
    removedServers,
    plaintext,
    flawsOfRun,
    untestedGates,
    thinTraffic,
    overload,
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
      const permittedMs = permit?.beganMs ?? NEVER;
      const events: Event[] = arrivals.filter(({ client, task, sentMs, atMs }) => {
        if ((client === OUTSIDE) !== (barrier === 'restriction')) return false;
        if (sentMs <= succeededMs || atMs >= permittedMs) return false;
        // The entry node alone enforces a restriction. Either end's node enforces a rule.
        const guards = [client, task].map((id) => timeline.task(id)?.node ?? '');
        return barrier === 'restriction'
          ? unconfirmed.length === 0
          : !guards.every((node) => unconfirmed.includes(node));
      });
      if (barrier === 'restriction' && unconfirmed.length > 0) {
        events.push(...admitted(timeline, { fromMs: succeededMs, toMs: permittedMs }, unconfirmed));
      }
      const text = `${events.length} messages passed a ${barrier}`;
      return events.length === 0 ? [] : [{ guarantee: 3, text, events }];
    }),
  );
}

/** Finds the connections that a confirmed node has let in. An arrival does not show its entry node. */
function admitted({ history }: Timeline, closed: Span, unconfirmed: readonly string[]): Event[] {
  return eventsOf(history, 'exchange').filter(
    ({ route: { service, node }, openedMs, answer }) =>
      service === GUARDED &&
      node !== undefined &&
      !unconfirmed.includes(node) &&
      closed.fromMs < openedMs &&
      (answer?.atMs ?? NEVER) < closed.toMs,
  );
}

function stoppedTasks(timeline: Timeline): Violation[] {
  const { history } = timeline;
  const stops = [...eventsOf(history, 'signalled'), ...eventsOf(history, 'vanished')];
  return stops.flatMap((stop): Violation[] => {
    const task = timeline.task(stop.task)!;
    const isAllowed =
      stop.atMs >= timeline.removalMs ||
      task.lostMs < NEVER ||
      (stop.kind === 'signalled' && (task.stoppedBy !== undefined || isForgotten(timeline, task)));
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

function secondWriters({ history }: Timeline): Violation[] {
  const writes = eventsOf(history, 'write');
  return eventsOf(history, 'volume').flatMap((use, index, all): Violation[] => {
    // The lock shows a predecessor only on the same copy of the volume.
    const predecessors = all.slice(0, index).map(({ task }) => task);
    const late = writes.filter(({ task, atMs }) => atMs > use.atMs && predecessors.includes(task));
    const text = 'two tasks write to one volume';
    return use.isShared || late.length > 0 ? [{ guarantee: 8, text, events: [use, ...late] }] : [];
  });
}

function lostWrites({ history }: Timeline): Violation[] {
  const writes = eventsOf(history, 'write');
  return eventsOf(history, 'volume').flatMap((use): Violation[] => {
    const lost = writes.findLast(({ atMs, marks }) => atMs < use.atMs && marks > use.earlier);
    const text = 'a task lacks an acknowledged write';
    return lost === undefined ? [] : [{ guarantee: 8, text, events: [lost, use] }];
  });
}

/** Finds the answers that have passed between a removed node and the cluster. */
function removedServers(timeline: Timeline): Violation[] {
  return eventsOf(timeline.history, 'removed').flatMap(({ node, beganMs, atMs }): Violation[] => {
    const events = eventsOf(timeline.history, 'exchange').filter((exchange) => {
      const { route, openedMs, answer } = exchange;
      // An answer on an older connection may have been on its way.
      const fromMs = beganMs + (openedMs > beganMs ? 0 : ANSWER_MS);
      if (answer === undefined || !isWithin(answer.atMs, { fromMs, toMs: atMs })) return false;
      const isServer = timeline.task(answer.task)?.node === node;
      if (route.entrance !== 'floating') return isServer !== (timeline.entryOf(exchange) === node);
      const holders = holdersOf(timeline, route.host, { fromMs, toMs: answer.atMs });
      return isServer && !holders.includes(node);
    });
    const text = `${events.length} answers have passed ${node} after its removal`;
    return events.length === 0 ? [] : [{ guarantee: 10, text, events }];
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
  const optional = [
    ...(hasVolume(plan) ? ['volume', 'write'] : []),
    ...(hasSites(plan) ? ['capture'] : []),
    ...(plan.isSimulated ? [] : ['control']), // Virtual time has no stalls.
  ];
  return [...traffic, 'arrival', 'census', 'leftovers', ...optional]
    .filter((expected) => !seen.has(expected))
    .map((missing) => ({ guarantee: 'run', text: `the history has no ${missing}`, events: [] }));
}

/** Returns the time in which the clients open connections. */
function trafficSpan({ history }: Timeline): Span {
  const [fromMs, toMs] = ['running', 'steady'].map(
    (name) =>
      (eventsOf(history, 'phase').find(({ phase }) => phase === name) ?? history.at(-1)!).atMs,
  ) as [number, number];
  return { fromMs, toMs };
}

function thinTraffic(timeline: Timeline): Violation[] {
  const { fromMs, toMs } = trafficSpan(timeline);
  const requests = eventsOf(timeline.history, 'exchange').filter(
    ({ style, outcome, route }) => style === 'request' && outcome === 'answered' && !route.gate,
  );
  const demand = (name: string, count: number, rate: number): Violation[] => {
    const min = Math.floor((rate * (toMs - fromMs)) / 1_000);
    const text = `${name}: ${count} answers, expected at least ${min}`;
    return count < min ? [{ guarantee: 'run', text, events: [] }] : [];
  };
  const rateMin = timeline.plan.isSimulated ? SIMULATED_RATE_MIN : REQUEST_RATE_MIN;
  const kinds = Map.groupBy(requests, ({ style, route }) => trafficName(style, route));
  return [
    ...demand('all requests', requests.length, rateMin),
    ...[...kinds].flatMap(([name, { length }]) => demand(name, length, KIND_RATE_MIN)),
  ];
}

/** Returns the longest stall of the machine, and the stalled share of the traffic's time. */
export function measureStalls(timeline: Timeline): { longestMs: number; share: number } {
  const span = trafficSpan(timeline);
  return {
    longestMs: Math.max(0, ...timeline.stalls.map(({ fromMs, toMs }) => toMs - fromMs)),
    share: coveredMs(span, timeline.stalls) / Math.max(span.toMs - span.fromMs, 1),
  };
}

function overload(timeline: Timeline): Violation[] {
  const { longestMs, share } = measureStalls(timeline);
  if (longestMs <= STALL_MS_MAX && share <= STALLED_SHARE_MAX) return [];
  const text = `expected stalls of at most ${STALL_MS_MAX} ms, in ${100 * STALLED_SHARE_MAX}% of the time`;
  return [{ guarantee: 'overloaded', text, events: [] }];
}

function expectedTraffic(plan: Plan, one: ServicePlan): string[] {
  const { name: service, network, holds, isMetered, publishedPort, hostName } = one;
  const outer: Route['entrance'][] = hasFloating(plan) ? ['published', 'floating'] : ['published'];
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
