import { type Test, test } from 'tap';
import { clusterReport } from '../../../src/features/dashboard/node/cluster-report.ts';
import type { ConnectionCounts } from '../../../src/protocol/messages/backend-results.ts';
import { rehash } from '../../../src/routing-mesh/flow-hash.ts';
import { type Cluster, change, cluster, replicas } from '../../support/manager/manager-cluster.ts';
import { type Answer, type ManagerLab, serviceSpec } from '../../support/manager/manager-lab.ts';

type Body = Answer['body'];

const S = 1_000_000_000;
const TIMED = { 'weft.canary-time': '60s' };
const ROLLBACK = '&rollback=previous';

const labels = (more: object = {}): object => ({
  Labels: { 'weft.runtime': 'process', 'weft.canary': '10%', ...more },
});
const command = (name: string, task: object = {}): object => ({
  TaskTemplate: { ContainerSpec: { Command: [name] }, ...task },
});

/** Starts two nodes and the service `web` with the command `old`. The command `bad` fails at once. */
async function start(t: Test, count: number, fields: object = {}): Promise<Cluster> {
  const { lab, agents } = await cluster(t, 2);
  for (const agent of agents) {
    agent.behaviour = ({ argv }) => (argv[0] === 'bad' ? ['starting', 'failed'] : ['running']);
  }
  await lab.post('/networks/create', { Name: 'app' });
  const spec = { ...serviceSpec('web', count), ...labels(), ...command('old'), ...fields };
  const answer = await lab.post('/services/create', spec);
  if (answer.status !== 201) throw new Error(answer.body.message);
  await lab.time.advance(1_000);
  return { lab, agents };
}

async function update(lab: ManagerLab, fields: object, query = ''): Promise<void> {
  const answer = await change(lab, 'web', fields, query);
  if (answer.status !== 200) throw new Error(answer.body.message);
  await lab.time.advance(1_000);
}

async function inspect(lab: ManagerLab): Promise<Body> {
  return (await lab.get('/services/web')).body;
}

async function status(lab: ManagerLab): Promise<Body> {
  return (await inspect(lab)).UpdateStatus;
}

async function proceed(lab: ManagerLab): Promise<Answer> {
  const { Version } = await inspect(lab);
  const answer = await lab.post(`/weft/services/web/continue?version=${Version.Index}`, undefined);
  await lab.time.advance(1_000);
  return answer;
}

const commandOf = (task: Body): string => task.Spec.ContainerSpec.Command[0];

async function tasksWith(lab: ManagerLab, name: string): Promise<Body[]> {
  return (await lab.liveTasks('web')).filter((task) => commandOf(task) === name);
}

async function idsWith(lab: ManagerLab, name: string): Promise<string[]> {
  return (await tasksWith(lab, name)).map(({ ID }) => ID);
}

/** Returns the commands of the running tasks by slot, such as `new+old old`. */
async function slots(lab: ManagerLab): Promise<string> {
  const running = (await lab.liveTasks('web')).filter((task) => task.Status.State === 'running');
  return [...Map.groupBy(running, (task) => task.Slot).values()]
    .map((tasks) => tasks.map(commandOf).sort().join('+'))
    .join(' ');
}

function shareOn({ agents }: Cluster): unknown {
  return agents[0]!.assignments?.services[0]?.balancing?.canary;
}

async function fail({ agents }: Cluster, task: Body): Promise<void> {
  await agents.find(({ id }) => id === task.NodeID)!.reportState(task.ID, 'failed', 'exit 1');
}

/** Sends a node's load report with results for the first task of each command. */
async function reportLoad(
  { lab, agents }: Cluster,
  results: Readonly<Record<string, ConnectionCounts>>,
  { isAwaited = false, isBypassed = false } = {},
): Promise<void> {
  const tasks = [];
  for (const [name, counts] of Object.entries(results)) {
    tasks.push({ taskId: (await idsWith(lab, name))[0], open: 0, ...counts });
  }
  const load = { connections: 1, isUsed: true, isAwaited, isBypassed, tasks };
  const services = [{ serviceId: (await inspect(lab)).ID, ...load }];
  const response = await agents[0]!.request('POST', '/weft/v1/load', { services, serving: [] });
  if (response.status !== 204) throw new Error(await response.text());
}

test('a canary runs beside all old tasks, waits, and stays when the update continues', async (t) => {
  const web = await start(t, 3, { UpdateConfig: { Parallelism: 1, Delay: 10 * S } });
  const { lab, agents } = web;
  const old = await idsWith(lab, 'old');
  const known: unknown[] = [];
  for (const agent of agents) {
    agent.behaviour = ({ id }) => {
      known.push(agent.assignments?.services[0]?.balancing?.canary?.taskIds.includes(id));
      return ['running'];
    };
  }
  await update(lab, command('new'));
  t.same(known, [true], 'the node knows the canary before starting it');
  await lab.time.advance(120_000);
  t.equal(await slots(lab), 'new+old old old');
  t.same(await idsWith(lab, 'old'), old);
  const canaries = await idsWith(lab, 'new');
  t.same(shareOn(web), { share: 0.1, taskIds: canaries });
  t.match(await status(lab), {
    State: 'paused',
    Message: /^canary with 10% of the connections: 1 of 1 task running, 0 failed, .*--continue web/,
    Canary: { Share: 0.1, DesiredTasks: 1, TaskIDs: canaries },
  });

  t.equal((await proceed(lab)).status, 204);
  t.equal(await slots(lab), 'new new old', 'the update config applies');
  t.equal(shareOn(web), undefined);
  await lab.time.advance(40_000);
  t.equal(await slots(lab), 'new new new');
  t.equal((await idsWith(lab, 'new'))[0], canaries[0]);
  t.match(await status(lab), { State: 'completed', Canary: undefined });
  t.match(await proceed(lab), { status: 400, body: { message: /has no canary/ } });

  await update(lab, command('next'));
  t.equal(await slots(lab), 'new+next new new', 'the label also applies to later updates');
});

test('a rollback touches no old task, and gives a stopping canary no share', async (t) => {
  const web = await start(t, 1);
  const { lab, agents } = web;
  const old = await idsWith(lab, 'old');
  await update(lab, command('new'));
  const [canary] = await tasksWith(lab, 'new');
  for (const agent of agents) agent.stopsTasks = false;
  await update(lab, {}, ROLLBACK);
  t.same(shareOn(web), { share: 0, taskIds: [canary.ID] });
  await agents.find(({ id }) => id === canary.NodeID)!.reportState(canary.ID, 'shutdown');
  await lab.time.advance(1_000);
  t.equal(shareOn(web), undefined);
  t.equal(await slots(lab), 'old');
  t.same(await idsWith(lab, 'old'), old);
  t.equal((await status(lab)).State, 'rollback_completed');
});

test('scaling and label changes adjust the canaries, and keep the target of a rollback', async (t) => {
  const web = await start(t, 2);
  const { lab } = web;
  await update(lab, command('new'));
  await update(lab, labels({ 'weft.canary': '50%', team: 'a' }));
  t.match(shareOn(web), { share: 0.5 });
  await update(lab, replicas(5));
  t.equal(await slots(lab), 'new+old new+old new+old old old');
  await update(lab, replicas(0));
  t.equal(await slots(lab), '');
  await update(lab, { ...replicas(100), ...labels({ 'weft.canary': '7%' }) });
  t.equal((await idsWith(lab, 'new')).length, 7);
  await update(lab, replicas(3));
  t.equal((await idsWith(lab, 'new')).length, 1);
  const old = await idsWith(lab, 'old');
  t.equal(old.length, 3);
  await update(lab, {}, ROLLBACK);
  t.equal(await slots(lab), 'old old old');
  t.same(await idsWith(lab, 'old'), old);
});

test('failed and drained tasks are replaced by tasks of their own spec', async (t) => {
  const web = await start(t, 2);
  const { lab } = web;
  await update(lab, command('new'));
  await fail(web, (await tasksWith(lab, 'old'))[0]);
  await lab.time.advance(6_000);
  t.equal(await slots(lab), 'new+old old');
  const [{ NodeID }] = await tasksWith(lab, 'new');
  const { Version, Spec } = (await lab.get(`/nodes/${NodeID}`)).body;
  const drained = { ...Spec, Availability: 'drain' };
  await lab.post(`/nodes/${NodeID}/update?version=${Version.Index}`, drained);
  await lab.time.advance(1_000);
  t.equal(await slots(lab), 'new+old old');
  t.notOk((await lab.liveTasks('web')).some((task) => task.NodeID === NodeID));
  t.match((await status(lab)).Message, /1 task running, 0 failed/);
  await fail(web, (await tasksWith(lab, 'new'))[0]);
  await lab.time.advance(6_000);
  t.equal(await slots(lab), 'new+old old');
  t.match((await status(lab)).Message, /1 task running, 1 failed/);
  t.same(shareOn(web), { share: 0.1, taskIds: await idsWith(lab, 'new') });
});

test('a second update replaces, removes or continues the canary', async (t) => {
  const { lab } = await start(t, 2);
  const old = await idsWith(lab, 'old');
  await update(lab, command('new'));
  await update(lab, command('next'));
  t.equal(await slots(lab), 'next+old old');
  t.same((await inspect(lab)).PreviousSpec.TaskTemplate.ContainerSpec.Command, ['old']);
  await update(lab, command('old'));
  t.equal(await slots(lab), 'old old');
  t.same(await idsWith(lab, 'old'), old);

  await update(lab, command('new'));
  const [canary] = await idsWith(lab, 'new');
  await update(lab, { Labels: { 'weft.runtime': 'process' } });
  t.equal(await slots(lab), 'new new', 'an update without the label continues');
  t.equal((await idsWith(lab, 'new'))[0], canary);
  await update(lab, {}, ROLLBACK);
  t.equal(await slots(lab), 'old old', 'a rollback has no canary');

  await update(lab, command('new'));
  const UpdateConfig = { Parallelism: 1, Delay: 10 * S };
  await update(lab, { ...command('next'), ...labels({ 'weft.canary': 'none' }), UpdateConfig });
  t.equal(await slots(lab), 'next old', 'a third spec without the label rolls at once');
});

test('a canary without room states the reason, and continuing respects the parallelism', async (t) => {
  const placed = { Placement: { MaxReplicas: 1 } };
  const { lab } = await start(t, 2, {
    ...command('old', placed),
    ...labels({ 'weft.canary': '99%' }),
    UpdateConfig: { Parallelism: 1, Delay: 10 * S },
  });
  await update(lab, command('new', placed));
  t.match(await status(lab), {
    State: 'updating',
    Message: /0 of 2 tasks running \(.*max replicas/,
  });
  await proceed(lab);
  t.equal(await slots(lab), 'new old');
});

test('a canary keeps what the old tasks need', async (t) => {
  const { lab } = await start(t, 1, { ...labels({ 'weft.canary': 'none' }) });
  const { ID } = (await lab.post('/secrets/create', { Name: 'key', Data: btoa('x') })).body;
  const Secrets = [{ SecretID: ID, SecretName: 'key', File: { Name: 'key' } }];
  const Networks = [{ Target: 'app' }];
  const port = (TargetPort: number): object => ({
    EndpointSpec: { Ports: [{ TargetPort, PublishedPort: 8080 }] },
  });
  const TaskTemplate = { ContainerSpec: { Command: ['old'], Secrets }, Networks };
  await update(lab, { TaskTemplate, ...port(80) });
  for (const [fields, message] of [
    [command('new'), /the update removes a network/],
    [{ ...command('new', { Networks }), ...port(81) }, /changes the target of port 8080/],
  ] as const) {
    t.match(await change(lab, 'web', { ...fields, ...labels() }), {
      status: 400,
      body: { message },
    });
  }
  await lab.post('/networks/create', { Name: 'cache' });
  const both = { Networks: [...Networks, { Target: 'cache' }] };
  await update(lab, { ...command('new', both), ...labels(), ...replicas(2) });
  const networksOf = (task: Body): number => task.Spec.Networks.length;
  t.same((await tasksWith(lab, 'old')).map(networksOf), [1, 1]);
  t.same((await tasksWith(lab, 'new')).map(networksOf), [2]);
  t.match((await lab.delete('/secrets/key')).body.message, /in use by the following service: web/);
  await proceed(lab);
  t.equal((await lab.delete('/secrets/key')).status, 204);
});

test('a timed canary continues after its time, which a new leader starts again', async (t) => {
  const web = await start(t, 2, labels(TIMED));
  const { lab, agents } = web;
  await update(lab, command('new'));
  const canaries = await idsWith(lab, 'new');
  await lab.time.advance(50_000);
  await lab.restartManager();
  for (const agent of agents) await agent.connect();
  await lab.time.advance(1_000);
  lab.time.setClock(lab.time.epochMs() + 3_600_000);
  await reportLoad(web, { new: { good: 99, failed: 1 }, old: { good: 900, failed: 0 } });
  await lab.time.advance(50_000);
  t.same(await idsWith(lab, 'new'), canaries);
  t.match(await status(lab), {
    State: 'updating',
    Message: /1 of 100 connections failed \(old tasks: 0 of 900\); the leader decides after 1m00s$/,
  });
  await lab.time.advance(20_000);
  t.equal(await slots(lab), 'new new');
  t.match(await status(lab), {
    State: 'completed',
    Message: /^update completed: canary passed: 0 tasks failed, 1 of 100 connections failed/,
  });
});

test('5xx responses are failed connections, and those of the old tasks excuse them', async (t) => {
  const web = await start(t, 2, labels(TIMED));
  const { lab } = web;
  await update(lab, command('new'));
  // A node may report the connections before their responses.
  await reportLoad(web, { new: { good: 20, failed: 0 }, old: { good: 180, failed: 0 } });
  await reportLoad(web, { new: { good: 0, failed: 0, httpErrors: 20 } });
  await lab.time.advance(3_000);
  t.equal(
    (await status(lab)).Message,
    'rollback completed: canary failed: 0 tasks failed, 20 of 20 connections failed, 20 with HTTP 5xx (old tasks: 0 of 180)',
  );

  await update(lab, command('new'));
  await reportLoad(web, {
    new: { good: 100, failed: 0, httpErrors: 31 },
    old: { good: 900, failed: 0, httpErrors: 270 },
  });
  await lab.time.advance(70_000);
  t.match(
    (await status(lab)).Message,
    'canary passed: 0 tasks failed, 31 of 100 connections failed, 31 with HTTP 5xx (old tasks: 270 of 900, 270 with HTTP 5xx)',
  );
});

test('a timed canary rolls back at once on clear failure, and at the end on slight failure', async (t) => {
  const web = await start(t, 2, labels(TIMED));
  const { lab } = web;
  const old = await idsWith(lab, 'old');
  const verdict = async (): Promise<string> =>
    (await status(lab)).Message.replace('rollback completed: canary failed: ', '');
  await update(lab, command('bad'));
  t.equal(await verdict(), '1 task failed, 0 of 0 connections failed (old tasks: 0 of 0)');

  await update(lab, command('new'));
  await reportLoad(web, { new: { good: 0, failed: 5 }, old: { good: 45, failed: 0 } });
  await lab.time.advance(3_000);
  t.equal(await verdict(), '0 tasks failed, 5 of 5 connections failed (old tasks: 0 of 45)');

  await update(lab, command('new'));
  await reportLoad(web, { new: { good: 970, failed: 30 }, old: { good: 9_000, failed: 0 } });
  await update(lab, labels({ ...TIMED, team: 'a' })); // The counts outlast a change of labels.
  await lab.time.advance(50_000);
  t.equal(await slots(lab), 'new+old old');
  await lab.time.advance(15_000);
  t.equal(await verdict(), '0 tasks failed, 30 of 1000 connections failed (old tasks: 0 of 9000)');

  await update(lab, command('deaf'));
  await reportLoad(web, { old: { good: 100, failed: 0 } });
  await lab.time.advance(65_000);
  t.match(await verdict(), /^rollback completed: canary got no connection: .*0 of 100/);
  t.equal(await slots(lab), 'old old');
  t.same(await idsWith(lab, 'old'), old);
});

test('a failing canary without a time waits, unless the failure action is rollback', async (t) => {
  const { lab } = await start(t, 1);
  await update(lab, command('bad', { RestartPolicy: { Condition: 'none' } }));
  await lab.time.advance(20_000);
  t.match(await status(lab), { State: 'paused', Message: /0 of 1 task running, 1 failed/ });
  await update(lab, { UpdateConfig: { FailureAction: 'rollback' } });
  t.match(await status(lab), { State: 'rollback_completed', Message: /1 task failed/ });
  t.equal(await slots(lab), 'old');
});

test('a service that has scaled to zero starts an old task and a canary for its first client', async (t) => {
  const scaled = { 'weft.replicas': '0..4', 'weft.target-connections': '10' };
  const web = await start(t, 0, labels(scaled));
  const { lab } = web;
  await update(lab, command('new'));
  t.match(await status(lab), { State: 'paused', Canary: { DesiredTasks: 0 } });
  await reportLoad(web, {}, { isAwaited: true });
  await lab.time.advance(1_000);
  t.equal(await slots(lab), 'new+old');
  await update(lab, {}, ROLLBACK);
  t.equal(await slots(lab), 'old');
});

test('a pending canary starts once an update of the placement makes room', async (t) => {
  const placed = (MaxReplicas: number): object => ({ Placement: { MaxReplicas } });
  const { lab } = await start(t, 2, command('old', placed(1)));
  await update(lab, command('new', placed(1)));
  t.equal(await slots(lab), 'old old');
  await update(lab, command('new', placed(2)));
  t.equal(await slots(lab), 'new+old old');
});

test('a rollback after the canary keeps the replicas that were added during the canary', async (t) => {
  const { lab } = await start(t, 1);
  await update(lab, command('new'));
  await update(lab, replicas(3));
  await proceed(lab);
  await update(lab, {}, ROLLBACK);
  t.equal(await slots(lab), 'old old old');
});

/** Reports idle nodes until autoscaling has removed all tasks. */
async function scaleToZero({ lab, agents }: Cluster): Promise<void> {
  const idle = { connections: 0, isUsed: false, isAwaited: false, tasks: [] };
  const report = { services: [{ serviceId: (await inspect(lab)).ID, ...idle }], serving: [] };
  for (const agent of agents) await agent.request('POST', '/weft/v1/load', report);
  await lab.time.advance(10_000);
}

const RANGE = {
  'weft.replicas': '0..4',
  'weft.target-connections': '10',
  'weft.scale-down-delay': '5s',
};

test('a rollback that ends autoscaling restores the fixed number of replicas', async (t) => {
  const web = await start(t, 2);
  await update(web.lab, { ...command('new'), ...labels(RANGE) });
  await scaleToZero(web);
  t.equal(await slots(web.lab), '');
  await update(web.lab, {}, ROLLBACK);
  t.equal(await slots(web.lab), 'old old');
});

test('scaling down spares the canary, or lets its clients finish', async (t) => {
  const web = await start(t, 3, labels(RANGE));
  const { lab, agents } = web;
  await update(lab, command('new'));
  const [canary] = await tasksWith(lab, 'new');
  const busy = (await tasksWith(lab, 'old')).filter(({ Slot }) => Slot !== canary.Slot);
  const tasks = busy.map(({ ID }) => ({ taskId: ID, open: 1, good: 0, failed: 0 }));
  const load = { connections: 2, isUsed: true, isAwaited: false, tasks };
  const services = [{ serviceId: canary.ServiceID, ...load }];
  await agents[0]!.request('POST', '/weft/v1/load', { services, serving: [] });
  await update(lab, labels({ ...RANGE, 'weft.replicas': '0..1' }));
  t.same(await idsWith(lab, 'new'), [canary.ID]);
  for (const agent of agents) agent.stopsTasks = false;
  await scaleToZero(web);
  t.equal((await lab.get(`/tasks/${canary.ID}`)).body.DesiredState, 'remove');
});

test('a timed canary rolls back if only its task is ejected, twice or at the end', async (t) => {
  const web = await start(t, 2, labels(TIMED));
  const { lab } = web;
  const eject = async (version: string, Count: number): Promise<void> => {
    const [id = ''] = await idsWith(lab, version);
    lab.ejections.set(id, { Reason: 'frozen', Port: 80, Since: '', Until: '', Count });
  };
  for (const [count, slotsSoon] of [
    [1, 'new+old old'],
    [2, 'old old'],
  ] as const) {
    await update(lab, command('new'));
    await eject('new', count);
    await lab.time.advance(10_000);
    t.equal(await slots(lab), slotsSoon);
    await lab.time.advance(60_000);
    t.match((await status(lab)).Message, 'canary is ejected as frozen on port 80/tcp');
  }
  await update(lab, command('new'));
  await eject('new', 2);
  await eject('old', 1);
  await reportLoad(web, { new: { good: 1, failed: 0 } });
  await lab.time.advance(80_000);
  t.equal(await slots(lab), 'new new', 'a fault of old and new tasks is not due to the update');
});

test('the failed connections of a canary outlast scaling to zero', async (t) => {
  const web = await start(t, 1, labels({ ...RANGE, ...TIMED }));
  const { lab } = web;
  await update(lab, command('new'));
  await reportLoad(web, { new: { good: 970, failed: 30 }, old: { good: 9_000, failed: 0 } });
  await scaleToZero(web);
  t.equal(await slots(lab), '');
  await lab.time.advance(60_000);
  await reportLoad(web, {}, { isAwaited: true });
  await lab.time.advance(3_000);
  t.match(await status(lab), { State: 'updating' }, 'the time without tasks does not count');
  await keepBusy(web, 60);
  t.match((await status(lab)).Message, /^rollback completed: .*30 of 1000 connections failed/);
});

/** Reports a connection each second, so that autoscaling keeps a task. */
async function keepBusy(web: Cluster, seconds: number): Promise<void> {
  for (let second = 0; second < seconds; second++) {
    await reportLoad(web, {});
    await web.lab.time.advance(1_000);
  }
}

test("a canary's status and verdict say that connections bypass the share", async (t) => {
  const web = await start(t, 1, labels(TIMED));
  const { lab } = web;
  const note = /bypass the share/;
  await update(lab, command('new'));
  await reportLoad(web, { new: { good: 1, failed: 0 } });
  await lab.time.advance(3_000);
  t.notMatch((await status(lab)).Message, note);
  await reportLoad(web, {}, { isBypassed: true });
  await reportLoad(web, {});
  await lab.time.advance(3_000);
  t.match(await status(lab), { State: 'updating', Message: note, Canary: { IsBypassed: true } });
  await lab.time.advance(70_000);
  t.match(await status(lab), { State: 'completed', Message: note });
  await update(lab, command('newer'));
  t.notMatch((await status(lab)).Message, note, 'the next canary starts without the note');
});

test('a timed canary waits until it listens and has had a flow', async (t) => {
  const { lab, agents } = await start(t, 1, labels(TIMED));
  await update(lab, command('new'));
  const [{ ID, NodeID, ServiceID }] = await tasksWith(lab, 'new');
  const after = async (open: number, deaf: readonly string[]): Promise<string> => {
    const tasks = [{ taskId: ID, open, good: 0, failed: 0 }];
    const load = { serviceId: ServiceID, connections: open, isUsed: true, isAwaited: false, tasks };
    const agent = agents.find(({ id }) => id === NodeID)!;
    await agent.request('POST', '/weft/v1/load', { services: [load], serving: [], deaf });
    await lab.time.advance(90_000);
    return (await status(lab)).Message;
  };
  t.match(await after(0, []), /after 1m00s, and waits for a successful connection to the canary$/);
  t.match(await after(1, [ID]), /, and waits for the canary to listen$/);
  t.match(await after(0, []), /^update completed: canary passed/, 'a UDP flow is enough');
});

for (let seed = 1; seed <= Number(process.env.CANARY_RUNS ?? 8); seed++) {
  test(`under random load and autoscaling, only a tried canary passes, seed ${seed}`, async (t) => {
    let draws = seed << 16;
    const draw = (count: number): number => (rehash(draws++, 0) >>> 0) % count;
    const version = ['new', 'new', 'deaf', 'half-deaf'][seed % 4]!;
    const web = await start(t, draw(3), labels({ ...RANGE, ...TIMED, 'weft.canary': '40%' }));
    const { lab, agents } = web;
    await update(lab, command(version));
    const { ID: serviceId } = await inspect(lab);
    const seen = { ranMs: 0, good: 0, phases: 0 };
    /** Sends the reports of all nodes, and lets two seconds pass. Clients reach only the first node. */
    const step = async (connections: number, reachesCanary: boolean): Promise<void> => {
      const live = await lab.liveTasks('web');
      const canaries = live.filter((task) => commandOf(task) === version);
      const [target] = reachesCanary && version !== 'deaf' ? canaries : await tasksWith(lab, 'old');
      const tasks =
        connections > 0 && target ? [{ taskId: target.ID, open: 0, good: 1, failed: 0 }] : [];
      if (tasks.length > 0 && canaries.includes(target)) seen.good += 1;
      const isUsed = connections > 0;
      const busy = { connections, isUsed, isAwaited: isUsed && live.length === 0, tasks };
      const idle = { connections: 0, isUsed: false, isAwaited: false, tasks: [] };
      // An older agent would not report the canary that listens on no port.
      const deaf = version === 'half-deaf' ? canaries.map(({ ID }) => ID) : [];
      for (const [at, agent] of agents.entries()) {
        const services = [{ serviceId, ...(at === 0 ? busy : idle) }];
        await agent.request('POST', '/weft/v1/load', { services, serving: [], deaf });
      }
      await lab.time.advance(2_000);
      if (canaries.length + (await idsWith(lab, version)).length > 0) seen.ranMs += 2_000;
    };
    const isOpen = async (): Promise<boolean> => (await status(lab)).Canary !== undefined;
    // The last phase is long and busy, so that a working canary must pass.
    for (; seen.phases <= 12 && (await isOpen()); seen.phases++) {
      const isLast = seen.phases === 12;
      const connections = isLast ? 5 : [0, 0, 0, 1, 35][draw(5)]!;
      const reachesCanary = isLast || draw(2) === 0;
      const steps = isLast ? 40 : 1 + draw(connections === 0 ? 40 : 4);
      for (let done = 0; done < steps && (await isOpen()); done++)
        await step(connections, reachesCanary);
    }
    const { Message } = await status(lab);
    if (version !== 'new') t.match(Message, /waits for|got no connection/);
    else {
      t.match(Message, /canary passed/);
      t.ok(seen.ranMs >= 58_000 && seen.good > 0, 'after its time and a connection', seen);
    }
  });
}

test('the dashboard shows a waiting canary without a warning', async (t) => {
  const web = await start(t, 1);
  const report = () => clusterReport(web.lab.manager, []);
  await update(web.lab, command('new'));
  t.equal(report().services[0]?.update, 'canary');
  const text = 'The canary of service web waits for a decision';
  t.match(report().events.at(-1), { severity: 'info', text });
  await fail(web, (await tasksWith(web.lab, 'new'))[0]);
  await web.lab.time.advance(1_000);
  t.equal(report().services[0]?.update, 'paused', 'a failed canary needs attention');
});
