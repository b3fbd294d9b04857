import { test } from 'tap';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { change, cluster, spread } from '../../support/manager/manager-cluster.ts';
import { type Answer, ManagerLab, serviceSpec } from '../../support/manager/manager-lab.ts';

type Body = Answer['body'];

const GIB = 2 ** 30;

/** Builds a node description, with 2 CPUs and 4 GiB by default. */
const host = (hostname: string, rest: object = {}): Record<string, unknown> => ({
  description: {
    hostname,
    platform: { architecture: 'x86_64', os: 'linux' },
    resources: { nanoCpus: 2e9, memoryBytes: 4 * GIB },
    agentVersion: '0.1.0',
    ...rest,
  },
});

async function label(agent: FakeAgent, Labels: Record<string, string>): Promise<void> {
  const { lab, id } = agent;
  const { body } = await lab.get(`/nodes/${id}`);
  await lab.post(`/nodes/${id}/update?version=${body.Version.Index}`, { ...body.Spec, Labels });
  await lab.time.advance(1_000);
}

async function errors(lab: ManagerLab, service: string): Promise<string[]> {
  const tasks = await lab.liveTasks(service);
  return tasks.flatMap((task) => (task.Status.State === 'pending' ? [task.Status.Err] : []));
}

async function create(lab: ManagerLab, name: string, count: number, task: object): Promise<void> {
  const answer = await lab.post('/services/create', serviceSpec(name, count, { task }));
  if (answer.status !== 201) throw new Error(answer.body.message);
  await lab.time.advance(1_000);
}

for (const [constraint, expected] of [
  ['node.ip == 192.0.2.0/24', '1 1'],
  ['node.ip != 192.0.2.0/24', '0 0'],
  ['node.ip == 2001:db8::/32', '0 0'],
  ['node.platform.os == linux', '1 1'],
  ['node.platform.arch == aarch64', '0 0'],
  ['NODE.HOSTNAME == HOST-2', '0 2'],
  ['node.labels.zone == a', '2 0'],
  ['Node.Labels.zone != a', '0 2'],
  ['engine.labels.disk==ssd', '0 0'],
] as const) {
  test(`tasks run only on nodes that meet the constraint ${constraint}`, async (t) => {
    const world = await cluster(t, 2);
    await label(world.agents[0]!, { zone: 'a' });
    await create(world.lab, 'web', 2, { Placement: { Constraints: [constraint] } });
    t.equal(await spread(world, 'web'), expected);
    if (expected === '0 0') {
      const why = 'no suitable node (scheduling constraints not satisfied on 2 nodes)';
      t.same(await errors(world.lab, 'web'), [why, why]);
    }
  });
}

test('a node.ip constraint matches a single address', async (t) => {
  const { lab, agents } = await cluster(t, 2);
  const { body } = await lab.get(`/nodes/${agents[1]!.id}`);
  await create(lab, 'web', 2, { Placement: { Constraints: [`node.ip==${body.Status.Addr}`] } });
  t.ok((await lab.liveTasks('web')).every(({ NodeID }) => NodeID === agents[1]!.id));
});

test('resource reservations limit the tasks per node, and are released when tasks stop', async (t) => {
  const world = await cluster(t, 2);
  const { lab, agents } = world;
  const Reservations = { NanoCPUs: 0.9e9, MemoryBytes: 1.5 * GIB };
  await create(lab, 'big', 6, { Resources: { Reservations } });
  t.equal(await spread(world, 'big'), '2 2');
  const why = 'no suitable node (insufficient resources on 2 nodes)';
  t.same(await errors(lab, 'big'), [why, why]);
  await create(lab, 'small', 2, { Resources: { Reservations: { MemoryBytes: GIB } } });
  t.equal(await spread(world, 'small'), '1 1');
  for (const agent of agents) agent.stopsTasks = false;
  await change(lab, 'big', { Mode: { Replicated: { Replicas: 0 } } });
  await create(lab, 'next', 2, { Resources: { Reservations } });
  t.same(await errors(lab, 'next'), [why, why], 'stopping tasks keep their reservations');
  for (const agent of agents) {
    agent.stopsTasks = true;
    await agent.react();
  }
  await lab.time.advance(1_000);
  t.equal(await spread(world, 'next'), '1 1');
});

test('generic resources are assigned by count and by name', async (t) => {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  const named = ['a', 'b', 'c'].map((name) => ({ kind: 'gpu', name }));
  const agents = [
    await FakeAgent.join(lab, 'one', 'worker', host('one', { genericResources: named })),
    await FakeAgent.join(
      lab,
      'two',
      'worker',
      host('two', { genericResources: [{ kind: 'ssd', count: 3 }] }),
    ),
  ];
  const reserve = (Kind: string, Value: number): object => ({
    Resources: { Reservations: { GenericResources: [{ DiscreteResourceSpec: { Kind, Value } }] } },
  });
  await create(lab, 'render', 2, reserve('gpu', 2));
  t.equal(await spread({ lab, agents }, 'render'), '1 0');
  t.same(await errors(lab, 'render'), ['no suitable node (insufficient resources on 2 nodes)']);
  await create(lab, 'cache', 2, reserve('ssd', 2));
  t.equal(await spread({ lab, agents }, 'cache'), '0 1');
  await create(lab, 'last', 1, reserve('gpu', 1));
  const assigned = async (name: string): Promise<Body[]> =>
    (await lab.liveTasks(name)).flatMap((task) => task.AssignedGenericResources ?? []);
  t.same(await assigned('render'), [
    { NamedResourceSpec: { Kind: 'gpu', Value: 'a' } },
    { NamedResourceSpec: { Kind: 'gpu', Value: 'b' } },
  ]);
  t.same(await assigned('last'), [{ NamedResourceSpec: { Kind: 'gpu', Value: 'c' } }]);
  t.same(await assigned('cache'), [{ DiscreteResourceSpec: { Kind: 'ssd', Value: 2 } }]);
  await change(lab, 'render', { Mode: { Replicated: { Replicas: 0 } } });
  await create(lab, 'third', 1, reserve('gpu', 1));
  t.same(await assigned('third'), [{ NamedResourceSpec: { Kind: 'gpu', Value: 'a' } }]);
  t.match((await lab.liveTasks('third'))[0].GenericResources, [{ NamedResourceSpec: {} }]);
});

test('a node whose resources shrink evicts its newest tasks', async (t) => {
  const world = await cluster(t, 2);
  const { lab, agents } = world;
  await create(lab, 'old', 2, { Resources: { Reservations: { MemoryBytes: 2 * GIB } } });
  await lab.time.advance(1_000);
  await create(lab, 'young', 2, { Resources: { Reservations: { MemoryBytes: 1 * GIB } } });
  t.equal(`${await spread(world, 'old')} ${await spread(world, 'young')}`, '1 1 1 1');
  const { description } = host('host-1', { resources: { nanoCpus: 2e9, memoryBytes: 2 * GIB } });
  await agents[0]!.report([], { description } as object);
  await lab.time.advance(1_000);
  t.equal(`${await spread(world, 'old')} ${await spread(world, 'young')}`, '1 1 0 2');
});

test('removing a node label evicts constrained tasks at once, except from a paused node', async (t) => {
  const world = await cluster(t, 3);
  const { lab, agents } = world;
  for (const agent of agents) await label(agent, { disk: 'ssd' });
  await create(lab, 'web', 3, { Placement: { Constraints: ['node.labels.disk==ssd'] } });
  t.equal(await spread(world, 'web'), '1 1 1');
  await label(agents[0]!, {});
  t.match(await spread(world, 'web'), /^0 (1 2|2 1)$/);
  const { body } = await lab.get(`/nodes/${agents[1]!.id}`);
  await lab.post(`/nodes/${agents[1]!.id}/update?version=${body.Version.Index}`, {
    ...body.Spec,
    Labels: {},
    Availability: 'pause',
  });
  await lab.time.advance(1_000);
  t.match(await spread(world, 'web'), /^0 (1 2|2 1)$/);
});

test('placement preferences spread tasks over nested labels, including nodes without the label', async (t) => {
  const world = await cluster(t, 6);
  const { lab, agents } = world;
  for (const [index, Labels] of [
    { zone: 'a', rack: '1' },
    { zone: 'a', rack: '1' },
    { zone: 'a', rack: '2' },
    { zone: 'b', rack: '1' },
    { rack: '1' },
  ].entries()) {
    await label(agents[index]!, Labels as Record<string, string>);
  }
  const by = (name: string): object => ({ Spread: { SpreadDescriptor: `node.labels.${name}` } });
  await create(lab, 'web', 12, { Placement: { Preferences: [by('zone'), by('rack')] } });
  t.equal(await spread(world, 'web'), '1 1 2 4 2 2');
  await create(lab, 'flat', 12, {});
  t.equal(await spread(world, 'flat'), '2 2 2 2 2 2');
});

test('tasks go to other zones once a preferred zone is full', async (t) => {
  const world = await cluster(t, 3);
  const { lab, agents } = world;
  await label(agents[0]!, { zone: 'a' });
  await label(agents[1]!, { zone: 'b' });
  await label(agents[2]!, { zone: 'b' });
  const Preferences = [{ Spread: { SpreadDescriptor: 'node.labels.zone' } }];
  await create(lab, 'web', 7, { Placement: { Preferences, MaxReplicas: 2 } });
  t.equal(await spread(world, 'web'), '2 2 2');
  t.same(await errors(lab, 'web'), ['no suitable node (max replicas per node limit exceed)']);
});

test("a pending task's error lists first the reason that excluded the most nodes", async (t) => {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  const agents: FakeAgent[] = [];
  for (const [name, rest] of Object.entries({
    arm: { platform: { architecture: 'aarch64', os: 'linux' } },
    small: { resources: { nanoCpus: 1e9, memoryBytes: GIB } },
    tiny: { resources: { nanoCpus: 1e9, memoryBytes: GIB } },
    docker: { runtimes: ['docker'] },
    gone: {},
  })) {
    agents.push(await FakeAgent.join(lab, name, 'worker', host(name, rest)));
  }
  agents.at(-1)!.kill();
  await lab.time.advance(20_000);
  await create(lab, 'web', 1, {
    Resources: { Reservations: { MemoryBytes: 2 * GIB } },
    Placement: { Platforms: [{ Architecture: 'amd64', OS: 'linux' }] },
  });
  t.same(await errors(lab, 'web'), [
    'no suitable node (insufficient resources on 2 nodes; 1 node not available for new tasks; ' +
      'runtime "process" not available on 1 node; unsupported platform on 1 node)',
  ]);
});

test('the scheduler avoids a node where a service keeps failing, until the service changes', async (t) => {
  const world = await cluster(t, 2);
  const { lab, agents } = world;
  agents[0]!.behaviour = ({ id: taskId }) => {
    agents[0]!.states.set(taskId, 'failed');
    void agents[0]!.report([{ taskId, state: 'failed', message: '', pid: 1, timestampMs: 0 }]);
    return [];
  };
  const RestartPolicy = { Delay: 0 };
  await create(lab, 'other', 3, { Placement: { Constraints: ['node.hostname==host-2'] } });
  await create(lab, 'web', 1, { RestartPolicy });
  await lab.time.advance(5_000);
  t.equal(await spread(world, 'web'), '0 1');
  t.equal(
    (await lab.get('/tasks')).body.filter((task: Body) => task.NodeID === agents[0]!.id).length,
    5,
  );
  await change(lab, 'web', {
    UpdateConfig: { FailureAction: 'continue' },
    TaskTemplate: {
      ContainerSpec: { Command: ['/bin/other'] },
      RestartPolicy,
    },
  });
  agents[0]!.behaviour = () => ['running'];
  await lab.time.advance(5_000);
  t.equal(await spread(world, 'web'), '1 0');
});

test('a service is accepted with a warning and stays pending if no node offers its task runtime', async (t) => {
  const { lab } = await cluster(t, 2);
  const spec = {
    Name: 'nginx',
    TaskTemplate: { ContainerSpec: { Image: 'nginx:alpine', TTY: true, Mounts: [] } },
  };
  const created = await lab.post('/services/create', spec);
  t.match(created, {
    status: 201,
    body: { Warnings: [/^no node of this cluster has the docker runtime: .* nginx stay pending/] },
  });
  t.match(created.body.Warnings, [/weft service create --runtime process$/]);
  const ofStack = { ...spec, Name: 'st_a', Labels: { 'com.docker.stack.namespace': 'st' } };
  const { Warnings } = (await lab.post('/services/create', ofStack)).body;
  t.match(Warnings, [/"x-weft-runtime: process" in the Compose file$/]);
  await lab.time.advance(1_000);
  const why = ['no suitable node (runtime "docker" not available on 2 nodes)'];
  t.same(await errors(lab, 'nginx'), why);
  t.match((await lab.get('/tasks?filters={"service":["nginx"]}')).body, [
    { Status: { LacksEngine: true } },
  ]);
  t.equal((await change(lab, 'nginx', { Labels: { a: 'b' } })).body.Warnings.length, 1);
  const agent = await FakeAgent.join(lab, 'new', 'worker', host('new', { runtimes: ['docker'] }));
  await lab.time.advance(1_000);
  t.match(await lab.liveTasks('nginx'), [{ NodeID: agent.id, Status: { State: 'running' } }]);
  t.same((await change(lab, 'nginx', {})).body.Warnings, []);
});
