import { type Test, test } from 'tap';
import { readLines } from '../../src/core/json-lines.ts';
import type { ClusterEvent } from '../../src/manager/events/cluster-events.ts';
import { describeHost, FakeAgent } from '../support/manager/manager-agent.ts';
import {
  type Answer,
  type LabOptions,
  ManagerLab,
  serviceSpec,
  settle,
} from '../support/manager/manager-lab.ts';

const RECORD_SEPARATOR = '\x1e';

async function startLab(t: Test, options: LabOptions = {}): Promise<ManagerLab> {
  const lab = await ManagerLab.start(options);
  t.teardown(() => lab.stop());
  return lab;
}

/** Opens an event stream and collects its events in a list. */
async function follow(lab: ManagerLab, query = '', path = '/events') {
  const response = await lab.manager.api.request(`${path}?${query}`);
  const reader = response.body?.getReader();
  const events: ClusterEvent[] = [];
  const state = { ended: false, failed: false };
  const read = async (): Promise<void> => {
    if (reader === undefined) return;
    for await (const line of readLines(reader, 100_000)) {
      events.push(JSON.parse(line));
    }
    state.ended = true;
  };
  const done = read().catch(() => {
    state.failed = true;
  });
  const summary = () =>
    events.map(({ Type, Action, Actor }) => `${Type} ${Action} ${Actor.Attributes.name}`);
  return { response, events, state, done, summary, cancel: () => reader?.cancel() };
}

/** Returns summaries of the past events that match `filters` and the time range. */
async function past(lab: ManagerLab, filters: object = {}, window = 'since=0'): Promise<string[]> {
  const until = `${Math.ceil(lab.time.epochMs() / 1_000)}`;
  const query = `${window}&until=${until}&filters=${encodeURIComponent(JSON.stringify(filters))}`;
  const followed = await follow(lab, query);
  await lab.time.advance(2_000);
  await followed.done;
  return followed.summary();
}

test('the event stream reports the removal of a network once, without waiting for its last task', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'host');
  await lab.post('/networks/create', { Name: 'app' });
  await lab.post('/services/create', serviceSpec('web', 1, { networks: ['app'] }));
  await lab.time.advance(1_000);
  const [task] = agent.running;
  agent.stopsTasks = false;
  await lab.delete('/services/web');
  await lab.time.advance(1_000);
  await lab.delete('/networks/app');
  const expected = ['network create app', 'network remove app'];
  t.same(await past(lab, { type: ['network'], network: ['app'] }), expected);
  await agent.reportState(task?.id ?? '', 'shutdown');
  await lab.time.advance(1_000);
  t.same(await past(lab, { type: ['network'], network: ['app'] }), expected);
});

/** Creates, updates and deletes objects, so that each kind of object produces events. */
async function changeObjects(lab: ManagerLab): Promise<void> {
  const base64 = Buffer.from('x').toString('base64');
  const secret = await lab.post('/secrets/create', { Name: 'key', Data: base64 });
  await lab.post('/configs/create', { Name: 'conf', Data: base64 });
  await lab.post('/networks/create', { Name: 'app' });
  await lab.post('/services/create', serviceSpec('web', 2));
  const change = async (path: string, edit: (spec: Answer['body']) => void): Promise<void> => {
    const { body } = await lab.get(path);
    edit(body.Spec);
    const answer = await lab.post(`${path}/update?version=${body.Version.Index}`, body.Spec);
    if (answer.status !== 200) throw new Error(answer.body.message);
  };
  await change('/services/web', (spec) => {
    spec.Mode.Replicated.Replicas = 3;
  });
  await change('/nodes/alpha', (spec) => {
    spec.Availability = 'drain';
  });
  await change(`/secrets/${secret.body.ID}`, (spec) => {
    spec.Labels = { a: '1' };
  });
  await lab.delete('/services/web');
  await lab.delete('/networks/app');
  await lab.delete('/secrets/key');
  await lab.delete('/configs/conf');
}

test('the API streams events for nodes, services, networks, secrets and configs', async (t) => {
  const lab = await startLab(t);
  const followed = await follow(lab);
  const agent = await FakeAgent.join(lab, 'alpha');
  await changeObjects(lab);
  agent.kill();
  await lab.time.advance(60_000);
  await lab.delete(`/nodes/${agent.id}`);
  await settle();
  t.same(
    followed.summary().filter((line) => !line.startsWith('service update')),
    [
      'node create alpha',
      'node update alpha',
      'secret create key',
      'config create conf',
      'network create app',
      'service create web',
      'node update alpha',
      'secret update key',
      'service remove web',
      'network remove app',
      'secret remove key',
      'config remove conf',
      'node update alpha',
      'node remove alpha',
    ],
  );
  const of = (type: string, action: string) =>
    followed.events.filter(({ Type, Action }) => Type === type && Action === action);
  t.match(
    of('node', 'update').map(({ Actor }) => Actor.Attributes),
    [
      { 'state.old': 'unknown', 'state.new': 'ready' },
      { 'availability.old': 'active', 'availability.new': 'drain' },
      { 'state.old': 'ready', 'state.new': 'down' },
    ],
  );
  t.notOk('role.old' in (of('node', 'update')[0]?.Actor.Attributes ?? {}));
  t.match(of('service', 'update')[0]?.Actor.Attributes, {
    'replicas.old': '2',
    'replicas.new': '3',
  });
  const [first] = followed.events;
  t.match(first, { Actor: { ID: agent.id }, scope: 'swarm' });
  t.equal(first?.time, Math.floor((first?.timeNano ?? 0) / 1e9));
  t.notMatch(
    JSON.stringify(followed.events),
    /Data|eA==/,
    'events contain no secret or config data',
  );
  await followed.cancel();
});

test("a node's status report that changes only internal fields produces no API event", async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha');
  const followed = await follow(lab);
  await agent.report([], { portConflicts: [{ protocol: 'tcp', port: 80, holder: 'nginx' }] });
  await lab.time.advance(30_000);
  t.same(followed.events, []);
  t.equal((await lab.get('/info')).body.NEventsListener, 1);
  await followed.cancel();
  t.equal((await lab.get('/info')).body.NEventsListener, 0, 'a closed stream leaves no listener');
});

test("a node's update says what has changed, and omits what the API does not show", async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha');
  const followed = await follow(lab);
  const hidden = { ...describeHost('alpha'), interfaces: ['eth0'], devices: { gpu: true } };
  await agent.report([], { description: hidden });
  const engine = { version: '28.5.2', plugins: [] };
  await agent.report([], { description: { ...hidden, engine, agentVersion: '9.9.9' } });
  const { Version, Spec } = (await lab.get('/nodes/alpha')).body;
  await lab.post(`/nodes/alpha/update?version=${Version.Index}`, { ...Spec, Labels: { a: 'b' } });
  await settle();
  t.strictSame(
    followed.events.map(({ Actor }) => Actor.Attributes),
    [
      { name: 'alpha', changed: 'version,engine' },
      { name: 'alpha', changed: 'labels' },
    ],
  );
  await followed.cancel();
});

test('the since and until parameters of /events select past events and end the stream', async (t) => {
  const lab = await startLab(t);
  const startMs = lab.time.epochMs();
  await lab.post('/networks/create', { Name: 'one' });
  await lab.time.advance(10_000);
  await lab.post('/networks/create', { Name: 'two' });
  await lab.time.advance(10_000);
  const seconds = (ms: number) => (ms / 1_000).toFixed(9);
  t.same(await past(lab), ['network create one', 'network create two']);
  const middle = startMs + 5_000;
  t.same(await past(lab, {}, `since=${seconds(middle)}`), ['network create two']);
  t.same(await past(lab, {}, `since=${encodeURIComponent(new Date(middle).toISOString())}`), [
    'network create two',
  ]);
  const early = await follow(lab, `until=${seconds(middle)}`);
  await early.done;
  t.same(
    early.summary(),
    ['network create one'],
    'an until in the past ends the stream immediately',
  );
  const live = await follow(lab);
  const ending = await follow(lab, `until=${seconds(lab.time.epochMs() + 5_000)}`);
  await lab.post('/networks/create', { Name: 'three' });
  await lab.time.advance(4_900);
  t.equal(ending.state.ended, false);
  t.same(live.summary(), ['network create three'], 'no time range means only new events');
  await lab.time.advance(200);
  t.equal(ending.state.ended, true);
  t.equal(ending.summary().at(-1), 'network create three');
  await live.cancel();
  for (const query of ['since=x', 'until=2026-13-45', 'since=-5', 'since=20&until=10']) {
    t.match(await lab.get(`/events?${query}`), { status: 400, body: { message: /since|until/ } });
  }
});

test('the API filters events by type, action, scope, object and label', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha');
  await changeObjects(lab);
  for (const [filters, expected] of [
    [{ type: ['secret'] }, ['secret create key', 'secret update key', 'secret remove key']],
    [{ type: ['secret'], event: ['remove'] }, ['secret remove key']],
    [
      { type: { network: true, config: true }, event: ['create'] },
      ['config create conf', 'network create app'],
    ],
    [{ scope: ['local'] }, []],
    [{ type: ['unknown'] }, []],
    [{ network: ['app'], event: ['create'] }, ['network create app']],
    [{ config: ['con'], event: ['create'] }, ['config create conf']],
    [{ node: [agent.id], event: ['create'] }, ['node create alpha']],
    [{ label: ['availability.new=drain'] }, ['node update alpha']],
    [{ container: ['nobody'] }, []],
    [{ image: ['busybox'] }, []],
  ] as const) {
    t.same(await past(lab, filters), expected, JSON.stringify(filters));
  }
  const query = encodeURIComponent('{"colour":["red"]}');
  t.match(await lab.get(`/events?filters=${query}`), { status: 400 });
});

test('the manager keeps the last 256 API events', async (t) => {
  const lab = await startLab(t);
  for (let at = 0; at < 300; at += 1) {
    await lab.post('/configs/create', { Name: `c${at}`, Data: 'eA==' });
  }
  const all = await past(lab);
  t.equal(all.length, 256);
  t.equal(all[0], 'config create c44');
  t.equal(all.at(-1), 'config create c299');
});

test('the event stream disconnects a stalled client without delaying other clients', async (t) => {
  const lab = await startLab(t);
  const response = await lab.manager.api.request('/events');
  const other = await follow(lab);
  for (let at = 0; at < 1_100; at += 1) {
    await lab.post('/configs/create', { Name: `c${at}`, Data: 'eA==' });
  }
  t.equal(other.events.length, 1_100);
  t.equal((await lab.get('/info')).body.NEventsListener, 1);
  await t.rejects(response.text(), { message: /events behind/ });
  await other.cancel();
});

test('the API negotiates the content type of an event stream, and ends the stream when the manager stops', async (t) => {
  const lab = await startLab(t);
  for (const [path, accept, type] of [
    ['/events', undefined, 'application/jsonl'],
    ['/v1.54/events', undefined, 'application/jsonl'],
    ['/v1.51/events', undefined, 'application/json'],
    ['/v1.41/events', '*/*', 'application/json'],
    ['/v1.41/events', 'application/x-ndjson', 'application/x-ndjson'],
    ['/v1.54/events', 'application/json-seq, application/jsonl', 'application/jsonl'],
    ['/v1.54/events', 'application/json-seq', 'application/json-seq'],
  ] as const) {
    const headers: Record<string, string> = accept === undefined ? {} : { accept };
    const response = await lab.manager.api.request(path, { headers });
    t.equal(response.headers.get('content-type'), type, `${path} ${accept}`);
    await response.body?.cancel();
  }
  const headers = { accept: 'application/json-seq' };
  const response = await lab.manager.api.request('/events', { headers });
  await lab.post('/networks/create', { Name: 'one' });
  lab.stop();
  const text = await response.text();
  t.equal(text[0], RECORD_SEPARATOR, 'RFC 7464');
  t.match(text.slice(1), /^\{"Type":"network".*\}\n$/);
});
