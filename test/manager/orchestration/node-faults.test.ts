// Tests that no service pays for a fault of its node, with the command line and simulated nodes.

import { type Test, test } from 'tap';
import type { NodeCondition } from '../../../src/protocol/node-conditions.ts';
import { startRealManager } from '../../cli/real-manager.ts';
import { describeHost, FakeAgent } from '../../support/manager/manager-agent.ts';

const FULL: NodeCondition = { kind: 'disk', reason: 'the disk is full' };
const HUNG: NodeCondition = { kind: 'engine', reason: 'the engine hangs', isHung: true };
const ON_A = '--constraint node.hostname==a';

/** Starts a manager with the container hosts `a` and `b`. The scheduler prefers `a`. */
async function start(t: Test) {
  const { lab, run } = await startRealManager(t);
  const describe = (name: string) => ({
    ...describeHost(name),
    runtimes: ['docker' as const],
    labels: { ssd: 'yes' },
    engine: { id: name, version: '28.5.2', plugins: [] },
  });
  const join = (name: string) =>
    FakeAgent.join(lab, name, 'worker', { description: describe(name) });
  const [a, b] = [await join('a'), await join('b')];
  const pass = (seconds: number) => lab.time.advance(seconds * 1_000);
  const weft = async (line: string) => {
    const result = await run(line);
    if (result.code !== 0) throw new Error(`${line}: ${result.stderr}`);
    await pass(1);
    return result;
  };
  const create = (flags = '', name = 'app') =>
    weft(`service create -d --no-resolve-image --name ${name} ${flags} image`.replace('  ', ' '));
  await create('--constraint node.hostname==b --replicas 3', 'load');
  const { state } = lab.manager;
  const live = () =>
    [...state.all('tasks')].filter(
      ({ serviceName, desiredState }) => serviceName === 'app' && desiredState !== 'shutdown',
    );
  const places = () =>
    live()
      .map(
        ({ nodeId = '', status }) =>
          `${state.find('nodes', nodeId)?.description.hostname ?? '-'} ${status.state}`,
      )
      .sort();
  const sicken = async (agent: FakeAgent, ...conditions: NodeCondition[]) => {
    const own = conditions.includes(HUNG) ? describeHost(agent.hostname) : describe(agent.hostname);
    await agent.report([], { description: { ...own, conditions } });
    await pass(1);
  };
  const interrupt = async (taskId = live()[0]!.id) => {
    a.states.set(taskId, 'failed');
    await a.report([
      { taskId, state: 'failed', message: '', pid: 1, timestampMs: 0, isNodeFault: true },
    ]);
    await pass(6);
  };
  const updateStatus = async () => (await lab.get('/services/app')).body.UpdateStatus;
  return { a, b, join, pass, weft, create, live, places, sicken, interrupt, updateStatus };
}

test('a task that its host has ended is replaced under any policy, and uses up no attempt', async (t) => {
  for (const mode of ['replicated', 'global', 'replicated-job', 'global-job']) {
    for (const policy of ['--restart-condition none', '--restart-max-attempts 1']) {
      const { a, pass, create, live, places, interrupt } = await start(t);
      await create(`--mode ${mode} ${policy} ${ON_A}`);
      for (let time = 0; time < 3; time += 1) await interrupt();
      t.same(places(), ['a running'], `${mode} ${policy}`);
      await a.reportState(live()[0]!.id, 'failed');
      await pass(6);
      t.same(places(), policy.endsWith('none') ? [] : ['a running'], 'its own failure counts');
    }
  }
});

test("a node's fault causes a pause even without a restart delay", async (t) => {
  const { a, pass, create, live, places } = await start(t);
  await create('--restart-delay 0s');
  const taskId = live()[0]!.id;
  a.states.set(taskId, 'failed');
  await a.report([{ taskId, state: 'failed', message: '', timestampMs: 0, isNodeFault: true }]);
  await pass(0.5);
  t.same(places(), ['b assigned']);
  await pass(1);
  t.same(places(), ['b running']);
});

test('only the order in force lets a task start beside its predecessor', async (t) => {
  const { pass, weft, create, live } = await start(t);
  await create('--rollback-order start-first');
  for (const [command, startsFirst] of [
    ['update --force', undefined],
    ['rollback', true],
  ] as const) {
    await weft(`service ${command} -d app`);
    await pass(10);
    t.same(
      live().map((task) => task.startsFirst),
      [startsFirst],
      command,
    );
  }
});

test('without restarts, a lost task is replaced once its node reports the reboot', async (t) => {
  const { a, pass, create, live, places, interrupt } = await start(t);
  await create('--restart-condition none');
  const { id } = live()[0]!;
  a.kill();
  await pass(60);
  t.same(places(), [], 'it may still run');
  a.stopsTasks = false;
  await a.connect();
  await interrupt(id);
  await pass(60);
  t.same(places(), ['a running']);
});

test('an interrupted task fails no update, and its successor still can', async (t) => {
  const { a, pass, weft, create, live, interrupt, updateStatus } = await start(t);
  await create('--update-monitor 30s');
  await weft('service update -d --force app');
  await interrupt();
  t.equal((await updateStatus()).State, 'updating');
  await a.reportState(live()[0]!.id, 'failed');
  await pass(1);
  t.equal((await updateStatus()).State, 'paused');
});

test('a rejected task tries another node next, without any task history', async (t) => {
  const { a, b, pass, weft, create, places } = await start(t);
  await weft('update --task-history-limit 0');
  const tried: string[] = [];
  for (const agent of [a, b])
    agent.behaviour = () => [tried.push(agent.hostname) < 4 ? 'rejected' : 'running'];
  await create();
  await pass(30);
  t.same(tried, ['a', 'b', 'a', 'b']);
  t.same(places(), ['b running']);
});

test('the crashes of all slots count against a node, without any task history', async (t) => {
  const { a, pass, weft, create, live, places } = await start(t);
  await weft('update --task-history-limit 0');
  await create('--replicas 10');
  const crash = { state: 'failed', message: '', pid: 1, timestampMs: 0 } as const;
  const crashed = live().filter(({ nodeId }) => nodeId === a.id);
  for (const { id } of crashed) a.states.set(id, 'failed');
  await a.report(crashed.map(({ id }) => ({ ...crash, taskId: id })));
  await pass(6);
  await weft('service scale -d app=11');
  t.same(places(), Array(11).fill('b running'));
  await pass(300);
  await weft('service scale -d app=12');
  t.equal(places()[0], 'a running');
});

test('a sick node says so, keeps its tasks, and gets no new ones', async (t) => {
  const { a, b, weft, create, places, live, sicken } = await start(t);
  await create('--constraint engine.labels.ssd==yes');
  await sicken(a, HUNG, FULL);
  const { stdout, stderr } = await weft('node ls');
  t.match(stdout, / a +Ready, sick: engine, disk +Active +28.5.2/);
  t.equal((await weft('node ls --format {{.Status}}')).stdout, 'Ready\n'.repeat(3));
  t.match(stderr, 'Node a gets no new containers, because the engine hangs. Start or restart');
  await weft('service scale -d app=3');
  t.same(places(), ['a running', 'b running', 'b running']);
  await sicken(b, FULL);
  await weft('service scale -d app=4');
  t.match(live().find(({ slot }) => slot === 4)?.status.err, 'engine or disk at fault on 2 nodes');
  await sicken(a);
  t.same(places(), ['a running', 'a running', 'b running', 'b running']);
});

test('no condition moves a task away from its volume, also in an upgraded cluster', async (t) => {
  const { a, pass, weft, create, live, places, sicken } = await start(t);
  await weft('update --local-volumes move');
  await create('--mount source=data,target=/data');
  await sicken(a, FULL);
  await a.reportState(live()[0]!.id, 'failed');
  await pass(10);
  t.same(places(), ['- pending']);
  await sicken(a);
  t.same(places(), ['a running']);
});

test('a node with a wrong clock gets only the tasks that fit nowhere else', async (t) => {
  for (const [flags, place] of [
    ['', 'b'],
    [ON_A, 'a'],
  ]) {
    const { a, weft, create, places } = await start(t);
    await a.report([], { clockOffsetMs: -3_600_000 });
    await create(flags);
    t.same(places(), [`${place} running`]);
    await a.report([], { clockOffsetMs: 60_000 });
    t.match((await weft('node ls')).stdout, / a +Ready, sick: clock /);
  }
});

test('the leader has the wrong clock if most nodes agree with each other', async (t) => {
  const { a, b, weft } = await start(t);
  const blamed = async (offsetOfB: number) => {
    await a.report([], { clockOffsetMs: -10_800_000 });
    await b.report([], { clockOffsetMs: offsetOfB });
    const { stdout, stderr } = await weft('node ls');
    return [stdout.match(/\w+(?= +Ready, sick: clock)/g)?.sort(), stderr.match(/clock of [^:]+/g)];
  };
  t.same(await blamed(-10_801_000), [
    ['alpha'],
    ['clock of alpha is 3h00m ahead of that of most nodes'],
  ]);
  t.match(await blamed(-3_600_000), [
    [/^a$/, /^b$/],
    [/of a .* leading/, /of b .* leading/],
  ]);
});

test('a node that shares the wrong clock of the leader is avoided', async (t) => {
  const { b, join, create, places } = await start(t);
  for (const agent of [b, await join('c'), await join('d')])
    await agent.report([], { clockOffsetMs: 3_600_000 });
  await create('--constraint node.hostname!=c --constraint node.hostname!=d');
  t.same(places(), ['b running']);
});

test('a task without progress moves, unless it may have started or is pulling', async (t) => {
  for (const [states, conditions, soon, later] of [
    [[], [FULL], 'b running', 'b running'],
    [['preparing'], [HUNG], 'b running', 'b running'],
    [[], [], 'a assigned', 'b running'],
    [['preparing'], [], 'a preparing', 'a preparing'],
    [['starting'], [HUNG], 'a starting', 'a starting'],
  ] as const) {
    const { a, pass, create, places, sicken } = await start(t);
    a.behaviour = () => states;
    a.stopsTasks = false;
    await create('--restart-condition none');
    await sicken(a, ...conditions);
    await pass(10);
    t.same(places(), [soon]);
    await pass(120);
    t.same(places(), [later]);
  }
});

test('a task that hangs in its start names its node, while that is sick', async (t) => {
  const { a, weft, create, sicken } = await start(t);
  a.behaviour = () => ['starting'];
  await create();
  for (const conditions of [[], [HUNG], []]) {
    await sicken(a, ...conditions);
    const { stdout } = await weft('service ps --no-trunc app');
    t.equal(stdout.includes('waiting for node a, where the engine hangs'), conditions.length > 0);
  }
});

test('an update stops no task whose successor needs a sick node', async (t) => {
  for (const [flags, condition, waits] of [
    [ON_A, FULL, true],
    ['--mount source=data,target=/data', FULL, true],
    ['--mode global --constraint node.role==worker', FULL, true],
    ['--replicas 2 --replicas-max-per-node 1', FULL, true],
    ['', HUNG, true],
    ['', FULL, false],
  ] as const) {
    const { a, pass, weft, create, sicken, updateStatus } = await start(t);
    await create(flags);
    const old = a.running;
    await sicken(a, condition);
    await weft('service update -d --force app');
    await pass(30);
    t.same(a.running, waits ? old : [], `${flags} ${condition.kind}`);
    t.equal((await updateStatus()).WaitsFor, waits ? `a, where ${condition.reason}` : undefined);
    await sicken(a);
    await pass(10);
    t.match(await updateStatus(), { State: 'completed', WaitsFor: undefined });
  }
});

test('an update that began before the hang was known names the node, and keeps its parallelism', async (t) => {
  const { a, b, pass, weft, create, sicken, updateStatus } = await start(t);
  await create('--replicas 2');
  const old = b.running;
  a.stopsTasks = false;
  await weft('service update -d --force app');
  await sicken(a, HUNG);
  await pass(30);
  t.equal((await updateStatus()).WaitsFor, 'a, where the engine hangs');
  t.same(b.running, old, 'the only replica that still serves');
  await pass(120);
  t.match(await updateStatus(), { State: 'completed', WaitsFor: undefined });
});

test('a successor awaits the whole grace period, and with shared data the stop itself', async (t) => {
  for (const mount of ['', ' --mount type=bind,source=/srv,target=/srv']) {
    const { a, pass, weft, create, live } = await start(t);
    await create(`--stop-grace-period 2m${mount}`);
    const { id } = live()[0]!;
    a.stopsTasks = false;
    await weft('service update -d --force --stop-grace-period 1s app');
    await pass(200);
    t.equal(live()[0]?.desiredState, 'ready');
    await pass(60);
    t.match(
      live()[0]?.status,
      mount ? { err: `waiting for app.1.${id} to stop` } : { state: 'running' },
    );
    await a.reportState(id, 'shutdown');
    await pass(1);
    t.match(live()[0]?.status, { state: 'running', err: undefined });
  }
});

test('a drain names a task that waits behind one that a hung engine cannot stop', async (t) => {
  const { a, pass, weft, create, sicken } = await start(t);
  for (const name of ['app', 'idle']) await create(`--mount source=${name},target=/data`, name);
  a.stopsTasks = false;
  await weft('service update -d --force app');
  await weft('service scale -d idle=0');
  await sicken(a, HUNG);
  await pass(120);
  t.match((await weft('volume ls')).stdout, /app.1 \(stopping\)\nidle +a .*idle.1 \(stopping\)/);
  const { stderr } = await weft('node update --availability drain a');
  t.same(stderr.match(/\S+ waits for volume/g), ['app.1 waits for volume']);
});
