// Tests the leader's part of a reboot, with the command line and simulated nodes.

import { type Test, test } from 'tap';
import { startRealManager } from '../../cli/real-manager.ts';
import { describeHost, FakeAgent } from '../../support/manager/manager-agent.ts';

const DATA = '--mount source=data,target=/data';
const WITH_ENGINE = { runtimes: ['docker' as const] };

/** Starts the container host `a` with the given services, and then the empty host `b`. */
async function start(t: Test, services: Record<string, string>) {
  const { lab, run } = await startRealManager(t);
  const pass = (ms = 1_000) => lab.time.advance(ms);
  const weft = async (line: string): Promise<string> => {
    const { code, stdout, stderr } = await run(line);
    if (code !== 0) throw new Error(`${line}: ${stderr}`);
    await pass();
    return stdout;
  };
  const join = (name: string) =>
    FakeAgent.join(lab, name, 'worker', { description: { ...describeHost(name), ...WITH_ENGINE } });
  const describe = async (agent: FakeAgent, fields: object) => {
    await agent.report([], { description: { ...describeHost(agent.hostname), ...fields } });
    await pass();
  };
  const a = await join('a');
  for (const [name, flags] of Object.entries(services))
    await weft(`service create -d --no-resolve-image --name ${name} ${flags} image`);
  const b = await join('b');
  await pass();
  const shutDown = (agent: FakeAgent) => describe(agent, { ...WITH_ENGINE, isShuttingDown: true });
  const boot = (agent: FakeAgent) => describe(agent, WITH_ENGINE);
  return { lab, a, b, weft, pass, describe, shutDown, boot };
}

const names = (agent: FakeAgent) => agent.running.map(({ serviceName }) => serviceName).sort();

const STRICT = {
  all: '--mode global --restart-condition none',
  chore: '--mode global-job --restart-condition none',
  job: '--mode replicated-job --restart-condition none',
  none: '--restart-condition none',
  once: '--restart-condition on-failure --restart-max-attempts 1',
};

test('tasks survive several reboots, whatever their restart policy', async (t) => {
  const { lab, a, b, weft, shutDown, boot } = await start(t, STRICT);
  for (const from of [a, b, a]) {
    await shutDown(from);
    t.match(await weft('node ls'), new RegExp(` ${from.hostname} +Shutting down +Active`));
    t.same([names(from), names(from === a ? b : a)], [[], Object.keys(STRICT)]);
    await boot(from);
    t.same(names(from), ['all', 'chore']);
  }
  t.same(
    [...lab.manager.state.all('tasks')].flatMap(({ restartsAtMs }) => restartsAtMs),
    [],
  );
});

test('tasks that a node has stopped without a leader start again', async (t) => {
  const { a, weft, pass } = await start(t, STRICT);
  await weft('node update --availability drain b');
  for (const { id } of a.running) await a.reportState(id, 'shutdown');
  await pass();
  t.same(names(a), Object.keys(STRICT));
  t.ok(a.running.every(({ id }) => a.states.get(id) === 'running'));
});

test('the last running task serves until another one runs', async (t) => {
  const services = {
    first: '--update-order start-first',
    single: '--replicas 1',
    web: '--replicas 3',
  };
  const { a, b, pass, shutDown } = await start(t, services);
  const progress = async () => {
    const [response] = await Promise.all([a.request('GET', '/weft/v1/drain'), pass(4_000)]);
    return response.ok ? await response.json() : response.status;
  };
  t.equal(await progress(), 409);
  b.behaviour = () => ['starting'];
  await shutDown(a);
  t.same(names(a), ['first', 'web']);
  t.same(names(b), ['first', 'single', 'web', 'web']);
  t.same(await progress(), { hasTasks: true, isInForce: false });
  for (const { id } of b.running) await b.reportState(id, 'running');
  t.same(await progress(), { hasTasks: false, isInForce: true });
  t.same([names(a), names(b).length], [[], 5]);
});

test('a drain also keeps the last running task until another one runs', async (t) => {
  const { a, b, weft, pass } = await start(t, { single: '--replicas 1', web: '--replicas 3' });
  b.behaviour = () => ['starting'];
  await weft('node update --availability drain a');
  t.same([names(a), names(b)], [['web'], ['single', 'web', 'web']]);
  for (const { id } of b.running) await b.reportState(id, 'running');
  await pass();
  t.same([names(a), names(b).length], [[], 4]);
});

test('a replacement that never starts delays a shutdown for two minutes', async (t) => {
  const { a, b, pass, shutDown } = await start(t, { web: '--replicas 2' });
  b.behaviour = () => ['starting'];
  await shutDown(a);
  await pass(120_000);
  t.same(names(a), []);
});

test('all nodes stop their tasks at once, and keep their availability', async (t) => {
  const { a, b, weft, shutDown, boot } = await start(t, { web: '--replicas 2' });
  await weft('node update --availability pause a');
  for (const agent of [b, a]) await shutDown(agent);
  t.same([names(a), names(b)], [[], []]);
  for (const agent of [a, b]) await boot(agent);
  t.same([names(a), names(b)], [[], ['web', 'web']]);
  t.match(await weft('node ls'), / a +Ready +Pause/);
});

test('a reboot moves no task without its volume, even where a drain does', async (t) => {
  const { a, b, weft, pass, describe, shutDown, boot } = await start(t, { db: DATA });
  await weft('update --local-volumes move');
  for (const round of [1, 2]) {
    await shutDown(a);
    a.kill();
    await pass(90_000);
    t.match(await weft('node ls'), / a +Down/);
    await weft(`service update -d --env-add ROUND=${round} db`);
    await a.connect();
    await describe(a, { runtimes: ['process'] });
    t.same([names(a), names(b)], [[], []], 'the agent starts before the engine');
    await boot(a);
    t.same([names(a), names(b)], [['db'], []]);
  }
  await weft('node update --availability drain a');
  t.same(names(b), ['db']);
});

test('a release frees the task of a host that stays off', async (t) => {
  const { a, b, weft, shutDown } = await start(t, { db: DATA });
  await weft('update --local-volumes move');
  await shutDown(a);
  t.match(await weft('volume ls'), /data +a \(shutting down\) .* db.1 \(waiting\)/);
  await weft('volume release --node a data');
  t.same(names(b), ['db']);
});
