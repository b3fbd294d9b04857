// The expected values are the responses of Docker Engine 28.5.2 to the same requests.

import { type Test, test } from 'tap';
import { updatePolicyOf } from '../../../src/manager/objects/update-policy.ts';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { change, cluster } from '../../support/manager/manager-cluster.ts';
import { LAB_HOST, ManagerLab, serviceSpec } from '../../support/manager/manager-lab.ts';

/** Fields of a service spec, split by level. */
interface Parts {
  readonly container?: object;
  readonly task?: object;
  readonly service?: object;
}

const POLICY = { Parallelism: 0, FailureAction: 'pause', MaxFailureRatio: 0, Order: 'stop-first' };
const PRIVILEGES = { CredentialSpec: null, SELinuxContext: null, NoNewPrivileges: false };
const BIND = { Type: 'bind', Source: '/tmp' };

const CASES: Readonly<Record<string, readonly [sent: Parts, returned: Parts]>> = {
  'no optional field': [{}, {}],
  'zero values': [
    {
      container: {
        ...{ Labels: {}, Args: [], Hostname: '', TTY: false, Mounts: [], Secrets: [] },
        ...{ Isolation: '', Sysctls: {}, OomScoreAdj: 0, Init: false, StopGracePeriod: 0 },
      },
      task: { Networks: [], Runtime: '' },
      service: { Networks: [] },
    },
    { container: { Init: false, StopGracePeriod: 0 } },
  ],
  'empty objects': [
    {
      container: { Privileges: {}, Healthcheck: {}, DNSConfig: {} },
      task: { Resources: {}, RestartPolicy: {}, Placement: {}, LogDriver: {} },
      service: { UpdateConfig: {}, RollbackConfig: {}, EndpointSpec: {} },
    },
    {
      container: { Privileges: PRIVILEGES, Healthcheck: {}, DNSConfig: {} },
      task: {
        ...{ Resources: {}, Placement: {}, LogDriver: {} },
        RestartPolicy: { Condition: 'any', MaxAttempts: 0 },
      },
      service: { UpdateConfig: POLICY, RollbackConfig: POLICY, EndpointSpec: { Mode: 'vip' } },
    },
  ],
  'nested zero values': [
    {
      container: {
        Labels: { a: '' },
        Privileges: { SELinuxContext: { User: 'u' }, Seccomp: {}, AppArmor: {} },
        HealthCheck: { Test: ['NONE'], Interval: 0, Retries: 0 },
        Ulimits: [{ Name: 'core' }],
      },
      task: {
        Resources: { Limits: { NanoCPUs: 0, Pids: -1 } },
        RestartPolicy: { Condition: '', Delay: 0, Window: 0 },
      },
      service: { UpdateConfig: { Delay: 0, Monitor: 0, FailureAction: '', Order: '' } },
    },
    {
      container: {
        Labels: { a: '' },
        Privileges: {
          ...PRIVILEGES,
          SELinuxContext: { Disable: false, User: 'u', Role: '', Type: '', Level: '' },
          Seccomp: { Mode: 'default' },
          AppArmor: { Mode: 'default' },
        },
        Healthcheck: { Test: ['NONE'] },
        Ulimits: [{ Name: 'core', Hard: 0, Soft: 0 }],
      },
      task: {
        Resources: { Limits: { Pids: -1 } },
        RestartPolicy: { Condition: 'any', Delay: 0, MaxAttempts: 0, Window: 0 },
      },
      service: { UpdateConfig: POLICY },
    },
  ],
  mounts: [
    {
      container: {
        Mounts: [
          { Source: '/tmp', Target: '/a', ReadOnly: false, Consistency: 'cached', BindOptions: {} },
          { ...BIND, Target: '/b', BindOptions: { NonRecursive: true } },
          { ...BIND, Type: 'BIND', Target: '/c', BindOptions: { Propagation: 'RSHARED' } },
          { Type: 'volume', Source: '', Target: '/d', VolumeOptions: { NoCopy: false } },
        ],
      },
    },
    {
      container: {
        Mounts: [
          { ...BIND, Target: '/a' },
          { ...BIND, Target: '/b', BindOptions: { Propagation: 'rprivate', NonRecursive: true } },
          { ...BIND, Target: '/c', BindOptions: { Propagation: 'rshared' } },
          { Type: 'volume', Target: '/d', VolumeOptions: {} },
        ],
      },
    },
  ],
  ports: [
    {
      service: {
        EndpointSpec: {
          Ports: [
            { Name: '', Protocol: '', TargetPort: 1, PublishMode: '' },
            { Protocol: 'UDP', TargetPort: 2, PublishedPort: 0, PublishMode: 'HOST' },
          ],
        },
      },
    },
    {
      service: {
        EndpointSpec: {
          Mode: 'vip',
          Ports: [
            { Protocol: 'tcp', TargetPort: 1, PublishMode: 'ingress' },
            { Protocol: 'udp', TargetPort: 2, PublishMode: 'host' },
          ],
        },
      },
    },
  ],
  'empty placement preferences': [
    { task: { Placement: { Preferences: [{}, { Spread: {} }], MaxReplicas: 0 } } },
    { task: { Placement: { Preferences: [{ Spread: { SpreadDescriptor: '' } }] } } },
  ],
};

function specOf({ container, task, service }: Parts): object {
  const TaskTemplate = { ContainerSpec: { Image: 'nginx', ...container }, ...task };
  return { Name: 'web', TaskTemplate, ...service };
}

function returnedSpecOf({ container, task, service }: Parts): object {
  return specOf({
    container: { Isolation: 'default', ...container },
    task: { ForceUpdate: 0, Runtime: 'container', ...task },
    service: { Labels: {}, Mode: { Replicated: { Replicas: 1 } }, ...service },
  });
}

async function labWithEngine(t: Test): Promise<ManagerLab> {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  const { hostname, platform, resources } = LAB_HOST;
  const description = {
    hostname,
    platform,
    resources,
    agentVersion: '0.1.0',
    runtimes: ['docker'],
  };
  await FakeAgent.join(lab, hostname, 'worker', { description });
  return lab;
}

async function taskIds(lab: ManagerLab): Promise<string[]> {
  await lab.time.advance(15_000);
  return (await lab.liveTasks()).map((task) => task.ID);
}

for (const [name, [sent, returned]] of Object.entries(CASES)) {
  test(`a spec with ${name} returns as from the engine, and sending it back replaces no task`, async (t) => {
    const lab = await labWithEngine(t);
    t.equal((await lab.post('/services/create', specOf(sent))).status, 201);
    const before = await taskIds(lab);
    t.equal(before.length, 1);
    t.strictSame((await lab.get('/services/web')).body.Spec, returnedSpecOf(returned));
    t.equal((await change(lab, 'web', {})).status, 200);
    const [{ Spec, PreviousSpec }] = (await lab.get('/services')).body;
    t.strictSame([Spec, PreviousSpec], [returnedSpecOf(returned), returnedSpecOf(returned)]);
    t.same(await taskIds(lab), before);
  });
}

test("a service's endpoint omits what is empty", async (t) => {
  const { lab } = await cluster(t, 0);
  const { Id } = (await lab.post('/networks/create', { Name: 'n', Driver: 'overlay' })).body;
  const port = { Protocol: 'tcp', TargetPort: 80, PublishMode: 'host' };
  await lab.post('/services/create', serviceSpec('a', 0, { networks: ['n'] }));
  await lab.post('/services/create', serviceSpec('b', 0, { ports: [port] }));
  t.strictSame((await lab.get('/services/a')).body.Endpoint, {
    Spec: {},
    VirtualIPs: [{ NetworkID: Id, Addr: '10.0.1.2/24' }],
  });
  t.strictSame((await lab.get('/services/b')).body.Endpoint, {
    Spec: { Mode: 'vip', Ports: [port] },
    Ports: [port],
  });
});

test('a pending task has no container status, no attachments and no runtime', async (t) => {
  const { lab } = await cluster(t, 0);
  await lab.post('/services/create', specOf({}));
  await lab.time.advance(1_000);
  const [task] = (await lab.get('/tasks')).body;
  t.strictSame(task.Spec, {
    ContainerSpec: { Image: 'nginx', Isolation: 'default' },
    ForceUpdate: 0,
  });
  t.same(Object.keys(task.Status), ['Timestamp', 'State', 'Message', 'Err', 'PortStatus']);
  t.notOk('NetworksAttachments' in task);
});

test('a secret file without a mode shows the mode that it gets, and keeps its tasks', async (t) => {
  const lab = await labWithEngine(t);
  const { ID } = (await lab.post('/secrets/create', { Name: 's', Data: 'eA==' })).body;
  const Secrets = [{ SecretID: ID, SecretName: 's', File: { Name: 'a' } }];
  await lab.post('/services/create', specOf({ container: { Secrets } }));
  const before = await taskIds(lab);
  const [{ File }] = (await lab.get('/services/web')).body.Spec.TaskTemplate.ContainerSpec.Secrets;
  t.strictSame(File, { Name: 'a', UID: '', GID: '', Mode: 0o444 });
  await change(lab, 'web', {});
  t.same(await taskIds(lab), before);
});

test('an update config without Parallelism means all tasks at once, but one task in a stored spec', async (t) => {
  const { lab } = await cluster(t, 1);
  const parallelism = () => updatePolicyOf([...lab.manager.state.all('services')][0]!).parallelism;
  await lab.post('/services/create', serviceSpec('web', 1));
  t.equal(parallelism(), 1, 'without an update config');
  await change(lab, 'web', { UpdateConfig: { Delay: 1 } });
  t.equal(parallelism(), Number.POSITIVE_INFINITY);

  const { key, value } = (await lab.store.list('services/')).entries[0]!;
  const stored = JSON.parse(JSON.stringify(value).replace('"Parallelism":0,', ''));
  await lab.store.transact([], [{ kind: 'put', key, value: stored }]);
  await lab.restartManager();
  t.equal(parallelism(), 1, 'stored without the field');
  await change(lab, 'web', {});
  t.equal(parallelism(), 1, 'after a client sends the spec back');
});
