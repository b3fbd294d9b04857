// Tests which connections count as direct, and how long they keep a stopping task, on a test clock.
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../../src/core/capabilities.ts';
import { PROTO_UDP } from '../../../../src/core/net/packet.ts';
import { Scope } from '../../../../src/core/scope.ts';
import {
  DirectClients,
  REMEMBER_MS,
  REVIEW_MS,
} from '../../../../src/features/proxy-delay/node/direct-clients.ts';
import { awaitProxies } from '../../../../src/features/proxy-delay/node/proxy-delay.ts';
import type { ServiceAssignment } from '../../../../src/protocol/session-protocol.ts';
import { FakeTime } from '../../../support/manager/manager-lab.ts';
import { DB_VIP, type EventWish, FlowRig, service } from '../../flows/node/flow-rig.ts';

const TASK = { id: 'db.1-id', serviceId: 'db-id' };
const KEY = 'direct/db-id';
const [SIBLING, CONTAINER] = ['10.0.1.7', '10.0.1.8'];

/** Starts a node. Unless a wish differs, a flow leads from web.1 to the address of db.1. */
function start(t: Test) {
  const time = new FakeTime();
  const scope = new Scope({ clock: time, schedule: time.schedule, log: SILENT_LOG });
  t.teardown(() => scope.close());
  const rig = new FlowRig();
  const node = rig.start('a');
  node.announce('a', SIBLING, 'db', 'db.2');
  node.announce('a', CONTAINER, '', 'plain');
  const state = {
    service: service('db') as ServiceAssignment | undefined,
    table: (): readonly EventWish[] => [],
    announced: new Set<string>(),
  };
  const clients = new DirectClients({
    scope,
    directory: node.flows.directory,
    listConnections: async (visit) => {
      for (const wish of state.table()) visit(rig.event(wish));
    },
    announce: (key, value) => (value ? state.announced.add(key) : state.announced.delete(key)),
  });
  node.view.addTopic(clients);
  node.flows.listen((event) => clients.observe(event));
  const connect = (wish: EventWish = {}) => node.report({ kind: 'open', ...wish });
  /** Stops db.1, and returns the seconds of its wait. */
  const stop = async (): Promise<number | undefined> => {
    const startMs = time.nowMs();
    const known = { service: () => state.service };
    const seconds = awaitProxies({ scope, known, clients }, TASK).then((hasWaited) =>
      hasWaited ? (time.nowMs() - startMs) / 1_000 : undefined,
    );
    await time.advance(200_000);
    return await seconds;
  };
  /** Lets a connection carry a packet at each multiple of `everyMs` from now, up to `forMs`. */
  const use = (everyMs: number, forMs = Number.POSITIVE_INFINITY, wish: EventWish = {}): void => {
    const startMs = time.nowMs();
    state.table = () => {
      const ageMs = time.nowMs() - startMs;
      return [{ idleMs: ageMs - Math.min(forMs, ageMs - (ageMs % everyMs)), ...wish }];
    };
  };
  return { time, node, state, clients, connect, stop, use };
}

test("only TCP from outside a service to a task's address is direct", async (t) => {
  const cases: readonly [string, EventWish, boolean][] = [
    ['a task of another service', {}, true],
    ['IPv6', { from: 'fd00:1::5', to: 'fd00:1::6' }, true],
    ['a plain container', { from: CONTAINER }, true],
    ['a program of the host', { from: '10.0.0.9', isFromHost: true }, true],
    ['the VIP', { vip: DB_VIP }, false],
    ['a task of the same service', { from: SIBLING }, false],
    ['UDP', { protocol: PROTO_UDP }, false],
    ['a SYN without an answer', { kind: 'unanswered' }, false],
    ['a refused SYN', { kind: 'refused' }, false],
    ['a server without a service', { to: CONTAINER }, false],
  ];
  for (const [name, wish, isDirect] of cases) {
    const { connect, state, stop } = start(t);
    connect(wish);
    t.same([...state.announced], isDirect ? [KEY] : [], name);
    t.equal(await stop(), isDirect ? 20 : undefined);
  }
});

test('a node remembers a direct client for an hour after its last connection', async (t) => {
  const { time, clients, connect, state } = start(t);
  connect();
  const connectedAtMs = time.nowMs();
  state.table = () => [{ isOrigin: true }];
  await time.advance(3 * REMEMBER_MS);
  t.equal(clients.connectedAtMs('db-id'), connectedAtMs, 'a kept connection is not a new one');
  state.table = () => [];
  await time.advance(REMEMBER_MS - REVIEW_MS);
  t.ok(clients.has('db-id'));
  await time.advance(2 * REVIEW_MS);
  t.notOk(clients.has('db-id'));
  t.equal(state.announced.size, 0);
});

test('a restarted agent finds its own direct clients in the connection table', async (t) => {
  const { clients, state } = start(t);
  state.table = () => [{ isOrigin: false }, { isOrigin: true, vip: DB_VIP }];
  await clients.adopt();
  t.notOk(clients.has('db-id'), "another node's connection may have used the VIP");
  state.table = () => [{ isOrigin: true }];
  await clients.adopt();
  t.same([...state.announced], [KEY]);
});

test("the peers' announcements count until the last one ends, and are cached", async (t) => {
  const { node, clients } = start(t);
  const entry = { key: KEY, value: true };
  for (const peer of ['b-id', 'c-id']) {
    node.view.change({ node: peer, added: [entry], changed: [], removed: [] });
  }
  node.view.drop('c-id');
  t.ok(clients.has('db-id'));
  t.same([...clients.entries()], [{ node: 'b-id', ...entry }]);
  node.view.change({ node: 'b-id', added: [], changed: [], removed: [KEY] });
  t.notOk(clients.has('db-id'));
});

test('a task waits for the delay, then for 5 quiet seconds, and at most twice the delay', async (t) => {
  const { connect, stop, use } = start(t);
  const endless = Number.POSITIVE_INFINITY;
  const cases: readonly [string, Parameters<typeof use>, seconds: number][] = [
    ['a proxy without a request', [1_000, 0], 20],
    ['a proxy that learns after 17 s', [100, 17_000], 22],
    ['a proxy that learns after 30 s', [1_000, 30_000], 35],
    ['a scrape every 15 s', [15_000], 20],
    ['a permanent client', [100], 40],
    ['a client of another task', [100, endless, { to: SIBLING }], 20],
    ['a task of the same service', [100, endless, { from: SIBLING }], 20],
    ['a client of the VIP', [100, endless, { vip: DB_VIP }], 20],
    ['a client of a published port', [100, endless, { from: '192.0.2.9', isRouted: true }], 20],
  ];
  connect();
  for (const [name, traffic, seconds] of cases) {
    use(...traffic);
    t.equal(await stop(), seconds, name);
  }
});

test("a service's own delay needs no known client, and 0 turns the wait off", async (t) => {
  const { connect, state, stop, use } = start(t);
  state.service = { ...service('db'), balancing: { proxyDelayMs: 65_000 } };
  t.equal(await stop(), 65);
  use(100);
  t.equal(await stop(), 130);
  connect();
  state.service = { ...service('db'), balancing: { proxyDelayMs: 0 } };
  t.equal(await stop(), undefined);
});

test('the removal of the service ends the wait', async (t) => {
  const { time, connect, state, stop } = start(t);
  connect();
  time.schedule(time.nowMs() + 2_900, () => {
    state.service = undefined;
  });
  t.equal(await stop(), 3);
});
