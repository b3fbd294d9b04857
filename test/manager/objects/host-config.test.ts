import { type Test, test } from 'tap';
import { recordKey } from '../../../src/manager/state/record-keys.ts';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { type Cluster, change, replicas, spread } from '../../support/manager/manager-cluster.ts';
import { type Answer, ManagerLab, serviceSpec } from '../../support/manager/manager-lab.ts';

type Labels = Record<string, string>;

const GLOBAL = { Mode: { Global: {} } };
const KVM = { 'weft.devices': '/dev/kvm' };
const OLDER = { features: undefined };

function described(hostname: string, rest: object = {}) {
  const description = {
    hostname,
    platform: { architecture: 'x86_64', os: 'linux' },
    resources: { nanoCpus: 2e9, memoryBytes: 2 ** 32 },
    agentVersion: '0.1.0',
    runtimes: ['process', 'docker' as const] as const,
    features: ['host-options'],
    ...rest,
  };
  return { description };
}

/** Starts a cluster that allows host options, with one worker for each description. */
async function cluster(t: Test, ...hosts: readonly object[]): Promise<Cluster> {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  await allow(lab, 'on');
  const agents: FakeAgent[] = [];
  for (const [index, rest] of hosts.entries()) {
    agents.push(
      await FakeAgent.join(lab, `host${index}`, 'worker', described(`host${index}`, rest)),
    );
  }
  return { lab, agents };
}

async function allow(lab: ManagerLab, value: string): Promise<Answer> {
  const { Version, Spec } = (await lab.get('/swarm')).body;
  const Labels = { 'weft.privileged-services': value };
  return await lab.post(`/swarm/update?version=${Version.Index}`, { ...Spec, Labels });
}

/** Reports from each node whether it has /dev/kvm. */
async function reportKvm({ lab, agents }: Cluster, ...present: readonly boolean[]): Promise<void> {
  for (const [index, has] of present.entries()) {
    const agent = agents[index]!;
    await agent.report([], described(agent.hostname, { devices: { '/dev/kvm': has } }));
  }
  await lab.time.advance(30_000);
}

function template(Labels: Labels, rest: object = {}): object {
  return { TaskTemplate: { ContainerSpec: { Image: 'app', Labels }, ...rest } };
}

function networks(...targets: readonly string[]): object {
  return { Networks: targets.map((Target) => ({ Target })) };
}

async function create(lab: ManagerLab, ...parts: readonly object[]): Promise<Answer> {
  const answer = await lab.post('/services/create', Object.assign({ Name: 'app' }, ...parts));
  await lab.time.advance(1_000);
  return answer;
}

async function errors(lab: ManagerLab): Promise<string[]> {
  return (await lab.liveTasks('app')).flatMap(({ Status }) => Status.Err ?? []);
}

test('a new cluster refuses host options and names the setting', async (t) => {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  t.match(await create(lab, template(KVM)), {
    status: 400,
    body: { message: /"weft.devices".*weft update --privileged-services on/ },
  });
  t.equal((await create(lab, template({ 'weft.privileged': 'false' }))).status, 201);
  t.match(await change(lab, 'app', template({ 'weft.privileged': 'true' })), { status: 400 });
  t.match((await allow(lab, 'yes')).body.message, /expected "on" or "off"/);
});

test('with the setting turned off, a service keeps its options but its tasks cannot be changed', async (t) => {
  const { lab, agents } = await cluster(t, {});
  const privileged = { 'weft.privileged': 'true' };
  await create(lab, template(privileged));
  const [first] = agents[0]!.running;
  await allow(lab, 'off');
  t.equal((await change(lab, 'app', replicas(2))).status, 200);
  await lab.time.advance(1_000);
  t.ok(agents[0]!.running.some(({ id }) => id === first?.id));
  t.same(
    agents[0]!.running.map(({ container }) => container?.hostConfig),
    [{ privileged: true }, { privileged: true }],
  );
  t.equal((await change(lab, 'app', template(privileged, { ForceUpdate: 1 }))).status, 400);
  t.equal((await change(lab, 'app', template({}))).status, 200);
  t.match((await change(lab, 'app', {}, '&rollback=previous')).body.message, /does not allow/);
});

/** Stores the service `app` with container labels and no tasks, as an older version would. */
async function storeUnchecked(lab: ManagerLab, labels: Labels): Promise<void> {
  const { ID } = (await create(lab, template({}), replicas(0))).body;
  const key = recordKey('services', ID);
  const stored = JSON.parse(JSON.stringify((await lab.store.get(key))?.value));
  stored.spec.TaskTemplate.ContainerSpec.Labels = labels;
  await lab.store.transact([], [{ kind: 'put', key, value: stored }]);
  await lab.time.advance(1_000);
}

test('labels that an older version stored grant nothing, and do not block updates', async (t) => {
  const { lab, agents } = await cluster(t, {});
  await allow(lab, 'off');
  const plain = { 'weft.privileged': 'true', 'weft.gpus': 'many' };
  await storeUnchecked(lab, plain);
  t.same((await lab.get('/services/app')).body.Spec.TaskTemplate.ContainerSpec.Labels, plain);
  t.equal(
    (await change(lab, 'app', { ...template(plain, { ForceUpdate: 1 }), ...replicas(1) })).status,
    200,
  );
  await lab.time.advance(1_000);
  t.same(agents[0]!.running[0]?.container, { image: 'app', labels: plain });
});

test('an empty label does not activate the labels that an older version stored', async (t) => {
  const { lab, agents } = await cluster(t, {});
  await allow(lab, 'off');
  const plain = { 'weft.privileged': 'true' };
  await storeUnchecked(lab, plain);
  await change(lab, 'app', { ...template({ ...plain, 'weft.devices': '' }), ...replicas(1) });
  await lab.time.advance(1_000);
  t.same(
    agents[0]!.running.map(({ container }) => container?.hostConfig),
    [undefined],
  );
});

test('misplaced and invalid options are refused with the reason', async (t) => {
  const { lab } = await cluster(t);
  await lab.post('/networks/create', { Name: 'back', Driver: 'overlay' });
  const port = { EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 80 }] } };
  const process = { ContainerSpec: { Command: ['true'], Labels: KVM } };
  for (const [parts, message] of [
    [[template({ 'weft.shm-size': 'big' })], /Labels\["weft.shm-size"\]: expected a size/],
    [
      [template({}), { Labels: { 'weft.security-opt': 'no-new-privileges' } }],
      /expected a container label of that name/,
    ],
    [[serviceSpec('app', 1, { task: process })], /only containers have host options/],
    [[serviceSpec('app', 1, { networks: ['host'] })], /only containers can use the network host/],
    [[template({}, networks('host', 'back'))], /network host cannot join any other/],
    [[template({}, networks('bridge', 'host'))], /network host cannot join any other/],
    [[template({ 'weft.network-mode': 'none' }, networks('back'))], /network none cannot join/],
    [[template({}, networks('host')), port], /expected no published port, or mode=host/],
    [[template({ 'weft.network-mode': 'host' }), port], /expected no published port/],
    [[template({ 'weft.network-mode': 'none' }), port], /cannot publish ports/],
  ] as const) {
    t.match(await create(lab, ...parts), { status: 400, body: { message } });
  }
  t.same((await lab.get('/services')).body, []);
});

test('a task waits for a node that reports its device', async (t) => {
  const world = await cluster(t, {}, {});
  await create(world.lab, template(KVM), replicas(2));
  t.same(world.agents[0]!.assignments?.services[0]?.devices, ['/dev/kvm']);
  await reportKvm(world, false, false);
  const why = 'no suitable node (missing device /dev/kvm on 2 nodes)';
  t.same(await errors(world.lab), [why, why]);
  await reportKvm(world, false, true);
  t.equal(await spread(world, 'app'), '0 2');
  await reportKvm(world, true, false);
  t.equal(await spread(world, 'app'), '0 2', 'running tasks stay when the device vanishes');
});

for (const Mode of [{ Global: {} }, { GlobalJob: {} }]) {
  test(`the mode ${Object.keys(Mode)} covers the nodes with the device, and tells why if there is none`, async (t) => {
    const world = await cluster(t, {}, {}, {});
    await create(world.lab, template(KVM), { Mode });
    await reportKvm(world, false, false, false);
    t.same(
      await errors(world.lab),
      Array(3).fill('no suitable node (missing device /dev/kvm on 1 node)'),
    );
    await reportKvm(world, false, true, false);
    t.equal(await spread(world, 'app'), '0 1 0');
    await reportKvm(world, true, true, false);
    t.equal(await spread(world, 'app'), '1 1 0');
    t.same(await errors(world.lab), []);
  });
}

for (const Order of ['stop-first', 'start-first']) {
  test(`a ${Order} update that adds a device to a global service completes`, async (t) => {
    const world = await cluster(t, {}, {}, {});
    await create(world.lab, template({}), GLOBAL, { UpdateConfig: { Parallelism: 1, Order } });
    await change(world.lab, 'app', template(KVM));
    await world.lab.time.advance(100);
    await reportKvm(world, false, true, false);
    t.same(
      world.agents.map(({ running }) => running.length),
      [0, 1, 0],
    );
    t.equal((await world.lab.get('/services/app')).body.UpdateStatus.State, 'completed');
  });
}

test('a node of an older version gets no task with host options or the network host', async (t) => {
  for (const spec of [template({ 'weft.shm-size': '1g' }), template({}, networks('host'))]) {
    const { lab } = await cluster(t, OLDER);
    await create(lab, spec);
    t.match(await errors(lab), [/weft is too old .* on 1 node/]);
  }
});

test('host options are refused while an older manager could become the leader', async (t) => {
  const lab = await ManagerLab.start({ isStateShared: true });
  t.teardown(() => lab.stop());
  await FakeAgent.join(lab, 'new', 'manager', described('new'));
  await FakeAgent.join(lab, 'old', 'manager', described('old', OLDER));
  t.match(
    (await create(lab, template({}, networks('host')))).body.message,
    /node old runs an older weft/,
  );
});

test('an older node cannot become a manager of a cluster with host options', async (t) => {
  for (const spec of [template({ 'weft.shm-size': '1g' }), template({}, networks('host'))]) {
    const lab = await ManagerLab.start({ isStateShared: true });
    t.teardown(() => lab.stop());
    await FakeAgent.join(lab, 'new', 'manager', described('new'));
    await allow(lab, 'on');
    await create(lab, spec);
    await t.rejects(
      FakeAgent.join(lab, 'old', 'manager', described('old', OLDER)),
      /with service app: node old runs an older weft/,
    );
  }
});

test('a request for GPUs needs a node with that many', async (t) => {
  const gpus = (count: number) => ({ genericResources: [{ kind: 'gpu', count }] });
  const world = await cluster(t, gpus(1), gpus(2), { devices: { 'gpu:1': true } }, {});
  await create(world.lab, template({ 'weft.gpus': '2' }), replicas(4));
  t.equal(await spread(world, 'app'), '0 2 2 0');
});

test('each task gets the named GPU that it has reserved', async (t) => {
  const genericResources = ['GPU-a', 'GPU-b'].map((name) => ({ kind: 'gpu', name }));
  const { lab, agents } = await cluster(t, { genericResources });
  const GenericResources = [{ DiscreteResourceSpec: { Kind: 'gpu', Value: 1 } }];
  const Resources = { Reservations: { GenericResources } };
  await create(lab, template({ 'weft.gpus': '1' }, { Resources }), replicas(2));
  const tasks = agents[0]!.running.toSorted((a, b) => a.slot - b.slot);
  t.same(
    tasks.map(({ env, container }) => [env, container?.hostConfig?.gpus]),
    [
      [['DOCKER_RESOURCE_GPU=GPU-a'], [{ deviceIds: ['GPU-a'] }]],
      [['DOCKER_RESOURCE_GPU=GPU-b'], [{ deviceIds: ['GPU-b'] }]],
    ],
  );
});

test('the network host needs no setting, and has no address, VIP or forwarded port', async (t) => {
  const { lab, agents } = await cluster(t, {});
  await allow(lab, 'off');
  t.equal(
    (await lab.get('/networks/host')).status,
    404,
    'the name alone means the engine’s network',
  );
  const { body: host } = await lab.get('/networks/host?scope=swarm');
  t.match(host, { Name: 'host', Driver: 'host', Scope: 'swarm', Id: /^[a-z0-9]{25}$/ });
  t.same((await lab.get(`/networks/${host.Id}`)).body, host);
  const Ports = [{ TargetPort: 80, PublishedPort: 80, PublishMode: 'host' }];
  await create(lab, template({}, networks('host')), { EndpointSpec: { Ports } }, replicas(2));
  const { Spec, Endpoint } = (await lab.get('/services/app')).body;
  t.same([Spec.TaskTemplate.Networks, Endpoint.VirtualIPs ?? []], [[{ Target: host.Id }], []]);
  const [task] = agents[0]!.running;
  t.same(
    [task?.attachments, task?.hostPorts, task?.container?.hostConfig],
    [[], undefined, { networkMode: 'host' }],
  );
  t.match((await lab.get(`/tasks/${task?.id}`)).body.NetworksAttachments, [
    { Network: { ID: host.Id, Spec: { Name: 'host' } } },
  ]);
  t.same(await errors(lab), ['no suitable node (host-mode port already in use on 1 node)']);
});
