import { type Test, test } from 'tap';
import { type LogFields, SILENT_LOG } from '../../../src/core/capabilities.ts';
import { fromBigInt, INT64_MAX, UINT64_MAX } from '../../../src/core/int64.ts';
import { taskAssignment } from '../../../src/manager/session/task-assignment.ts';
import { change, cluster, spread } from '../../support/manager/manager-cluster.ts';
import { type Answer, ManagerLab, serviceSpec } from '../../support/manager/manager-lab.ts';

const ContainerSpec = { Image: 'nginx' };

/** Starts a manager, and collects the unknown fields that its debug log lists. */
async function loggingLab(t: Test): Promise<{ lab: ManagerLab; lines: LogFields[] }> {
  const lines: LogFields[] = [];
  const log = {
    ...SILENT_LOG,
    debug: (fields: LogFields, message: string) => {
      if (message === 'ignoring unknown fields of a request') lines.push(fields);
    },
    child: () => log,
  };
  const lab = await ManagerLab.start({ deps: { log } });
  t.teardown(() => lab.stop());
  return { lab, lines };
}

async function textOf(lab: ManagerLab, path: string): Promise<string> {
  return await (await lab.manager.api.request(path)).text();
}

async function taskIds(lab: ManagerLab): Promise<string[]> {
  await lab.time.advance(30_000);
  return (await lab.liveTasks()).map((task) => task.ID).sort();
}

test('unknown fields of a service are ignored at every depth, and only their paths are logged', async (t) => {
  const { lab, lines } = await loggingLab(t);
  const Mounts = [{ Target: '/a', Source: '/a', Color: 'hunter2' }];
  const created = await lab.post('/services/create', {
    Name: 'web',
    TaskTemplate: { ContainerSpec: { ...ContainerSpec, Mounts } },
    Mode: { Replicated: {}, Elastic: { Max: 3 } },
  });
  t.equal(created.status, 201);
  t.notMatch(await textOf(lab, '/services/web'), /Color|Elastic/);
  t.equal((await change(lab, 'web', { version: 800 })).status, 200, 'as dockerode sends it');
  t.same(lines, [
    { fields: ['TaskTemplate.ContainerSpec.Mounts[0].Color', 'Mode.Elastic'], count: 2 },
    { fields: ['version'], count: 1 },
  ]);
});

test('unknown fields are ignored in networks, secrets, configs and the cluster spec', async (t) => {
  const { lab, lines } = await loggingLab(t);
  const { Version, Spec } = (await lab.get('/swarm')).body;
  for (const [path, body, status] of [
    ['/networks/create', { Name: 'n', Driver: 'overlay' }, 201],
    ['/secrets/create', { Name: 's', Data: 'eA==' }, 201],
    ['/configs/create', { Name: 'c', Data: 'eA==' }, 201],
  ] as const) {
    t.equal((await lab.post(path, { ...body, Foo: 'hunter2' })).status, status, path);
  }
  const update = await lab.post(`/swarm/update?version=${Version.Index}`, { ...Spec, Foo: 1 });
  t.equal(update.status, 200);
  t.same(lines, Array(4).fill({ fields: ['Foo'], count: 1 }));
});

test('the log lists a bounded number of unknown fields', async (t) => {
  const { lab, lines } = await loggingLab(t);
  const unknown = Object.fromEntries(Array.from({ length: 500 }, (_, at) => [`x${at}`, 1]));
  t.equal((await lab.post('/services/create', serviceSpec('web', 0, unknown))).status, 201);
  t.match(lines, [{ fields: { length: 20 }, count: 500 }]);
});

test('a field that Docker knows and weft cannot honor is refused by name, unless it is unset', async (t) => {
  const { lab } = await loggingLab(t);
  const create = (task: object): Promise<Answer> =>
    lab.post('/services/create', { TaskTemplate: { ContainerSpec, ...task } });
  t.match(await create({ pluginspec: { Remote: 'vieux/sshfs' }, Foo: 1 }), {
    status: 400,
    body: { message: /^TaskTemplate.PluginSpec is not supported: .*cannot install plugins$/ },
  });
  t.match(await create({ NetworkAttachmentSpec: { ContainerID: 'c' } }), {
    status: 400,
    body: { message: /^TaskTemplate.NetworkAttachmentSpec is not supported/ },
  });
  t.equal((await create({ PluginSpec: { Name: '' }, NetworkAttachmentSpec: null })).status, 201);
});

test('64-bit integers stay exact in responses and assignments, also after a restart', async (t) => {
  const { lab } = await cluster(t, 1);
  const [large, largest] = [fromBigInt(INT64_MAX), fromBigInt(UINT64_MAX)];
  const created = await lab.post('/services/create', {
    ...serviceSpec('web', 1),
    TaskTemplate: {
      ContainerSpec: {
        Command: ['/bin/server'],
        StopGracePeriod: large,
        Ulimits: [{ Name: 'memlock', Soft: large, Hard: large }],
      },
      Resources: { Limits: { MemoryBytes: large } },
      RestartPolicy: { Window: large },
      Placement: { MaxReplicas: largest },
      ForceUpdate: largest,
    },
    UpdateConfig: { Parallelism: largest, Monitor: large },
  });
  t.equal(created.status, 201);
  await lab.time.advance(1_000);
  await lab.restartManager();
  const fieldsWith = (text: string, value: bigint): string =>
    [...text.matchAll(new RegExp(`"(\\w+)":${value}\\b`, 'g'))].map(([, name]) => name).join();
  const ofTask = 'StopGracePeriod,Hard,Soft,MemoryBytes,Window';
  for (const path of ['/services', '/services/web', '/services/web?insertDefaults=1']) {
    const text = await textOf(lab, path);
    t.same(fieldsWith(text, INT64_MAX).split(',').sort(), `${ofTask},Monitor`.split(',').sort());
    t.same(fieldsWith(text, UINT64_MAX).split(',').sort(), [
      'ForceUpdate',
      'MaxReplicas',
      'Parallelism',
    ]);
  }
  t.match(await textOf(lab, '/tasks'), `"ForceUpdate":${UINT64_MAX}`);
  const [task] = lab.manager.state.all('tasks');
  t.equal(fieldsWith(JSON.stringify(taskAssignment(task!)), INT64_MAX), 'memoryBytes,soft,hard');
});

test('an integer outside the range of its Go type is refused', async (t) => {
  const { lab } = await cluster(t, 0);
  for (const [task, message] of [
    [
      { ForceUpdate: fromBigInt(UINT64_MAX + 1n) },
      `Invalid TaskTemplate.ForceUpdate: expected a whole number from 0 to ${UINT64_MAX}; ${UINT64_MAX + 1n} was given`,
    ],
    [{ ForceUpdate: { digits: '1' } }, /^Invalid TaskTemplate.ForceUpdate: expected a whole/],
    [
      { RestartPolicy: { Delay: fromBigInt(INT64_MAX + 1n) } },
      /^Invalid TaskTemplate.RestartPolicy.Delay/,
    ],
  ] as const) {
    const answer = await lab.post('/services/create', serviceSpec('web', 1, { task }));
    t.match(answer, { status: 400, body: { message } });
  }
});

test('a ForceUpdate that differs only in its last digit replaces the tasks', async (t) => {
  const { lab } = await cluster(t, 1);
  const spec = (value: bigint) =>
    serviceSpec('web', 1, { task: { ForceUpdate: fromBigInt(value) } });
  await lab.post('/services/create', spec(UINT64_MAX - 1n));
  const before = await taskIds(lab);
  await change(lab, 'web', spec(UINT64_MAX - 1n));
  t.same(await taskIds(lab), before);
  await change(lab, 'web', spec(UINT64_MAX));
  t.notSame(await taskIds(lab), before);
});

test('the scheduler ignores a spread descriptor that names no label', async (t) => {
  const world = await cluster(t, 3);
  const { lab, agents } = world;
  await lab.time.advance(1_000);
  const { Version } = (await lab.get(`/nodes/${agents[0]!.id}`)).body;
  const node = { Role: 'worker', Availability: 'active', Labels: { zone: 'a' }, version: 1 };
  const path = `/nodes/${agents[0]!.id}/update?version=${Version.Index}`;
  t.equal((await lab.post(path, node)).status, 200);
  const create = async (name: string, descriptors: readonly string[]): Promise<string> => {
    const Preferences = descriptors.map((SpreadDescriptor) => ({ Spread: { SpreadDescriptor } }));
    await lab.post(
      '/services/create',
      serviceSpec(name, 12, { task: { Placement: { Preferences } } }),
    );
    await lab.time.advance(1_000);
    return await spread(world, name);
  };
  t.equal(await create('a', ['com.example.test', '', 'node.labels.']), '4 4 4');
  t.equal(await create('b', ['node.id', 'Node.Labels.zone']), '6 3 3');
});

test('list filters of services and tasks read their values as the engine does', async (t) => {
  const { lab } = await cluster(t, 1);
  await lab.post('/services/create', serviceSpec('web', 1));
  await lab.post('/services/create', { Name: 'db', TaskTemplate: { ContainerSpec } });
  await lab.time.advance(1_000);
  for (const [list, filters, count] of [
    ['services', null, 2],
    ['services', { name: null }, 2],
    ['services', { name: { web: false } }, 1],
    ['services', { mode: ['elastic'] }, 0],
    ['services', { label: ['weft.runtime='] }, 1],
    ['tasks', { 'desired-state': ['RUNNING'] }, 2],
    ['tasks', { 'desired-state': [''] }, 2],
  ] as const) {
    const query = JSON.stringify(filters);
    t.equal((await lab.get(`/${list}?filters=${query}`)).body.length, count, `${list} ${query}`);
  }
});

test('an unknown option of a network attachment is stored, with a warning', async (t) => {
  const { lab } = await cluster(t, 1);
  await lab.post('/networks/create', { Name: 'n', Driver: 'overlay' });
  const task = { Networks: [{ Target: 'n', DriverOpts: { foo: 'bar' } }] };
  t.match(await lab.post('/services/create', serviceSpec('web', 1, { task })), {
    status: 201,
    body: { Warnings: ['the driver option foo of a network attachment has no effect'] },
  });
  const [attachment] = (await lab.get('/services/web')).body.Spec.TaskTemplate.Networks;
  t.same(attachment.DriverOpts, { foo: 'bar' });
});
