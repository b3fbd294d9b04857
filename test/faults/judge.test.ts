import { test } from 'tap';
import type { Protection, Visitor } from './gates.ts';
import type { Count, Event, Exchange, Route } from './history.ts';
import { judge } from './judge.ts';
import {
  type Barrier,
  drawPlan,
  type Encryption,
  type Fault,
  type Operation,
  type Plan,
  type ServicePlan,
} from './plan.ts';
import { explain, summarize } from './report.ts';

const SERVICE: ServicePlan = {
  name: 'web',
  network: 'fast',
  family: 4,
  runtime: 'process',
  replicas: 2,
  balance: 'maglev',
  holds: false,
  isMetered: false,
  hasAllowList: false,
  publishedPort: undefined,
  backlog: 5,
  listenDelayMs: 0,
};
/** Cluster whose only manager is host1. The client runs there, and the servers on host2 and host3. */
const PLAN: Plan = {
  ...drawPlan(7, 180),
  startsOld: false,
  nodes: [1, 2, 3, 4].map((n) => ({ name: `host${n}`, isManager: n === 1, hasEngine: false })),
  services: [
    SERVICE,
    { ...SERVICE, name: 'sticky', balance: 'client' },
    { ...SERVICE, name: 'holding', holds: true },
    { ...SERVICE, name: 'guarded', network: 'encrypted' },
  ],
};
/** Cluster in which host1 and host2 share a site. */
const SITES_PLAN: Plan = {
  ...PLAN,
  encryption: 'between-sites',
  nodes: PLAN.nodes.map((node, index) => ({ ...node, site: Math.max(index, 1) })),
};
const VIP: Route = { service: 'web', entrance: 'vip', host: '10.0.0.2', port: 7, family: 4 };
const FLOATING: Route = { ...VIP, entrance: 'floating', host: '192.0.2.1' };
/** Fields of a request by name that enters at host4, which has no server. */
const BY_NAME = {
  client: 'outside',
  route: { ...VIP, entrance: 'published', node: 'host4', hostName: 'web.test' },
};
const UPDATE: Operation = { kind: 'update', service: 'web', order: 'stop-first' };

// The builders take times in seconds.

function task(id: string, service: string, node: string, at = 0): Event[] {
  return [
    { kind: 'started', atMs: at * 1_000, task: id, slot: id.slice(-1), service, node },
    { kind: 'ready', atMs: at * 1_000, task: id, addresses: [`address of ${id}`] },
  ];
}

function fault(kind: Fault['kind'], node: string, from: number, to: number): Event {
  const [beganMs, atMs] = [from * 1_000, to * 1_000];
  return { kind: 'fault', beganMs, atMs, fault: { kind, node, durationMs: atMs - beganMs } };
}

function operation(operation: Operation, from: number, to: number, more = {}): Event {
  const [beganMs, atMs] = [from * 1_000, to * 1_000];
  return { kind: 'operation', operation, beganMs, atMs, succeededMs: atMs, ...more };
}

function stop(id: string, at: number): Event {
  return { kind: 'signalled', atMs: at * 1_000, task: id };
}

function stall(from: number, to: number): Event {
  return { kind: 'stall', client: 'client1', beganMs: from * 1_000, atMs: to * 1_000 };
}

function traffic(from: number, to: number): Event[] {
  return [
    { kind: 'phase', phase: 'running', atMs: from * 1_000 },
    { kind: 'phase', phase: 'steady', atMs: to * 1_000 },
  ];
}

function directTo(id: string): object {
  return { route: { ...VIP, entrance: 'task' }, address: `address of ${id}` };
}

function enteringAt(node: string): object {
  return { client: 'outside', route: { ...VIP, entrance: 'published', node } };
}

function request(outcome: Exchange['outcome'], asked: number, at = asked, more = {}): Exchange {
  const times = { openedMs: asked * 1_000, askedMs: asked * 1_000, atMs: at * 1_000 };
  const fields = { client: 'client1', route: VIP, sourcePort: 1, outcome };
  return { kind: 'exchange', style: 'request', ...fields, ...times, ...more };
}

/** Returns a connection that `web2` has answered until shortly before `asked`. */
function long(outcome: Exchange['outcome'], asked: number, at = asked, more = {}): Exchange {
  const answer = { task: 'web2', atMs: asked * 1_000 - 200 };
  return request(outcome, asked, at, { style: 'long', openedMs: 0, answer, ...more });
}

function lostDatagram(at: number, more = {}): Exchange {
  return long('unanswered', at, 500, { style: 'datagram', ...more });
}

/** Returns one request per second of a sticky client, all answered by one task. */
function visits(id: string, from: number, to: number): Exchange[] {
  return Array.from({ length: to - from }, (_, index) => {
    const answer = { task: id, atMs: (from + index) * 1_000 };
    return request('answered', from + index, undefined, { route: vipOf('sticky'), answer });
  });
}

function vipOf(service: string): Route {
  return { ...VIP, service };
}

function historyOf(events: readonly (Event | Event[])[], plan = PLAN): Event[] {
  return [
    { kind: 'plan', atMs: 0, epochMs: 0, plan },
    ...task('client1', 'client', 'host1'),
    ...task('outside', 'outside', 'outside'),
    ...task('holding2', 'holding', 'host2'),
    ...['web', 'sticky', 'guarded'].flatMap((service) =>
      [2, 3].flatMap((n) => task(`${service}${n}`, service, `host${n}`)),
    ),
    ...events.flat(),
  ];
}

/** Returns the numbers of the guarantees that the events break. */
function brokenBy(...events: readonly (Event | Event[])[]): number[] {
  return brokenIn(historyOf(events));
}

function brokenIn(history: readonly Event[]): number[] {
  const numbers = judge(history).flatMap(({ guarantee }) =>
    typeof guarantee === 'number' ? guarantee : [],
  );
  return [...new Set(numbers)];
}

function brokenInSites(...events: readonly (Event | Event[])[]): number[] {
  return brokenIn(historyOf(events, SITES_PLAN));
}

/** Returns the fields of a flow that `web3` has answered until `at`, from another site. */
function far(at: number): object {
  return { answer: { task: 'web3', atMs: at * 1_000 - 200 } };
}

test('1: a SYN whose answer was lost may stay with a failed host for 5 s', async (t) => {
  const loss = fault('lost-replies', 'outside', 5, 17);
  const failure = fault('power-cut', 'host2', 19.5, 30);
  const connected = (at: number) =>
    request('late', 10, at, { ...enteringAt('host4'), connectedMs: at * 1_000 });
  t.same(brokenBy(loss, failure, connected(45)), []);
  t.same(brokenBy(loss, connected(45)), [1], 'without a failed host');
  const restart = operation({ kind: 'restart', node: 'host2' }, 19.5, 30);
  t.same(brokenBy(loss, restart, connected(45)), [1], 'a planned restart is no failure');
  t.same(brokenBy(loss, failure, connected(77)), [1], 'a later SYN must reach another task');
});

test('1: a silent task can delay the reset of a connection that a reboot has ended', async (t) => {
  const reboot = fault('power-cut', 'host4', 19, 38);
  const silence = fault('sigkill', 'host2', 42, 55);
  const reset = long('broken', 21, 72, { ...enteringAt('host4'), ...far(19) });
  t.same(brokenBy(reboot, silence, reset), []);
  t.same(brokenBy(reboot, reset), [1], 'every task can answer the search');
  const timeout = { ...reset, outcome: 'unanswered', atMs: 131_000 } as const;
  const silences = [fault('sigkill', 'host2', 45, 73), fault('sigkill', 'host3', 110, 130)];
  t.same(brokenBy(reboot, silences, timeout), [], 'each retransmission meets a silent task');
  t.same(brokenBy(reboot, silences[0]!, timeout), [1]);
  const absence = fault('sigkill', 'host4', 19, 38);
  const late = { ...reset, outcome: 'late' } as const;
  t.same(brokenBy(absence, silence, late), [1], 'a node that knows the task needs no search');
});

test('1: a client may wait in vain for a lost answer that a FIN has overtaken', async (t) => {
  const loss = fault('lost-replies', 'outside', 10, 19);
  const waiting = long('unanswered', 11, 121, enteringAt('host4'));
  const crash = (at: number): Event => ({ kind: 'crashed', atMs: at * 1_000, task: 'web2' });
  t.same(brokenBy(loss, crash(23), waiting), []);
  t.same(brokenBy(loss, crash(15), waiting), [1], 'the FIN is lost too, so the client sends again');
  t.same(brokenBy(loss, crash(30), waiting), [1], 'the task has repeated its answer');
  const [soon, late] = [fault('sigkill', 'host4', 24, 27), fault('sigkill', 'host4', 28, 29)];
  t.same(brokenBy(loss, soon, crash(35), waiting), [], 'another outage has taken that copy');
  t.same(brokenBy(loss, late, crash(35), waiting), [1], 'it came too late for that');
  const again = fault('lost-replies', 'outside', 22, 26);
  t.same(brokenBy(loss, again, crash(23), waiting), [1], 'a second loss takes the FIN');
});

test('1: a connection breaks only with an end, by a rule, or beyond a grace time', async (t) => {
  const broken = long('broken', 20);
  t.same(brokenBy(broken), [1], 'without a fault');
  t.same(brokenBy(broken, operation({ kind: 'restart', node: 'host2' }, 19, 22)), [1]);
  t.same(brokenBy(broken, fault('sigstop', 'host2', 1, 26)), [1]);
  t.same(brokenBy(broken, fault('partition', 'host2', 18, 21)), [1]);
  t.same(brokenBy(broken, fault('partition', 'host2', 18, 40)), [1], 'before the grace time ends');
  t.same(brokenBy(broken, fault('partition', 'host3', 10, 40)), [1], 'another node is lost');
  t.same(brokenBy(broken, fault('partition', 'host2', 1, 10)), [1], 'it has survived the fault');
  t.same(brokenBy(broken, operation(UPDATE, 10, 30), stop('web3', 19)), [1], 'another task ends');
  t.same(brokenBy(broken, operation(UPDATE, 10, 30), stop('web2', 21)), [1], 'its task ends later');

  t.same(brokenBy(broken, operation(UPDATE, 10, 30), stop('web2', 19)), []);
  const replaced = stop('sticky2', 51);
  t.same(brokenBy(broken, fault('partition', 'host2', 10, 40), replaced), []);
  t.same(brokenBy(broken, fault('partition', 'host2', 10, 40)), [1], 'its node keeps its tasks');
  t.same(brokenBy(broken, fault('partition', 'host2', 15.5, 40), replaced), [1], 'too early');
  t.same(brokenBy(broken, { kind: 'phase', atMs: 19_000, phase: 'removal' }), []);
  t.same(brokenBy(broken, fault('power-cut', 'host2', 19, 21)), []);
  t.same(brokenBy(long('broken', 40), fault('sigkill', 'host2', 1, 50), replaced), []);
  t.same(brokenBy(long('broken', 40), fault('sigterm', 'host2', 1, 50)), [1]);
  const idle = long('broken', 90, 90, { answer: { task: 'web2', atMs: 0 } });
  t.same(
    brokenBy(idle, fault('partition', 'host2', 10, 40), replaced),
    [],
    'an idle one notices it late',
  );
});

test('1: a rule ends only the connections that it forbids', async (t) => {
  const rule = [
    operation({ kind: 'forbid', barrier: 'rule' }, 10, 11),
    operation({ kind: 'permit', barrier: 'rule' }, 20, 21),
  ];
  const guarded = { route: vipOf('guarded') };
  t.same(brokenBy(rule, long('broken', 10.5, 10.5, guarded)), []);
  t.same(brokenBy(rule, request('refused', 15, 15, guarded)), []);
  t.same(brokenBy(rule, long('broken', 15)), [1], 'another service');
  t.same(brokenBy(rule, long('broken', 15, 15, { ...guarded, client: 'outside' })), [1]);
  t.same(brokenBy(rule, request('refused', 22, 22, guarded)), [2], 'after the rule');
});

test('1: a connection waits only as long as an outage and TCP explain', async (t) => {
  t.same(brokenBy(long('unanswered', 10, 50)), [1]);
  t.same(brokenBy(long('late', 10, 16)), [1]);
  const late = long('late', 10, 50);
  t.same(brokenBy(late, fault('sigstop', 'host2', 10, 30)), []);
  t.same(brokenBy(late, fault('sigstop', 'host2', 10, 28)), [1]);
  t.same(brokenBy(late, fault('sigstop', 'host3', 10, 35)), [1]);
  t.same(brokenBy(late, fault('sigstop', 'host2', 25, 50)), [1]);
  t.same(brokenBy(late, fault('full-run-directory', 'host2', 9, 35)), [1]);

  const restart = fault('sigterm', 'host2', 10, 30);
  t.same(brokenBy(restart, long('unanswered', 10.2, 50.2)), [1], 'it never answers again');
  t.same(brokenBy(restart, long('late', 30, 34.7)), [1], 'a slow recovery');
  t.same(brokenBy(restart, long('late', 10, 29), long('late', 29.2, 49)), [1], 'a second delay');
  const probed = long('late', 29.2, 35);
  t.same(brokenBy(restart, long('late', 10, 29), probed), [], 'TCP expects a long round trip');
  t.same(brokenBy(restart, long('late', 10, 29, { sourcePort: 2 }), probed), [1]);
  t.same(brokenBy(restart, long('late', 10, 31), long('late', 31.2, 37)), [1], 'on a free path');
  const resent = (atSeconds: number) => [long('late', 10, 23), long('late', 23.2, atSeconds)];
  t.same(brokenBy(restart, resent(42)), [], 'the outage loses the loss probe too');
  t.same(brokenBy(restart, resent(45)), [1], 'later than the retransmission timeout');
  t.same(brokenBy(fault('sigterm', 'host2', 10, 26), resent(42)), [1], 'a probe on a free path');
  const twice = [fault('sigterm', 'host2', 10, 28), fault('sigstop', 'host2', 29, 30)];
  t.same(brokenBy(twice, long('late', 10, 29), probed), [1], 'a later freeze loses no message');
  const cut = fault('partition', 'host2', 10, 25);
  t.same(brokenBy(cut, long('late', 10, 29), probed), [1], 'no answer has waited for an agent');
  t.same(
    brokenBy(fault('power-cut', 'host2', 10, 12), long('broken', 10, 50)),
    [1],
    'a late reset',
  );
});

test('1: TCP repeats a lost message late until it has forgotten a long round trip', async (t) => {
  const freeze = fault('sigstop', 'host2', 10, 34);
  /** Returns a wait for the frozen agent, and a wait of a message that meets a second outage. */
  const waits = (
    kind: Fault['kind'],
    asked: number,
    seconds: number,
    service = 'guarded',
    lossSeconds = 2,
  ) => {
    const at = (atSeconds: number) => ({
      route: vipOf(service),
      answer: { task: `${service}2`, atMs: atSeconds * 1_000 - 200 },
    });
    return [
      long('late', 10, 34, at(10)),
      fault(kind, 'host2', asked - 0.5, asked + lossSeconds),
      long('late', asked, asked + seconds, at(asked)),
    ];
  };
  t.same(brokenBy(freeze, waits('sigterm', 37, 10)), [], 'a restart loses encrypted packets');
  t.same(brokenBy(freeze, waits('partition', 37, 10, 'web')), []);
  t.same(brokenBy(freeze, waits('sigterm', 37, 10, 'web')), [1], 'plain packets wait');
  t.same(brokenBy(freeze, waits('sigstop', 37, 10)), [1], 'a frozen agent keeps its keys');
  t.same(brokenBy(freeze, waits('sigterm', 37, 15)), [1], 'later than the timeout');
  t.same(brokenBy(freeze, waits('sigterm', 40, 10)), [1], 'the timeout has shrunk');
  t.same(brokenBy(freeze, waits('sigterm', 37, 10).slice(1)), [1], 'without an earlier wait');
  t.same(brokenBy(freeze, waits('sigterm', 37, 37, 'guarded', 14)), [], 'the timeout doubles');
  t.same(brokenBy(freeze, waits('sigterm', 37, 42, 'guarded', 14)), [1], 'later than its double');
  t.same(brokenBy(freeze, waits('sigterm', 37, 37, 'guarded', 14).slice(1)), [1]);

  const oneFreeze = [fault('sigstop', 'host2', 10, 38), long('late', 10, 18)];
  t.same(brokenBy(oneFreeze, long('late', 18.2, 60)), []);
  t.same(brokenBy(oneFreeze, long('late', 18.2, 64)), [1], 'a freeze loses no retransmission');
  const longDelay = [fault('sigstop', 'host2', 10, 38), long('late', 10, 30)];
  t.same(brokenBy(longDelay, long('late', 30.2, 58)), [1], 'nor the message itself');
  const byName = [fault('sigstop', 'host4', 10, 34), long('late', 10, 34, BY_NAME)];
  const next = long('late', 37, 49, BY_NAME);
  t.same(brokenBy(byName, fault('partition', 'host4', 36.5, 39), next), []);
  const avoidable = [fault('sigstop', 'host4', 37, 38), fault('partition', 'host2', 34.5, 39)];
  t.same(brokenBy(byName, avoidable, next), [1], 'the proxy can use another task');
});

test('1: a new holder can search for a kept connection while another proxy is silent', async (t) => {
  const holds = (node: string, at: number, isHeld = true): Event => ({
    kind: 'holder',
    atMs: at * 1_000,
    node,
    address: FLOATING.host,
    isHeld,
  });
  const kept = { client: 'outside', route: { ...FLOATING, hostName: 'web.test' } };
  const crash = [holds('host2', 0), fault('sigkill', 'host2', 10, 25), holds('host2', 10, false)];
  const events = [...crash, holds('host4', 11), long('late', 10.5, 30, kept)];
  const silence = fault('sigkill', 'host1', 28, 40);
  const next = (asked: number, at = 44) => long('late', asked, at, kept);
  t.same(brokenBy(events, silence, next(30.2)), []);
  t.same(brokenBy(events, next(30.2)), [2], 'all proxies answer');
  t.same(brokenBy(events, silence, next(30.6)), [2], 'the search has ended');
  t.same(brokenBy(events, silence, next(30.2, 70)), [2], 'long after the silence');
  const early = [...crash, holds('host4', 10.2), long('late', 10.5, 30, kept)];
  t.same(brokenBy(early, silence, next(30.2)), [2], 'the new holder knows the connection');
  const drain = operation({ kind: 'drain', node: 'host1' }, 5, 45);
  t.same(brokenBy(events, drain, silence, next(30.2)), [2], 'the silent node has no proxy');
  t.same(brokenBy(events, fault('power-cut', 'host1', 28, 40), next(30.2, 38)), []);
  const failure = fault('power-cut', 'host1', 20, 40);
  t.same(brokenBy(events, failure, next(30.2, 38)), [2], 'the cluster has given the proxy up');
  const cutOff = [holds('host2', 0), fault('partition', 'host2', 9, 13), holds('host2', 10, false)];
  const lost = [...cutOff, holds('host4', 11), fault('sigstop', 'host3', 10, 29), events.at(-1)!];
  t.same(brokenBy(lost, silence), []);
  t.same(brokenBy(lost, silence, next(30.2)), [2], 'the earlier request has reached no proxy');
});

test('1: a host that was cut off serves again within 5 s, also with its old tasks', async (t) => {
  const cut = fault('partition', 'host1', 10, 20);
  t.same(brokenBy(cut, request('unreachable', 21, 24)), []);
  t.same(brokenBy(cut, request('unreachable', 26, 29)), [2]);
});

test('1: a rebooted entry node owes no reset to the connections that it has lost', async (t) => {
  const update = [operation(UPDATE, 30, 50), stop('web2', 40)];
  const route = { ...VIP, entrance: 'published', node: 'host4' };
  const idleSince = (openedMs: number) => {
    const answer = { task: 'web2', atMs: openedMs };
    return long('broken', 60, 60, { style: 'idle', client: 'outside', route, openedMs, answer });
  };
  for (const kind of ['power-cut', 'lost-state', 'removal'] as const) {
    const reboot = fault(kind, 'host4', 10, 20);
    t.same(brokenBy(update, reboot, idleSince(1_000)), [], kind);
    t.same(brokenBy(update, reboot, idleSince(28_000)), [1], kind);
    const found = { ...idleSince(28_000), openedMs: 1_000 };
    t.same(brokenBy(update, reboot, found), [1], 'the node has carried it since');
  }
  t.same(brokenBy(update, fault('sigkill', 'host4', 10, 20), idleSince(1_000)), [1]);
});

test('1: a removal can swallow an answer until its command has returned', async (t) => {
  const removal = fault('removal', 'host4', 10, 20);
  const removed: Event = { kind: 'removed', node: 'host4', beganMs: 13_000, atMs: 18_000 };
  const route = { ...VIP, entrance: 'published', node: 'host4' };
  const waitingSince = (asked: number) =>
    long('unanswered', asked, 120, { client: 'outside', route });
  t.same(brokenBy(removal, removed, waitingSince(12.9)), []);
  t.same(brokenBy(removal, removed, waitingSince(13.1)), [1]);
  t.same(brokenBy(fault('power-cut', 'host4', 10, 20), waitingSince(12.9)), [1]);
});

test('1: only a small backlog delays the connections that have waited for an agent', async (t) => {
  const events = [fault('sigstop', 'host1', 10, 20), request('late', 10, 40)];
  t.same(brokenBy(events), []);
  t.same(brokenIn(historyOf(events, { ...PLAN, services: [{ ...SERVICE, backlog: 128 }] })), [1]);
});

test('2: only a measured stall excuses a delay on a free path', async (t) => {
  t.same(brokenBy(request('late', 10, 19.9)), [2]);
  const late = request('late', 10, 15);
  t.same(brokenBy(late, stall(1, 2), stall(9, 11), stall(13, 14.5), stall(20, 21)), []);
  t.same(brokenBy(late, stall(8, 10.5), stall(14.5, 17)), [2], 'mostly at another time');
  t.same(brokenBy(late, stall(11, 12.5), stall(11, 12.5)), [2], 'two clients see one stall');
  t.same(brokenBy(request('refused', 12), stall(11, 13)), [2], 'a failure');
});

test('an overloaded run does not pass', async (t) => {
  const verdict = (...stalls: Event[]) => {
    const history = historyOf([traffic(0, 20), stalls]);
    return summarize(
      history,
      judge(history).filter(({ guarantee }) => guarantee !== 'run'),
    );
  };
  t.match(verdict(stall(1, 3)), 'seed 7: ok');
  t.match(verdict(stall(1, 4.5)), 'seed 7: OVERLOADED');
  t.match(verdict(stall(1, 3), stall(5, 7), stall(9, 11)), 'seed 7: OVERLOADED');
});

test('1: a new connection times out only if outages meet all of its SYNs', async (t) => {
  const pause = (from: number, to: number) => fault('sigstop', 'host1', from, to);
  const [first, second, third] = [pause(9, 33), pause(44, 60), pause(76, 100)];
  const lost = request('unanswered', 10, 120);
  t.same(brokenBy(first, second, third, lost), []);
  t.same(brokenBy(pause(9, 16), pause(22, 33), second, third, lost), [1], 'an early SYN passed');
  t.same(
    brokenBy(pause(9, 21.1), pause(24, 33), second, third, lost),
    [],
    'no SYN was due between',
  );
  t.same(brokenBy(pause(9, 17.1), pause(20, 33), second, third, lost), [], 'nor between these');
  t.same(brokenBy(first, pause(50, 60), third, lost), [1], 'one SYN had a free path');
  t.same(brokenBy(first, second, pause(85, 100), lost), [1], 'the last SYN had a free path');
  t.same(brokenBy(first, second, third, { ...lost, connectedMs: 45_000 }), [1]);
  t.same(brokenBy(first, second, third, long('unanswered', 10, 120)), [1]);
});

test('1: beside silent tasks, only the task of a rebooted node may refuse before it listens', async (t) => {
  const silence = [fault('sigstop', 'host2', 10, 30), fault('sigstop', 'host3', 10, 30)];
  const [started, ready] = [
    task('web4', 'web', 'host4', 25)[0]!,
    task('web4', 'web', 'host4', 27)[1]!,
  ];
  const reboot = fault('power-cut', 'host4', 10, 18);
  t.same(brokenBy(silence, reboot, started, ready, request('refused', 26)), []);
  t.same(brokenBy(silence, reboot, started, ready, request('refused', 28)), [1], 'it listens');
  t.same(
    brokenBy(silence, started, ready, request('refused', 26)),
    [1],
    'its node knows the ports',
  );
});

test('1: a new connection goes to another task', async (t) => {
  const crash = fault('sigkill', 'host3', 10, 30);
  t.same(brokenBy(fault('power-cut', 'host3', 10, 30), request('refused', 29)), [1]);
  t.same(brokenBy(crash, request('unanswered', 18, 58)), [1]);
  t.same(brokenBy(crash, request('late', 10, 14)), []);
  const late = (asked: number, more = {}) => request('late', asked, 31, more);
  t.same(brokenBy(crash, late(10)), [1]);
  t.same(brokenBy(crash, late(10, { connectedMs: 10_000 })), [], 'it was open already');
  t.same(brokenBy(crash, late(18, { connectedMs: 18_000 })), [1]);
  t.same(brokenBy(crash, late(18, directTo('web3'))), [], 'the client has chosen the task');
  t.same(brokenBy(crash, late(18), fault('sigstop', 'host2', 12, 29)), [], 'no task is left');
  t.same(brokenBy(crash, late(18), operation(UPDATE, 9, 40), stop('web2', 22)), [], 'one drains');
  t.same(brokenBy(crash, late(18), operation(UPDATE, 9, 40), stop('web2', 29)), [], 'for 12 s');
  t.same(brokenBy(crash, late(18), operation(UPDATE, 9, 50), stop('web2', 45)), [1], 'not yet');
});

test('1: a small backlog can lose a request whose SYN has waited for one of two tasks', async (t) => {
  const away = (to: number) => [fault('sigkill', 'host2', 10, to), stall(to - 0.2, to)];
  const late = (connected: number, at: number) =>
    request('late', 11, at, { connectedMs: connected * 1_000 });
  t.same(brokenBy(away(14), late(14, 21)), []);
  t.same(brokenBy(away(14), late(14, 23)), [1], 'more than twice the wait');
  t.same(brokenBy(away(14)[0]!, late(14, 21)), [1], 'the host is not overloaded');
  t.same(brokenBy(away(12), stall(13.8, 14), late(14, 21)), [1], 'the SYN came in no burst');
  t.same(brokenBy(away(17), late(17, 29)), [1], 'the SYN had to go to the other task');
});

test('1: a crash ends only the connections of its task', async (t) => {
  const crash = (task: string): Event => ({ kind: 'crashed', atMs: 20_000, task });
  t.same(brokenBy(crash('web2'), long('broken', 20)), []);
  t.same(brokenBy(crash('web3'), long('broken', 20)), [1]);
  t.same(brokenBy(crash('web2'), long('unanswered', 20, 60)), [1], 'no reset');
  t.same(brokenBy(crash('web2'), long('unanswered', 20, 60, directTo('web2'))), [1]);
  const idle = (at: number) => long('broken', at, at, { style: 'idle' });
  t.same(brokenBy(crash('web2'), idle(22)), []);
  t.same(brokenBy(crash('web2'), idle(60)), [1], 'no reset until its client asks');
  t.same(brokenBy(crash('web2'), request('refused', 20)), [2]);
  t.same(brokenBy(crash('web2'), crash('web3'), request('refused', 20)), []);
  const page = (at: number, until = at + 0.3) =>
    request('refused', at, until, { ...BY_NAME, connectedMs: at * 1_000 });
  t.same(brokenBy(crash('web2'), page(19.9)), [], 'a reset before the proxy has sent the request');
  t.same(brokenBy(crash('web2'), page(20.1)), [2], 'the next task must get a refused SYN');
  t.same(brokenBy(crash('web2'), page(18.5, 20.1)), [2], 'the request has long been sent');
  t.same(brokenBy(crash('web2'), request('unanswered', 20, 60, directTo('web2'))), []);
  t.same(
    brokenBy(crash('web2'), request('refused', 30, 30, directTo('web2'))),
    [2],
    'a stale name',
  );
});

test('1, 5: the loss of the only manager leaves the workers alone', async (t) => {
  const between = [
    ...task('client4', 'client', 'host4'),
    long('broken', 20, 20, { client: 'client4' }),
  ];
  for (const kind of ['partition', 'lost-quorum'] as const) {
    t.same(brokenBy(fault(kind, 'host1', 10, 30), stop('web2', 20), stop('web3', 20)), [5]);
    t.same(brokenBy(fault(kind, 'host1', 10, 30), between), [1]);
  }
});

test("1: a change of a host's routing concerns only the clients that enter there", async (t) => {
  const vpn = fault('vpn', 'host4', 10, 30);
  t.same(brokenBy(vpn, request('late', 10, 17, BY_NAME)), []);
  t.same(brokenBy(vpn, request('late', 20, 30, BY_NAME)), [2], 'no repair');
  const byIpv6 = { ...BY_NAME, route: { ...BY_NAME.route, family: 6 } };
  t.same(brokenBy(vpn, request('late', 10, 17, byIpv6)), [2], 'the VPN takes only IPv4');
  t.same(brokenBy(fault('no-forwarding', 'host4', 10, 30), request('late', 20, 30, BY_NAME)), []);
  for (const node of ['host1', 'host2']) {
    t.same(brokenBy(fault('no-forwarding', node, 10, 30), long('late', 20, 30)), [1]);
  }
});

test('1, 5: an operation stops only the tasks that it must, after their drain', async (t) => {
  const scale = (replicas: number) =>
    operation({ kind: 'scale', service: 'web', replicas }, 10, 30);
  const ended = [stop('web2', 20), long('broken', 20.1)];
  t.same(brokenBy(scale(5), ended), [1, 5]);
  t.same(brokenBy(scale(1), ended), []);
  t.same(brokenBy(scale(1), ended, stop('web3', 21)), [5]);
  t.same(brokenBy(operation(UPDATE, 18, 30), ended), [1], 'a short drain');
  const successor = [...task('next', 'web', 'host4', 12), stop('next', 25)];
  t.same(brokenBy(operation(UPDATE, 10, 30), successor), [5]);
  const rollback = operation({ kind: 'canary', service: 'web', isPromoted: false }, 10, 30);
  t.same(brokenBy(rollback, successor), []);
  t.same(brokenBy(rollback, stop('web2', 20)), [5]);
});

test('1: a floating address carries its connections beyond the loss of its holder', async (t) => {
  const holder: Event = {
    kind: 'holder',
    atMs: 0,
    node: 'host4',
    address: FLOATING.host,
    isHeld: true,
  };
  const floating = { client: 'outside', route: FLOATING };
  const cut = fault('power-cut', 'host4', 10, 30);
  t.same(brokenBy(holder, cut, long('broken', 12, 12, floating)), [1]);
  t.same(brokenBy(holder, cut, request('unreachable', 11, 14, floating)), []);
  t.same(brokenBy(holder, cut, request('unreachable', 20, 23, floating)), [1], 'no failover');
  const leader = fault('lost-leader', 'host4', 10, 30);
  t.same(brokenBy(holder, leader, request('unreachable', 20, 23, floating)), [1]);
  t.same(
    brokenBy({ ...holder, node: 'host1' }, cut, request('unreachable', 11, 14, floating)),
    [2],
    'another node has failed',
  );
  const frozen = [
    holder,
    fault('sigstop', 'host4', 10, 13),
    { ...holder, node: 'host1', atMs: 11_500 },
  ];
  const opened = (at: number) => request('broken', at, 14, { ...floating, connectedMs: 13_000 });
  t.same(brokenBy(frozen, opened(11)), [], 'both holders have got its SYN');
  t.same(brokenBy(frozen, opened(12)), [1]);
  const crashed = (kind: Fault['kind'], to = 14) => [
    holder,
    { ...holder, isHeld: false, atMs: 10_100 },
    { ...holder, node: 'host1', atMs: 11_500 },
    fault(kind, 'host4', 10, to),
  ];
  t.same(brokenBy(crashed('sigkill'), opened(11)), [1], 'the next agent answers no queued SYN');
  t.same(brokenBy(crashed('sigkill'), opened(12)), [1]);
  t.same(brokenBy(crashed('power-cut'), opened(11)), [1], 'no SYN has waited there');
  const waited = (to: number) => [
    ...crashed('sigkill', to),
    stall(12, to),
    request('broken', 11, to, { ...floating, connectedMs: to * 1_000 }),
  ];
  t.same(brokenBy(waited(20)), [1]);
  t.same(brokenBy(waited(23)), [1], 'the next agent drops so old a SYN');
  const route = { ...VIP, entrance: 'published', node: 'host4' };
  t.same(brokenBy(cut, long('broken', 31, 31, { ...floating, route })), []);
});

test('1: only a small backlog forgets a handshake, and only during a long outage', async (t) => {
  const pausedUntil = (to: number, otherPorts = [2, 3]) => [
    fault('sigstop', 'host2', 10, to),
    ...otherPorts.map((sourcePort) => request('late', 9.9, to, { connectedMs: 9_950, sourcePort })),
    request('broken', 9.9, to, { connectedMs: 9_950 }),
  ];
  t.same(brokenBy(pausedUntil(20)), []);
  t.same(brokenBy(pausedUntil(16)), [1]);
  t.same(brokenBy(pausedUntil(20, [2])), [1], 'the backlog has room for two');
  const services = PLAN.services.map((service) => ({ ...service, backlog: 128 }));
  t.same(brokenIn(historyOf(pausedUntil(20), { ...PLAN, services })), [1]);
  const pause = pausedUntil(20);
  const answeredBy = (...tasks: string[]) =>
    tasks.map((task, at) =>
      request('answered', 9.9, 20, { sourcePort: 2 + at, answer: { task, atMs: 20_000 } }),
    );
  t.same(brokenBy(pause, answeredBy('web2', 'web2')), []);
  t.same(brokenBy(pause, answeredBy('web2', 'web3')), [1], 'each task has its own backlog');
  t.same(brokenBy(pause, request('broken', 8, 20, { connectedMs: 8_000 })), [1], 'it was complete');
  t.same(brokenBy(pause, long('broken', 10, 20)), [1]);
});

test('1: a long outage also interrupts the handshakes that a burst has left incomplete', async (t) => {
  const freeze = fault('sigstop', 'host2', 10, 13);
  const burst = [freeze, stall(13, 13.3)];
  const waited = { connectedMs: 13_000, route: vipOf('holding') };
  const restart = (from: number, to: number, otherPorts = [2, 3]) => [
    fault('sigterm', 'host2', from, to),
    ...otherPorts.map((sourcePort) => request('late', 10, to, { ...waited, sourcePort })),
  ];
  const reset = (at: number) => request('broken', 10, at, waited);
  t.same(brokenBy(burst, restart(18, 37), reset(80)), []);
  for (const [events, at, reason] of [
    [[...burst, ...restart(18, 37, [2])], 37, 'the backlog has room for two'],
    [[freeze, ...restart(18, 37)], 37, 'the host is not overloaded'],
    [[...burst, ...restart(20.5, 37)], 37, 'the client has repeated its request'],
    [[...burst, ...restart(18, 24)], 24, 'the outage is short'],
    [
      [fault('sigstop', 'host2', 2, 13), stall(13, 13.3), ...restart(18, 37)],
      37,
      'no SYN was kept',
    ],
  ] as const) {
    t.same(brokenBy([...events], { ...reset(at), outcome: 'late' }), [], 'a delay is allowed');
    t.same(brokenBy([...events], reset(at)), [1], reason);
  }
  const early = { ...reset(37), connectedMs: 10_000 };
  t.same(brokenBy(burst, restart(18, 37), early), [1], 'the SYN has not waited');
  const elsewhere = [fault('sigterm', 'host3', 18, 37), ...restart(18, 37).slice(1), reset(37)];
  const ofTwoTasks = elsewhere.map((one) => ('route' in one ? { ...one, route: VIP } : one));
  const isReset = (one: Event) => one.kind === 'exchange' && one.outcome === 'broken';
  t.ok(
    judge(historyOf([burst, ofTwoTasks])).some(({ events }) => events.some(isReset)),
    'another node has failed',
  );
});

test('1: a new connection is refused only if a fault has left no task or entrance', async (t) => {
  const refused = request('refused', 15);
  t.same(brokenBy(refused, fault('sigstop', 'host2', 10, 20)), [1], 'another task is left');
  const absent = fault('sigstop', 'host1', 12, 17);
  t.same(brokenBy(refused, absent), [1], 'an absent agent refuses nothing');
  t.same(brokenBy(request('unreachable', 12, 15), absent), []);
  t.same(brokenBy(request('broken', 15), absent), [1], 'a reset');
  const both = (kind: Fault['kind']) => ['host2', 'host3'].map((node) => fault(kind, node, 10, 20));
  t.same(brokenBy(refused, both('power-cut')), []);
  t.same(brokenBy(refused, both('sigstop')), [1], 'the tasks are only silent');
  t.same(brokenBy({ ...refused, route: vipOf('holding') }, both('power-cut')), [1]);
});

test('1: an upgrade excuses no more than a restart', async (t) => {
  const upgrade = operation({ kind: 'upgrade', node: 'host2' }, 10, 20);
  const judged = (event: Event) =>
    brokenIn(historyOf([upgrade, event], { ...PLAN, startsOld: true }));
  t.same(judged(long('late', 10, 20)), []);
  t.same(judged(long('broken', 18)), [1]);
  t.same(judged(stop('web2', 21)), [5]);
});

test('2: a planned operation fails no request', async (t) => {
  const update = [operation(UPDATE, 10, 30), stop('web2', 15)];
  for (const outcome of ['refused', 'broken', 'unresolved'] as const) {
    t.same(brokenBy(update, request(outcome, 15)), [2], outcome);
  }
  t.same(brokenBy(update, request('unanswered', 15, 55)), [2]);
  t.same(brokenBy(update, request('refused', 15), fault('sigkill', 'host4', 10, 20)), [2]);
  const restart = operation({ kind: 'restart', node: 'host1' }, 10, 22);
  t.same(brokenBy(restart, request('unreachable', 11, 14)), [2]);
  t.same(brokenBy(restart, request('late', 11, 23)), []);

  const gap = [operation({ ...UPDATE, service: 'holding' }, 10, 30), stop('holding2', 15)];
  const holding = { route: vipOf('holding') };
  t.same(brokenBy(gap, request('late', 11, 25, holding)), []);
  const next = task('next', 'holding', 'host3', 16);
  t.same(brokenBy(gap, next, request('late', 22, 29, holding)), [2], 'the successor is ready');
  t.same(brokenBy(gap, request('refused', 16, 16, holding)), [2]);
});

test('2: a datagram is lost only beside a fault or a stop on its path', async (t) => {
  const restart = operation({ kind: 'restart', node: 'host2' }, 10, 22);
  t.same(brokenBy(lostDatagram(15)), [2]);
  t.same(brokenBy(lostDatagram(15, { outcome: 'misdirected' })), [2]);
  t.same(brokenBy(lostDatagram(15), restart), [2]);
  t.same(brokenBy(lostDatagram(15, { route: vipOf('guarded') }), restart), [], 'encrypted');
  t.same(brokenBy(lostDatagram(15), fault('sigkill', 'host2', 10, 20)), []);
  t.same(brokenBy(lostDatagram(15), fault('sigkill', 'host3', 10, 20)), [2]);
  t.same(brokenBy(lostDatagram(15), operation(UPDATE, 10, 30), stop('web2', 15)), []);
  t.same(brokenBy(lostDatagram(25), operation(UPDATE, 10, 30), stop('web2', 15)), [2]);
});

test('2: a reply comes from another node only when that node opens a flow', async (t) => {
  const asked = { client: 'outside', route: { ...VIP, entrance: 'published', node: 'host1' } };
  const misdirected = (at: number) => lostDatagram(at, { ...asked, outcome: 'misdirected' });
  const update = [operation(UPDATE, 10, 30), stop('web3', 15)];
  for (const cause of [fault('power-cut', 'host4', 10, 14), update]) {
    t.same(brokenBy(misdirected(15), cause), []);
    t.same(brokenBy(misdirected(25), cause), [2], 'later');
    t.same(brokenBy(lostDatagram(15, asked), cause), [2], 'no reply');
  }
  t.same(brokenBy(misdirected(15), operation({ kind: 'restart', node: 'host4' }, 10, 14)), [2]);
});

test('3: no forbidden packet arrives after the command has succeeded', async (t) => {
  const arrival = (sent: number, at = sent, client = 'client1'): Event => ({
    ...{ kind: 'arrival', task: 'guarded2', client },
    ...{ sentMs: sent * 1_000, atMs: at * 1_000 },
  });
  const closure = (barrier: Barrier, more = {}) => [
    operation({ kind: 'forbid', barrier }, 10, 12, more),
    operation({ kind: 'permit', barrier }, 20, 21),
  ];
  t.same(brokenBy(closure('rule'), arrival(13)), [3]);
  t.same(brokenBy(closure('rule'), arrival(13), fault('sigstop', 'host2', 9, 15)), [3]);
  t.same(brokenBy(closure('rule', { unconfirmed: ['host2'] }), arrival(13)), [3]);
  t.same(brokenBy(closure('restriction'), arrival(13, 13, 'outside')), [3]);

  t.same(brokenBy(closure('rule'), arrival(11, 13)), [], 'sent during the command');
  t.same(brokenBy(closure('rule'), arrival(19, 20.5)), [], 'arrived after the next command');
  t.same(brokenBy(closure('rule'), arrival(13, 13, 'outside')), [], 'another client');
  t.same(brokenBy(closure('rule', { succeededMs: undefined }), arrival(13)), [], 'a failure');
  t.same(brokenBy(closure('rule', { unconfirmed: ['host1', 'host2'] }), arrival(13)), []);

  const partial = closure('restriction', { unconfirmed: ['host2'] });
  const enteredAt = (node: string) =>
    request('answered', 13, 13, {
      client: 'outside',
      route: { ...vipOf('guarded'), entrance: 'published', node },
      answer: { task: 'guarded2', atMs: 13_000 },
    });
  t.same(brokenBy(partial, enteredAt('host2')), []);
  t.same(brokenBy(partial, enteredAt('host3')), [3], 'a node that has confirmed');
});

test('4: a sticky client keeps a living task', async (t) => {
  const home = visits('sticky2', 0, 10);
  const pause = fault('sigstop', 'host2', 10, 30);
  t.same(brokenBy(home, visits('sticky3', 10, 20)), [4]);
  t.same(brokenBy(home, pause, visits('sticky3', 10, 50)), [4], 'it stays away after a pause');
  t.same(brokenBy(home, fault('sigstop', 'host4', 10, 30), visits('sticky3', 10, 30)), [4]);

  t.same(brokenBy(home, pause, visits('sticky3', 10, 35), visits('sticky2', 35, 50)), []);
  const detour = [...visits('sticky3', 10, 13), ...visits('sticky2', 13, 30)];
  t.same(brokenBy(home, detour), [4], 'a short move');
  const suspicion = { kind: 'suspicion', node: 'host1', atMs: 10_000 } as const;
  t.same(brokenBy(home, detour, { ...suspicion, peer: 'host2' }), []);
  t.same(brokenBy(home, detour, { ...suspicion, peer: 'host4' }), [4], 'another node is suspected');
  const byName = (visit: Exchange): Exchange => ({
    ...visit,
    route: { ...visit.route, hostName: 'a' },
  });
  t.same(brokenBy([...home, ...detour].map(byName)), [4], 'a client of a route');
  const ejection = { kind: 'ejection', node: 'host1', atMs: 10_000 } as const;
  const ejected = { ...ejection, task: 'sticky2', untilMs: 25_000 };
  t.same(brokenBy(home, detour, { ...ejected, task: 'sticky3' }), [4], 'another task is ejected');
  t.same(brokenBy(home, detour, { ...ejected, task: 'sticky.2' }), [], 'by an older agent');
  t.same(brokenBy(home, detour, { ...ejected, task: 'sticky.3' }), [4], 'another slot');
  const earlier = { ...ejected, task: 'sticky.2', atMs: -60_000 };
  t.same(brokenBy(earlier, home, detour), [4], 'an earlier task of its slot');
  t.same(brokenBy(home, ejected, visits('sticky3', 10, 25), visits('sticky2', 25, 40)), []);
  t.same(
    brokenBy(home, ejected, visits('sticky3', 10, 40)),
    [4],
    'it stays away after an ejection',
  );
  const update = [operation({ ...UPDATE, service: 'sticky' }, 10, 30), stop('sticky2', 11)];
  const replaced = [...task('next', 'sticky', 'host2', 25), ...visits('next', 25, 50)];
  t.same(brokenBy(home, update, visits('sticky3', 10, 25), replaced), []);
  const lost = [fault('partition', 'host2', 10, 20), stop('sticky2', 45)];
  t.same(brokenBy(home, lost, visits('sticky3', 10, 50)), [], 'its replaced task still drains');
  const late = [...task('next', 'sticky', 'host4', 45), ...visits('next', 45, 70)];
  t.same(brokenBy(home, lost, visits('sticky3', 10, 45), late), [], 'its next task starts late');
});

test('4: all nodes agree on the task of a sticky client', async (t) => {
  const route: Route = {
    ...vipOf('sticky'),
    entrance: 'published',
    host: '192.0.2.4',
    node: 'host4',
  };
  const atHost4 = (visit: Exchange): Exchange => ({ ...visit, route });
  const elsewhere = (id: string) => visits(id, 20, 30).map(atHost4);
  const scale = operation({ kind: 'scale', service: 'sticky', replicas: 3 }, 1, 5);
  t.same(brokenBy(visits('sticky2', 20, 30), elsewhere('sticky3')), [4]);
  t.same(brokenBy(visits('sticky2', 20, 30), elsewhere('sticky2')), []);
  t.same(brokenBy(visits('sticky2', 20, 30), elsewhere('sticky3'), scale), []);

  const moved = [...visits('sticky2', 0, 10), ...visits('sticky3', 60, 70)].map(atHost4);
  const reboot = fault('power-cut', 'host4', 15, 20);
  const later = operation({ kind: 'scale', service: 'sticky', replicas: 3 }, 40, 45);
  t.same(brokenBy(moved, reboot), [4]);
  t.same(brokenBy(moved, later), [4]);
  t.same(brokenBy(moved, reboot, later), [], 'the node has forgotten the client');
  const known = [...elsewhere('sticky2'), ...moved].sort((a, b) => a.atMs - b.atMs);
  t.same(brokenBy(known, reboot, later), [4], 'it knows the client again');
});

test('5: no short fault stops a healthy task', async (t) => {
  const stopped = stop('web2', 40);
  t.same(brokenBy(stopped), [5]);
  t.same(brokenBy(stopped, fault('sigstop', 'host2', 10, 35)), [5]);
  t.same(brokenBy(stopped, fault('slow-start', 'host2', 1, 38)), [5]);
  t.same(brokenBy(stopped, fault('partition', 'host2', 35, 38)), [5]);
  t.same(brokenBy(stopped, fault('partition', 'host3', 10, 38)), [5]);
  t.same(brokenBy(stopped, operation({ kind: 'drain', node: 'host3' }, 30, 50)), [5]);
  t.same(brokenBy({ kind: 'vanished', atMs: 40_000, task: 'web2' }), [5]);

  const lost = fault('partition', 'host2', 1, 10);
  t.same(brokenBy(stop('web2', 60), lost), [5], 'long after the return of its node');
  t.same(brokenBy(stop('web2', 50), lost), [], 'it has waited for direct clients');

  t.same(brokenBy(stopped, fault('sigstop', 'host2', 1, 38)), []);
  t.same(brokenBy(stopped, fault('partition', 'host2', 30, 38)), []);
  t.same(brokenBy(stopped, operation({ kind: 'drain', node: 'host2' }, 30, 50)), []);
  const drain = operation({ kind: 'drain', node: 'host2' }, 30, 50);
  const startedAt = (at: number) => [...task('web5', 'web', 'host2', at), stop('web5', 40)];
  t.same(brokenBy(drain, startedAt(31)), [], 'it was assigned before the drain');
  t.same(brokenBy(drain, startedAt(36)), [5]);
  const update = operation(UPDATE, 30, 50);
  const crashed: Event[] = [
    ...task('old5', 'web', 'host3'),
    { kind: 'crashed', atMs: 25_000, task: 'old5' },
  ];
  t.same(brokenBy(update, crashed, startedAt(31)), [], 'it replaces a lost task');
  t.same(brokenBy(update, startedAt(31)), [5]);
  t.same(brokenBy(update, crashed, startedAt(36)), [5]);
  t.same(brokenBy(update, crashed, fault('lost-leader', 'host1', 30, 35), startedAt(36)), []);
  t.same(brokenBy(update, crashed, fault('sigkill', 'host4', 30, 35), startedAt(36)), [5]);
  t.same(brokenBy(stopped, operation(UPDATE, 30, 50)), []);
  t.same(brokenBy(stopped, { kind: 'phase', atMs: 39_000, phase: 'removal' }), []);
});

test("6: weft's count equals the tasks' sockets", async (t) => {
  const census = (sockets: number, weft: Count['weft']): Event => ({
    kind: 'census',
    atMs: 0,
    counts: [{ service: 'web', held: 6, sockets, weft }],
  });
  t.same(brokenBy(census(6, { flows: 6, autoscaler: 6 })), []);
  t.same(brokenBy(census(6, { flows: 6, autoscaler: 7 })), [6]);
  t.same(brokenBy(census(6, { flows: 5 })), [6]);
  t.same(brokenBy(census(8, { flows: 6 })), [], 'the clients of two sockets have vanished');
});

test('7: nothing is left', async (t) => {
  t.same(brokenBy({ kind: 'leftovers', atMs: 0, found: [] }), []);
  t.same(brokenBy({ kind: 'leftovers', atMs: 0, found: ['host1: namespace weft-1'] }), [7]);
});

test('8: a task stays with its volume, and is alone there', async (t) => {
  const use = (id: string, at: number, earlier: number, isShared = false): Event => ({
    kind: 'volume',
    atMs: at * 1_000,
    task: id,
    earlier,
    isShared,
  });
  const write = (id: string, at: number, marks: number): Event => ({
    kind: 'write',
    atMs: at * 1_000,
    task: id,
    marks,
  });
  const first = [use('web2', 1, 0), write('web2', 2, 1)];
  t.same(brokenBy(first, use('web3', 20, 1)), []);
  t.same(brokenBy(first, use('web3', 20, 2)), [], 'a task has died before its event');
  t.same(brokenBy(first, use('web3', 20, 0), fault('power-cut', 'host2', 5, 30)), [8]);
  t.same(brokenBy(first, use('web3', 20, 1, true), fault('partition', 'host2', 5, 19)), [8]);
  const second = [...first, use('web3', 20, 1), write('web3', 21, 2), write('web3', 22, 3)];
  t.same(brokenBy(second, use('web4', 30, 3)), []);
  t.same(brokenBy(second, use('web4', 30, 2)), [8], 'the last write is lost');
  t.same(brokenBy(second, write('web2', 23, 2)), [8], 'a predecessor writes to another copy');
  const nodes = PLAN.nodes.map((node) => ({ ...node, hasEngine: true }));
  const flaws = judge(historyOf([], { ...PLAN, nodes })).map(({ text }) => text);
  t.ok(flaws.includes('the history has no volume'));
  t.ok(flaws.includes('the history has no write'));
});

test('a reboot is a drain, and excuses only the clients that enter at the absent host', async (t) => {
  const reboot: Event[] = [
    operation({ kind: 'reboot', node: 'host2' }, 10, 35),
    { kind: 'downtime', node: 'host2', beganMs: 20_000, atMs: 30_000 },
    stop('web2', 16),
  ];
  t.same(brokenBy(reboot, long('broken', 16)), []);
  t.same(brokenBy(reboot, request('broken', 16)), [2]);
  t.same(brokenBy(reboot, request('refused', 20.5)), [2]);
  t.same(brokenBy(reboot, stop('web3', 16)), [5]);
  t.same(brokenBy(reboot, { kind: 'vanished', task: 'sticky2', atMs: 40_000 }), [5], 'undrained');
  t.same(brokenBy(reboot, request('refused', 25, 25, enteringAt('host2'))), []);
  t.same(brokenBy(reboot, request('refused', 18, 18, enteringAt('host2'))), [2], 'in the drain');
  t.same(brokenBy(reboot, request('refused', 25, 25, enteringAt('host3'))), [2]);
});

test('a host that loses its membership loses only its own tasks and connections', async (t) => {
  for (const kind of ['restore', 'lost-state', 'removal'] as const) {
    const loss = fault(kind, 'host2', 19, 30);
    t.same(brokenBy(loss, long('broken', 20), stop('web2', 25)), [], kind);
    t.same(brokenBy(loss, long('broken', 20, 20, far(20)), stop('web3', 25)), [1, 5], kind);
    t.same(brokenBy(loss, request('refused', 25, 25, enteringAt('host2'))), [], kind);
    t.same(brokenBy(loss, request('refused', 25, 25, enteringAt('host3'))), [1], kind);
  }
});

test('5: a restore stops only the tasks that its backup lacks', async (t) => {
  const restore = [operation({ kind: 'backup' }, 10, 11), fault('restore', 'host1', 20, 30)];
  const startedAt = (at: number) => task('web4', 'web', 'host4', at);
  t.same(brokenBy(restore, startedAt(15), stop('web4', 29)), []);
  const answer = { task: 'web4', atMs: 28_900 };
  const broken = long('broken', 29.1, 29.1, { ...enteringAt('host3'), answer });
  t.same(brokenBy(restore, startedAt(15), stop('web4', 29), broken), [], 'with its connections');
  t.same(brokenBy(restore, startedAt(15), broken), [1], 'a connection of a running task');
  t.same(brokenBy(restore, startedAt(5), stop('web4', 29)), [5]);
  t.same(brokenBy(restore, startedAt(15), stop('web4', 19)), [5], 'before the restore');
  t.same(brokenBy(restore, startedAt(31), stop('web4', 35)), [5], 'a task of the restored cluster');
});

test('a hung engine and a clock step excuse nothing', async (t) => {
  for (const kind of ['hung-engine', 'clock-step'] as const) {
    const failures = [long('broken', 20), request('refused', 20), stop('web2', 25)];
    t.same(brokenBy(fault(kind, 'host2', 10, 30), failures), [1, 2, 5], kind);
  }
});

test('10: a removed node serves only the clients that enter there', async (t) => {
  const removed: Event = { kind: 'removed', node: 'host2', beganMs: 10_000, atMs: 30_000 };
  const answer = (id: string, at: number, more = {}) =>
    request('answered', at, at, { answer: { task: id, atMs: at * 1_000 }, ...more });
  t.same(brokenBy(removed, answer('web2', 9), answer('web3', 11), answer('web2', 31)), []);
  t.same(brokenBy(removed, answer('web2', 11)), [10]);
  t.same(brokenBy(removed, long('answered', 11)), [], 'the answer was on its way');
  t.same(brokenBy(removed, long('answered', 20)), [10]);
  t.same(brokenBy(removed, answer('web2', 11, enteringAt('host2'))), []);
  t.same(brokenBy(removed, answer('web2', 11, enteringAt('host3'))), [10]);
  t.same(brokenBy(removed, answer('web3', 11, enteringAt('host2'))), [10]);
  const floating = answer('web2', 11, { client: 'outside', route: FLOATING });
  const claim = { kind: 'holder', atMs: 0, address: FLOATING.host, isHeld: true } as const;
  t.same(brokenBy(removed, floating, { ...claim, node: 'host2' }), []);
  t.same(brokenBy(removed, floating, { ...claim, node: 'host3' }), [10]);
});

test('1: a cut uplink excuses only the traffic that needs it', async (t) => {
  const cut = (node: string, to = 22) => fault('cut-uplink', node, 19, to);
  t.same(brokenInSites(cut('host3'), lostDatagram(20, far(20))), []);
  t.same(brokenInSites(cut('host2'), lostDatagram(20, far(20))), [], "the client's site");
  t.same(brokenInSites(cut('host4'), lostDatagram(20, far(20))), [2], 'a third site');
  t.same(brokenInSites(cut('host2'), lostDatagram(20)), [2], 'within the site');
  t.same(brokenInSites(cut('host3'), long('broken', 21, 21, far(21))), [1], 'within the grace');
  t.same(brokenInSites(cut('host3', 40), stop('web3', 41), long('broken', 30, 30, far(30))), []);
  t.same(brokenInSites(cut('host1', 40), stop('web2', 41)), []);
  t.same(brokenInSites(cut('host1', 40), stop('web3', 41)), [5]);
});

test('1: a lost conntrack table and a change of the encryption excuse nothing', async (t) => {
  const change = operation({ kind: 'encryption', mode: 'all' }, 19, 22);
  for (const step of [fault('lost-conntrack', 'host3', 19, 22), change]) {
    t.same(brokenInSites(step, long('broken', 20, 20, far(20))), [1]);
    t.same(brokenInSites(step, lostDatagram(20, far(20))), [2]);
  }
});

test('2: a restart loses datagrams only on a path that the cluster encrypts', async (t) => {
  const restart = (node: string) => operation({ kind: 'restart', node }, 19, 22);
  const mode = (mode: Encryption, at: number) => operation({ kind: 'encryption', mode }, at, at);
  t.same(brokenInSites(restart('host3'), lostDatagram(20, far(20))), []);
  t.same(brokenInSites(restart('host2'), lostDatagram(20)), [2], 'within a site');
  t.same(brokenInSites(mode('all', 1), restart('host2'), lostDatagram(20)), []);
  const back = [mode('all', 1), mode('between-sites', 5)];
  t.same(brokenInSites(back, restart('host2'), lostDatagram(20)), [2]);
});

test('2: a request by name needs no particular task, and no planned change fails it', async (t) => {
  const update = [operation(UPDATE, 10, 30), stop('web2', 15)];
  const ofProxy = operation({ ...UPDATE, service: 'weft-http' }, 10, 30);
  const route = operation({ kind: 'route', owner: 'web' }, 10, 30);
  const restart = operation({ kind: 'restart', node: 'host4' }, 10, 30);
  for (const change of [update, ofProxy, route, restart]) {
    t.same(brokenBy(change, long('broken', 16, 16, BY_NAME)), [2]);
    t.same(brokenBy(change, request('refused', 16, 16, BY_NAME)), [2]);
  }
  t.same(brokenBy(route, stop('web2', 15)), [5], 'a route replaces no task');
  const lost = fault('power-cut', 'host3', 15, 30);
  t.same(brokenBy(lost, long('broken', 16, 16, BY_NAME)), [], 'it may have gone to that task');
  t.same(brokenBy(lost, long('broken', 50, 50, BY_NAME)), [2], 'later');
  const cut = fault('power-cut', 'host4', 15, 30);
  t.same(brokenBy(cut, request('refused', 16, 16, BY_NAME)), []);
  t.same(brokenBy(cut, request('misdirected', 16, 16, BY_NAME)), [1], 'another service answers');
});

test('1: a request that a fault has delayed ends 15 s after its proxy begins to stop', async (t) => {
  const away = ['host2', 'host3'].map((node) => fault('sigkill', node, 10, 22));
  const update = (from: number, to = 45) =>
    operation({ ...UPDATE, service: 'weft-http' }, from, to);
  const waiting = request('broken', 11, 40, { ...BY_NAME, connectedMs: 11_000 });
  t.same(brokenBy(away, update(24), waiting), []);
  t.same(brokenBy(away, update(26), waiting), [1], 'the proxy has stopped too early');
  t.same(brokenBy(away, update(24, 30), waiting), [1], 'the update has ended before');
  t.same(brokenBy(update(24), waiting), [2], 'nothing explains the wait');
  t.same(brokenBy(update(24), request('broken', 39, 40, BY_NAME)), [2], 'a new request');
});

test("1: the proxy's node is on the path of a request by name", async (t) => {
  const cut = fault('power-cut', 'host1', 50, 70);
  const kept = (opened: number, more = {}) =>
    long('broken', 55, 55, { ...BY_NAME, openedMs: opened * 1_000, ...more });
  const drain = operation({ kind: 'drain', node: 'host4' }, 10, 20);
  t.same(brokenBy(cut, kept(15)), [2], 'the entry node has its own proxy');
  t.same(brokenBy(cut, drain, kept(15)), []);
  t.same(brokenBy(cut, drain, kept(25)), [2], 'its proxy is back');
  t.same(brokenBy(cut, fault('power-cut', 'host4', 1, 5), kept(15)), []);
  t.same(brokenBy(cut, fault('sigstop', 'host4', 1, 5), kept(15)), [2], 'it has kept its proxy');

  const holder = (node: string, at: number, isHeld: boolean): Event => ({
    ...{ kind: 'holder', address: FLOATING.host },
    ...{ node, atMs: at * 1_000, isHeld },
  });
  const moved = [holder('host1', 0, true), holder('host1', 20, false), holder('host4', 20, true)];
  const floating = { route: { ...FLOATING, hostName: 'web.test' } };
  t.same(brokenBy(moved, cut, kept(15, floating)), [], 'the proxy stays behind');
  t.same(brokenBy(moved, cut, kept(25, floating)), [2]);
  t.same(brokenBy(moved, cut, kept(15, { route: FLOATING })), [1], 'without a proxy');
  const removal = fault('removal', 'host1', 16, 60);
  t.same(brokenBy(moved, removal, kept(19, floating)), [], 'a removed host still has the address');
  t.not(brokenBy(moved, removal, kept(25, floating)).length, 0, 'it has released the address');
  t.not(brokenBy(moved, fault('power-cut', 'host1', 16, 60), kept(19, floating)).length, 0);
});

test('1: a reboot can displace a kept connection that waits for its response', async (t) => {
  const waiting = long('unanswered', 10, 120, {
    ...BY_NAME,
    route: { ...BY_NAME.route, service: 'holding' },
  });
  const twinAt = (node: string) =>
    long('answered', 9, 9, { ...BY_NAME, route: { ...waiting.route, node } });
  const events = [waiting, twinAt('host2'), twinAt('host3')];
  t.same(brokenBy(events, fault('power-cut', 'host2', 10, 30)), []);
  t.same(brokenBy(waiting, fault('power-cut', 'host2', 10, 30)), [1], 'its source port is unique');
  t.same(brokenBy(events, fault('sigkill', 'host2', 10, 30)), [1]);
  t.same(brokenBy(events, fault('power-cut', 'host3', 10, 30)), [2], 'it had no reason to wait');
});

test('1: of two nodes that search for one source port, one can displace the other', async (t) => {
  const idle = { style: 'idle', answer: { task: 'web2', atMs: 1_000 } };
  const waiting = long('unanswered', 60, 170, { ...idle, ...enteringAt('host4') });
  const twinAt = (at: number, more = {}) =>
    long('broken', at, at, { ...idle, ...enteringAt('host3'), ...more });
  const twin = twinAt(60);
  const [own, other] = [fault('power-cut', 'host4', 10, 20), fault('power-cut', 'host3', 30, 40)];
  t.same(brokenBy(waiting, twin, own, other), []);
  t.same(brokenBy(waiting, own, other), [1], 'its source port is unique');
  t.same(brokenBy(waiting, twin, own), [1], 'no other node searches');
  t.same(brokenBy(waiting, twin, other), [1], 'its own node knows the connection');
  t.same(brokenBy(waiting, twinAt(50), own, other), [1], 'the other search has ended');
  const elsewhere = twinAt(60, { answer: { task: 'web3', atMs: 1_000 } });
  t.same(brokenBy(waiting, elsewhere, own, other), [1], 'the other connection has another task');
});

test('1: a removed host breaks connections only while it answers for their address', async (t) => {
  const holder: Event = {
    kind: 'holder',
    atMs: 0,
    node: 'host4',
    address: FLOATING.host,
    isHeld: true,
  };
  const moves = [
    holder,
    { ...holder, node: 'host1', atMs: 10_300 },
    { ...holder, isHeld: false, atMs: 12_000 },
  ];
  const broken = (at: number) => long('broken', at, at, { client: 'outside', route: FLOATING });
  t.same(brokenBy(moves, fault('removal', 'host4', 10, 30), broken(11)), []);
  t.same(brokenBy(moves, fault('removal', 'host4', 10, 30), broken(13)), [1], 'it has let go');
  const waited = { ...broken(11), atMs: 13_500 };
  t.same(brokenBy(moves, fault('removal', 'host4', 10, 30), waited), [1], 'a later reset');
  t.same(brokenBy(moves, fault('sigstop', 'host4', 10, 12), broken(11)), [1], 'it is a member');
});

test('a run with routes must have requests by name', async (t) => {
  const services = [{ ...SERVICE, network: undefined, hostName: 'web.test' }];
  const history = historyOf([long('answered', 1, 1, BY_NAME)], { ...PLAN, services });
  t.same(
    judge(history).flatMap(({ text }) => /\w+ to web.*/.exec(text) ?? []),
    [
      'request to web by published and name',
      'request to web by floating and name',
      'long to web by floating and name',
    ],
  );
});

const STRANGER: Visitor = { isListed: false, path: '/admin' };
const MEMBER: Visitor = { isListed: true, password: 'first', path: '/admin' };
const LOCKED: Protection = { hasList: true, password: 'first' };

function protect(protection: Protection, from: number, to: number, more = {}): Event {
  return operation({ kind: 'protect', owner: 'web', protection }, from, to, more);
}

function entered(visitor: Visitor, sent: number, at = sent, more = {}): Event {
  const times = { ...openedAt(sent), sentMs: sent * 1_000, atMs: at * 1_000 };
  const entrance = { host: BY_NAME.route.host, entry: 'host4' };
  return { kind: 'visit', task: 'web2', visitor, ...entrance, ...times, ...more };
}

function openedAt(at: number): { openedMs: number; connectedMs: number } {
  return { openedMs: at * 1_000, connectedMs: at * 1_000 };
}

function atGate(outcome: Exchange['outcome'], visitor: Visitor, asked: number, at = asked): Event {
  const route = { ...BY_NAME.route, gate: 'prefix' };
  return request(outcome, asked, at, { ...BY_NAME, route, visitor });
}

test('11: no request passes a protection that is in force', async (t) => {
  const locked = protect(LOCKED, 10, 12);
  t.same(brokenBy(locked, entered(MEMBER, 20)), []);
  const changes = [{ isListed: false }, { password: undefined }, { password: 'second' }] as const;
  for (const change of [...changes, { path: '/%61dmin' }])
    t.same(brokenBy(locked, entered({ ...MEMBER, ...change }, 20)), [11], JSON.stringify(change));
  t.same(brokenBy(locked, entered(STRANGER, 11, 20)), [], 'it left before the command returned');
  t.same(brokenBy(locked, entered(STRANGER, 20, 20, { task: 'sticky2' })), [], 'another service');
  const opened = protect({}, 30, 32);
  t.same(brokenBy(locked, opened, entered(STRANGER, 29, 31)), [], 'it arrived after the removal');
  t.same(brokenBy(locked, opened, entered(STRANGER, 29)), [11]);
});

test('11: no fault excuses a leak', async (t) => {
  const events = [protect(LOCKED, 10, 12), entered(STRANGER, 25)];
  for (const kind of ['sigkill', 'lost-leader', 'partition', 'power-cut'] as const)
    t.same(brokenBy(events, fault(kind, 'host4', 20, 30)), [11], kind);
  t.same(brokenBy(events, operation({ ...UPDATE, service: 'weft-http' }, 20, 30)), [11]);
});

test('11: a change admits only the visitors of the old and the new protection', async (t) => {
  const events = [protect(LOCKED, 10, 12), protect({ password: 'second' }, 20, 30)];
  t.same(
    brokenBy(events, entered(MEMBER, 25), entered({ ...STRANGER, password: 'second' }, 25)),
    [],
  );
  t.same(brokenBy(events, entered(STRANGER, 25)), [11]);
  t.same(brokenBy(events, entered(MEMBER, 31)), [11], 'the old password');
});

/** Step whose command returns at 12 s and names host4. The cluster has settled only at 60 s. */
function warned(protection: Protection): Event {
  return protect(protection, 10, 60, { succeededMs: 12_000, unconfirmed: ['host4'] });
}

test('11: a node that was down and is named may be late, by 5 s after its return', async (t) => {
  for (const kind of ['sigkill', 'sigstop', 'partition', 'power-cut'] as const) {
    const events = [warned(LOCKED), fault(kind, 'host4', 2, 20)];
    t.same(brokenBy(events, entered(STRANGER, 15), entered(STRANGER, 24.9)), [], kind);
    t.same(brokenBy(events, entered(STRANGER, 25.1)), [11], `${kind}: while the step still lasts`);
  }
  const leak = entered(STRANGER, 15);
  const leaksWith = (...events: Event[]) => brokenBy(warned(LOCKED), leak, events);
  t.same(leaksWith(fault('partition', 'host4', 2, 11)), [], 'it has just returned');
  t.same(leaksWith(), [11], 'it was never down');
  t.same(leaksWith(fault('partition', 'host4', 1, 9)), [11], 'it was back long before');
  t.same(leaksWith(fault('partition', 'host4', 13, 20)), [11], 'it went down after the command');
  t.same(leaksWith(fault('partition', 'host3', 2, 20)), [11], 'another node was down');
  t.same(leaksWith(fault('no-forwarding', 'host4', 2, 20)), [11], 'it stayed in the cluster');
  const cut = fault('partition', 'host4', 2, 20);
  t.same(brokenBy(protect(LOCKED, 10, 12), cut, leak), [11], 'no warning names it');
});

test('11: a late node excuses only the requests that its proxy can have got', async (t) => {
  const events = [warned(LOCKED), fault('sigstop', 'host4', 2, 20)];
  const holds = (node: string, from: number, to: number, address = FLOATING.host): Event[] => [
    { kind: 'holder', node, address, isHeld: true, atMs: from * 1_000 },
    { kind: 'holder', node, address, isHeld: false, atMs: to * 1_000 },
  ];
  const floating = (opened: number, sent: number) =>
    entered(STRANGER, sent, sent, { host: FLOATING.host, entry: undefined, ...openedAt(opened) });
  const moved = [...events, ...holds('host4', 0, 4), ...holds('host3', 4, 90)];
  t.same(brokenBy(moved, floating(1, 22)), [], 'a kept connection stays with its proxy');
  t.same(brokenBy(moved, floating(1, 26)), [11], 'but not with the old protection');
  t.same(brokenBy(moved, floating(22, 22)), [11], 'another node holds the address');
  t.same(brokenBy(moved, holds('host4', 21, 23), floating(22, 22)), [], 'both hold it');
  t.same(brokenBy(moved, holds('host4', 21, 23, '2001:db8::1'), floating(22, 22)), [11]);
  const elsewhere = entered(STRANGER, 22, 22, { entry: 'host1' });
  const drain = (to: number) => operation({ kind: 'drain', node: 'host1' }, 15, to);
  t.same(brokenBy(events, drain(30), elsewhere), [], 'a drained entry node uses any proxy');
  t.same(brokenBy(events, drain(21), elsewhere), [11], 'the entry node has its own again');
  t.same(brokenBy(events, elsewhere), [11]);
});

test('11: a late node may deny by the old protection, for the same time', async (t) => {
  const events = [protect(LOCKED, 0, 1), warned({}), fault('sigstop', 'host4', 2, 20)];
  t.same(brokenBy(events, atGate('denied', STRANGER, 24)), []);
  t.same(brokenBy(events, atGate('denied', STRANGER, 26)), [11]);
});

test('11: an authorized request is never denied, and fails only as on an open route', async (t) => {
  const locked = protect(LOCKED, 10, 12);
  const crash = fault('sigkill', 'host4', 18, 22);
  t.same(brokenBy(locked, atGate('denied', STRANGER, 11), atGate('denied', STRANGER, 20)), []);
  t.same(brokenBy(locked, atGate('denied', STRANGER, 5)), [11], 'the route is still open');
  t.same(brokenBy(locked, crash, atGate('denied', MEMBER, 20)), [11]);
  t.same(brokenBy(locked, atGate('refused', MEMBER, 11)), [2]);
  t.same(brokenBy(locked, atGate('denied', STRANGER, 20, 30)), [2], 'a denial must not hang');
});

test('a run with a protected route must have admitted and denied a visitor', async (t) => {
  const isFlawed = (...events: Event[]) =>
    judge(historyOf([protect(LOCKED, 10, 12), events])).some(({ text }) => /visitor/.test(text));
  const [admitted, denied] = [entered(MEMBER, 20), atGate('denied', STRANGER, 20)];
  t.same([isFlawed(admitted), isFlawed(denied), isFlawed(admitted, denied)], [true, true, false]);
});

test('9: a working capture between the sites has no plaintext', async (t) => {
  const clean = { kind: 'capture', atMs: 0, packets: 9, found: [], readsOutside: true } as const;
  t.same(brokenInSites(clean), []);
  t.same(brokenInSites({ ...clean, found: ['VXLAN from a to b'] }), [9]);
  const services = [{ ...SERVICE, publishedPort: 8001 }];
  const flaws = (plan: Plan, ...events: Event[]) =>
    `${judge(historyOf(events, { ...plan, services })).map(({ text }) => text)}`;
  t.notMatch(flaws(SITES_PLAN, clean), /capture|floating/);
  t.match(flaws(SITES_PLAN, clean), 'request to web by published');
  t.match(flaws(PLAN), 'request to web by floating');
  t.match(flaws(SITES_PLAN), 'no capture');
  t.match(flaws(SITES_PLAN, { ...clean, packets: 0 }), 'no capture');
  t.match(flaws(SITES_PLAN, { ...clean, readsOutside: false }), 'no capture');
});

test('a run must be complete, and have traffic of each kind', async (t) => {
  const flaws = (...events: Event[]) =>
    judge(historyOf(events, { ...PLAN, services: [SERVICE] })).map(({ text }) => text);
  const complete: Event[] = [
    ...['request', 'long', 'idle', 'datagram'].flatMap((style) =>
      ['vip', 'task'].map((entrance) =>
        long('answered', 1, 1, { style, route: { ...VIP, entrance } }),
      ),
    ),
    { kind: 'arrival', atMs: 0, task: 'guarded2', client: 'client1', sentMs: 0 },
    { kind: 'control', atMs: 0, client: 'client1', echoes: 1 },
    { kind: 'census', atMs: 0, counts: [] },
    { kind: 'leftovers', atMs: 0, found: [] },
  ];
  t.same(flaws(...complete), []);
  t.same(flaws(...complete.slice(1)), ['the history has no request to web by vip']);
  t.same(flaws(...complete.slice(0, -1)), ['the history has no leftovers']);
  t.same(flaws(...complete, { kind: 'problem', atMs: 0, text: 'a crash' }), ['a crash']);
  t.same(flaws(...complete.filter(({ kind }) => kind !== 'control')), [
    'the history has no control',
  ]);

  const requests = (length: number, more = {}) =>
    Array.from({ length }, () => request('answered', 1, 1, more));
  const inMinute = (...events: Event[][]) =>
    flaws(...complete, ...traffic(0, 60), ...events.flat());
  const direct = requests(50, directTo('web2'));
  t.same(inMinute(requests(1_200), direct), []);
  t.same(inMinute(requests(50), direct), ['all requests: 102 answers, expected at least 1200']);
  t.same(inMinute(requests(1_200)), ['request to web by task: 1 answers, expected at least 15']);
});

test('the work of the judge grows only linearly with the failures', async (t) => {
  const readsOf = (length: number) => {
    let reads = 0;
    const get = (target: Exchange, key: keyof Exchange) => {
      reads += 1;
      return target[key];
    };
    judge(historyOf(Array.from({ length }, () => new Proxy(long('late', 10, 30), { get }))));
    return reads;
  };
  t.ok(readsOf(200) <= 2 * readsOf(100));
});

test('a report has the seed, the command, and the events of a violation', async (t) => {
  const history = historyOf([
    fault('sigkill', 'host4', 1, 2),
    fault('sigstop', 'host2', 50, 58),
    long('broken', 55),
  ]);
  const violations = judge(history).filter(({ guarantee }) => guarantee !== 'run');
  t.match(summarize(history, violations), /^seed 7: FAILED \(1\); 4 nodes, 1 manager/);
  t.match(explain(history, violations).split('\n'), [
    /^Broken \(1\): A connection breaks only/,
    /1 x long to web by vip: broken$/,
    /00:00:50.000 fault .*sigstop node=host2/,
    /00:00:55.000 exchange .*task=web.web2@host2/,
    /^Repeat: npm test -- --suite faults --seeds 7 --seconds 180$/,
  ]);
});
