import { type Test, test } from 'tap';
import type { FakeAgent } from '../../support/manager/manager-agent.ts';
import { change, cluster } from '../../support/manager/manager-cluster.ts';
import { type Answer, type ManagerLab, serviceSpec } from '../../support/manager/manager-lab.ts';

type Body = Answer['body'];

const process = (container: object, task: object = {}): object => ({
  TaskTemplate: { ContainerSpec: { Command: ['/bin/x'], ...container }, ...task },
});
const docker = (container: object, task: object = {}): object => ({
  Labels: {},
  TaskTemplate: { ContainerSpec: { Image: 'nginx', ...container }, ...task },
});
const key = (File?: object): object => ({ SecretID: 'x', SecretName: 'key', File });

for (const [fields, message] of [
  [process({ ReadOnly: true }), 'ContainerSpec.ReadOnly: a process sees the file system'],
  [process({ CapabilityAdd: ['NET_ADMIN'] }), 'ContainerSpec.CapabilityAdd: a process has the cap'],
  [process({ CapabilityDrop: ['ALL'] }), 'ContainerSpec.CapabilityDrop: a process has the cap'],
  [process({ Privileges: { NoNewPrivileges: true } }), 'ContainerSpec.Privileges: a process runs'],
  [process({ Groups: ['wheel'] }), 'ContainerSpec.Groups: a process is in the groups of its user'],
  [process({ Sysctls: { 'net.core.somaxconn': '1' } }), 'ContainerSpec.Sysctls: a process has'],
  [process({ TTY: true }), 'ContainerSpec.TTY: a process has no terminal'],
  [process({ OpenStdin: true }), 'ContainerSpec.OpenStdin: a process reads nothing'],
  [process({ Init: true }), 'ContainerSpec.Init: a process needs no init'],
  [process({ Hosts: ['192.0.2.1 db'] }), 'ContainerSpec.Hosts: a process has the /etc/hosts'],
  [
    process({ DNSConfig: { Nameservers: ['192.0.2.53', 'ns.example'] } }),
    'ContainerSpec.DNSConfig.Nameservers[1]: expected an IP address such as 192.0.2.53, "ns.example"',
  ],
  [
    process({ DNSConfig: { Nameservers: ['::1', '::2', '::3', '::4'] } }),
    'ContainerSpec.DNSConfig.Nameservers: resolvers query 3 servers at most, 4 were given',
  ],
  [
    process({ DNSConfig: { Search: ['a.example', 'b c'] } }),
    'ContainerSpec.DNSConfig.Search[1]: expected a domain such as example.com, "b c" was given',
  ],
  [
    process({ DNSConfig: { Search: ['x'.repeat(257)] } }),
    'ContainerSpec.DNSConfig.Search: resolvers read only 256 characters',
  ],
  [
    process({ DNSConfig: { Options: ['ndots:2\nnameserver 192.0.2.1'] } }),
    'ContainerSpec.DNSConfig.Options[0]: expected a word such as ndots:2',
  ],
  [
    process({ Hostname: 'a-{{ upper "a" }}' }),
    'expanding hostname failed: template: expansion:1: function "upper" not defined',
  ],
  [
    process({ Env: ['A={{.Task.Slot}', 'B={{'] }),
    'expanding env failed: expanding env "A={{.Task.Slot}": template: expansion:1: unexpected "}"',
  ],
  [process({ OomScoreAdj: 5 }), 'ContainerSpec.OomScoreAdj: a process has the default OOM'],
  [
    process({ Isolation: 'hyperv' }),
    'ContainerSpec.Isolation: a Linux process has no isolation mode',
  ],
  [process({}, { LogDriver: { Name: 'syslog' } }), 'LogDriver.Name: the agent keeps the log'],
  [process({}, { LogDriver: { Options: { tag: 'x' } } }), 'LogDriver.Options: the agent keeps'],
  [
    process({}, { Resources: { SwapBytes: 5 } }),
    'Resources.SwapBytes: a process has no swap limit',
  ],
  [
    process({}, { Resources: { MemorySwappiness: 5 } }),
    'Resources.MemorySwappiness: a process has',
  ],
  [docker({ Image: '' }), 'desc = ContainerSpec: image reference must be provided'],
  [docker({ Image: 'a:b:c' }), 'desc = ContainerSpec: "a:b:c" is not a valid repository/tag'],
  [docker({ Image: 'Nginx' }), 'desc = ContainerSpec: "Nginx" is not a valid repository/tag'],
  [
    docker({ Isolation: 'hyperv' }),
    'desc = Invalid TaskTemplate.ContainerSpec.Isolation: only Windows containers support it',
  ],
  [
    docker({ Privileges: { CredentialSpec: { File: 'x' } } }),
    'ContainerSpec.Privileges.CredentialSpec: only Windows containers support it',
  ],
  [
    docker({ Mounts: [{ Type: 'npipe', Source: 'a', Target: '/a' }] }),
    'ContainerSpec.Mounts: npipe mounts are not supported',
  ],
  [
    docker({ Mounts: [{ Type: 'cluster', Source: 'a', Target: '/a', ClusterOptions: {} }] }),
    'ContainerSpec.Mounts: cluster volumes are not supported, expected the type volume',
  ],
  [
    docker({ Hostname: '{{ secret "a" }}' }),
    'expanding hostname failed: template: expansion:1: function "secret" not defined',
  ],
  [docker({ Env: ['A={{.Nothing}}'] }), 'expanding env failed: expanding env "A={{.Nothing}}"'],
  [
    docker({ Mounts: [{ Type: 'volume', Source: '{{.Tasks}}', Target: '/a' }] }),
    'expanding mounts failed: expanding mount source "{{.Tasks}}"',
  ],
  [
    docker({ Mounts: [{ Target: '/x' }, { Target: '/x' }] }),
    'desc = ContainerSpec: duplicate mount point: /x',
  ],
  [
    docker({}, { Resources: { Reservations: { NanoCPUs: 999_999 } } }),
    'desc = invalid cpu value 0.000999999: Must be at least 0.001',
  ],
  [
    docker({}, { Resources: { Limits: { MemoryBytes: 4 * 2 ** 20 - 1 } } }),
    'desc = invalid memory value 4194303: Must be at least 4MiB',
  ],
  [docker({ Secrets: [key()] }), 'desc = malformed secret reference, no target provided'],
  [
    docker({ Secrets: [key({ Name: '' })] }),
    'desc = malformed file secret reference, invalid target',
  ],
  [docker({ Secrets: [key({ Name: 'a' })] }), 'desc = secret not found: key'],
  [
    docker({ Secrets: [key({ Name: 'a' }), key({ Name: '/run/secrets/a' })] }),
    "desc = secret references 'key' and 'key' have a conflicting target: '/run/secrets/a'",
  ],
  [
    docker({
      Configs: [
        { ConfigID: 'x', ConfigName: 'one', File: { Name: '/a' } },
        { ConfigID: 'x', ConfigName: 'two', File: { Name: '/b' } },
      ],
    }),
    'desc = configs not found: one, two',
  ],
  [
    docker({ Privileges: { CredentialSpec: { Config: 'x' } } }),
    "desc = CredentialSpec references config 'x', but that config isn't in config references",
  ],
  [
    docker({}, { Placement: { Constraints: ['node.rank==1'] } }),
    "desc = key 'node.rank' is invalid: expected node.id, node.hostname, node.ip,",
  ],
  [docker({}, { Placement: { Constraints: ['node.id==~'] } }), "value '~' is invalid"],
  [
    docker({}, { Placement: { Constraints: ['node.ip==10.0.0.0/33'] } }),
    "value '10.0.0.0/33' is invalid: expected an address",
  ],
  [{ Networks: [{ Target: 'ingress' }] }, 'attached to the ingress network "ingress"'],
] as const) {
  test(`an invalid service spec is refused: ${message}`, async (t) => {
    const { lab } = await cluster(t, 1);
    const answer = await lab.post('/services/create', { ...serviceSpec('web', 1), ...fields });
    t.equal(answer.status, 400);
    t.ok(answer.body.message.includes(message), answer.body.message);
    t.same((await lab.get('/services')).body, [], 'nothing is half-created');
  });
}

test('the docker runtime accepts settings that only containers support', async (t) => {
  const { lab } = await cluster(t, 1);
  const ContainerSpec = {
    Image: `registry.example:5000/team/app:1.2@sha256:${'a'.repeat(64)}`,
    Env: ['A=1', 'B'],
    Mounts: [{ Type: 'volume', Source: 'data', Target: '/data' }],
    CapabilityAdd: ['NET_ADMIN'],
    Sysctls: { 'net.core.somaxconn': '1' },
    TTY: true,
    Init: true,
    Hosts: ['192.0.2.1 db'],
  };
  const TaskTemplate = { ContainerSpec, LogDriver: { Name: 'syslog', Options: { tag: 'x' } } };
  t.equal((await lab.post('/services/create', { Name: 'web', TaskTemplate })).status, 201);
  const { body } = await lab.get('/services/web');
  t.same(body.Spec.TaskTemplate, {
    ...TaskTemplate,
    ContainerSpec: { ...ContainerSpec, Isolation: 'default' },
    ForceUpdate: 0,
    Runtime: 'container',
  });
});

test('a container attaches to the ingress network only if it publishes a port and has no other network', async (t) => {
  const { lab } = await cluster(t, 1);
  const networksOf = async (): Promise<string[]> => {
    await lab.time.advance(60_000);
    const tasks = await lab.liveTasks('web');
    const names = tasks.flatMap((task) =>
      (task.NetworksAttachments ?? []).map((one: Body) => one.Network.Spec.Name),
    );
    return names.toSorted();
  };
  const TaskTemplate = { ContainerSpec: { Image: 'nginx' } };
  const first = { Name: 'web', TaskTemplate, UpdateConfig: { Parallelism: 0 } };
  t.equal((await lab.post('/services/create', first)).status, 201);
  t.same(await networksOf(), []);
  for (const PublishMode of ['ingress', 'host']) {
    const Ports = [{ TargetPort: 80, PublishedPort: 8080, PublishMode }];
    t.equal((await change(lab, 'web', { EndpointSpec: { Ports } })).status, 200);
    t.same(await networksOf(), ['ingress'], PublishMode);
  }
  await change(lab, 'web', { EndpointSpec: {} });
  t.same(await networksOf(), []);
  await lab.post('/networks/create', { Name: 'app' });
  const Networks = [{ Target: 'app' }];
  const Ports = [{ TargetPort: 80, PublishedPort: 8080 }];
  await change(lab, 'web', {
    TaskTemplate: { ...TaskTemplate, Networks },
    EndpointSpec: { Ports },
  });
  t.same(
    await networksOf(),
    ['app', 'ingress'],
    'as in Docker, the task lists the ingress network',
  );
  const [task] = await lab.liveTasks('web');
  t.same(task.NetworksAttachments[1].Addresses, [], 'but the task has no address there');
});

test('the API moves the deprecated Networks field into TaskTemplate', async (t) => {
  const { lab } = await cluster(t, 1);
  const app = (await lab.post('/networks/create', { Name: 'app' })).body.Id;
  await lab.post('/services/create', { ...serviceSpec('web', 1), Networks: [{ Target: 'app' }] });
  const { body } = await lab.get('/services/web');
  t.same(body.Spec.TaskTemplate.Networks, [{ Target: app }]);
  t.equal(body.Spec.Networks, undefined);
  t.equal(body.Endpoint.VirtualIPs.length, 1);
});

test('inspecting a service with the insertDefaults parameter fills absent spec fields with their defaults', async (t) => {
  const { lab } = await cluster(t, 1);
  await lab.post('/services/create', { ...serviceSpec('web', 2), UpdateConfig: { Delay: 1 } });
  const spec = async (query: string): Promise<Body> =>
    (await lab.get(`/services/web${query}`)).body.Spec;
  t.notOk('Monitor' in (await spec('')).UpdateConfig);
  const update = {
    Parallelism: 1,
    FailureAction: 'pause',
    Monitor: 5e9,
    MaxFailureRatio: 0,
    Order: 'stop-first',
  };
  const full = await spec('?insertDefaults=true');
  t.same(full, {
    Name: 'web',
    Labels: { 'weft.runtime': 'process' },
    TaskTemplate: {
      ContainerSpec: {
        Command: ['/bin/server'],
        Args: ['--verbose'],
        StopGracePeriod: 10e9,
        DNSConfig: {},
        Isolation: 'default',
      },
      Resources: {},
      RestartPolicy: { Condition: 'any', Delay: 5e9, MaxAttempts: 0 },
      Placement: {},
      ForceUpdate: 0,
      Runtime: 'container',
    },
    Mode: { Replicated: { Replicas: 2 } },
    UpdateConfig: { ...update, Parallelism: 0, Delay: 1 },
    RollbackConfig: update,
  });
  const before = (await lab.liveTasks('web')).map((task) => task.ID);
  t.equal((await change(lab, 'web', full)).status, 200, 'an update accepts the filled spec');
  await lab.time.advance(1_000);
  const after = (await lab.liveTasks('web')).map((task) => task.ID);
  t.same(after.length, 2);
  t.ok(before.every((id) => after.includes(id)));
});

test('the API validates the registryAuthFrom parameter of a service update', async (t) => {
  const { lab } = await cluster(t, 1);
  await lab.post('/services/create', serviceSpec('web', 1));
  t.match(await change(lab, 'web', {}, '&registryAuthFrom=previous-spec'), {
    status: 400,
    body: { message: /service does not have a previous spec$/ },
  });
  t.equal((await change(lab, 'web', {}, '&registryAuthFrom=spec&rollback=none')).status, 200);
  t.equal((await change(lab, 'web', {}, '&registryAuthFrom=previous-spec')).status, 200);
  t.match(await change(lab, 'web', {}, '&registryAuthFrom=x'), {
    status: 400,
    body: { message: /unsupported registryAuthFrom value x/ },
  });
});

async function filtered(lab: ManagerLab, path: string, filters: object): Promise<string[]> {
  const query = encodeURIComponent(JSON.stringify(filters));
  const answer = await lab.get(`${path}?filters=${query}`);
  if (answer.status !== 200) return [`${answer.status} ${answer.body.message}`];
  const names = answer.body.map((item: Body) => item.Name ?? item.Spec.Name);
  return names.map((name: string) => name.split('.').slice(0, 2).join('.')).sort();
}

async function twoServices(t: Test): Promise<{ lab: ManagerLab; agent: FakeAgent }> {
  const { lab, agents } = await cluster(t, 1);
  await lab.post('/services/create', serviceSpec('web', 2));
  await lab.post('/services/create', {
    ...serviceSpec('probe', 1),
    Labels: { 'weft.runtime': 'process', tier: 'ops' },
    Mode: { Global: {} },
  });
  await lab.time.advance(1_000);
  return { lab, agent: agents[0] as FakeAgent };
}

test('services and tasks are filtered as in Docker', async (t) => {
  const { lab, agent } = await twoServices(t);
  const { ID } = (await lab.get('/services/web')).body;
  const node = agent.id;
  for (const [path, filters, expected] of [
    ['/services', { name: ['w'] }, ['web']],
    ['/services', { id: [ID.slice(0, 9)] }, ['web']],
    ['/services', { mode: ['global'] }, ['probe']],
    ['/services', { label: { 'tier=ops': true } }, ['probe']],
    ['/services', { runtime: ['container'] }, ['probe', 'web']],
    ['/services', { runtime: ['plugin'] }, []],
    ['/tasks', { service: ['web'] }, ['web.1', 'web.2']],
    ['/tasks', { service: [ID, 'probe'] }, [`probe.${node}`, 'web.1', 'web.2']],
    ['/tasks', { service: ['nothing'] }, ['404 service nothing not found']],
    ['/tasks', { node: ['host-1'], name: ['web.2'] }, ['web.2']],
    ['/tasks', { node: ['nowhere'] }, ['404 node nowhere not found']],
    ['/tasks', { 'desired-state': ['running'], label: ['tier'] }, [`probe.${node}`]],
    ['/tasks', { 'desired-state': ['shutdown'] }, []],
    ['/tasks', { runtime: ['plugin'] }, []],
    ['/tasks', { service: ['web'], '_up-to-date': { true: true } }, ['web.1', 'web.2']],
  ] as const) {
    t.same(await filtered(lab, path, filters), expected, JSON.stringify(filters));
  }
  agent.behaviour = () => ['starting'];
  await change(lab, 'web', process({ Env: ['A=1'] }));
  await lab.time.advance(1_000);
  t.same(await filtered(lab, '/tasks', { service: ['web'], '_up-to-date': ['true'] }), ['web.1']);
});

test('the assignments sent to a node include the health check, limits and ulimits of a task', async (t) => {
  const { lab, agents } = await cluster(t, 1);
  const settings = async (container: object, task: object = {}): Promise<Body> => {
    await change(lab, 'web', process(container, task));
    await lab.time.advance(10_000);
    const { healthCheck, limits, ulimits } = agents[0]!.running[0]!;
    return { healthCheck, limits, ulimits };
  };
  await lab.post('/services/create', serviceSpec('web', 1));
  const nothing = { healthCheck: undefined, limits: undefined, ulimits: undefined };
  t.same(await settings({ Healthcheck: { Test: ['NONE'] } }), nothing);
  t.same(await settings({ Healthcheck: { Interval: 1e9 } }), nothing, 'a process has no image');
  t.same(
    await settings(
      {
        Healthcheck: { Test: ['CMD-SHELL', 'curl localhost'] },
        Ulimits: [{ Name: 'nofile', Soft: 5, Hard: -1 }],
      },
      { Resources: { Limits: { NanoCPUs: 5e8, MemoryBytes: 0, Pids: 7 } } },
    ),
    {
      healthCheck: {
        argv: ['/bin/sh', '-c', 'curl localhost'],
        intervalMs: 30_000,
        timeoutMs: 30_000,
        startIntervalMs: 5_000,
        startPeriodMs: 0,
        retries: 3,
      },
      limits: { nanoCpus: 5e8, pids: 7 },
      ulimits: [{ name: 'nofile', soft: 5, hard: -1 }],
    },
  );
  const Healthcheck = {
    Test: ['CMD', '/bin/check', 'x'],
    Interval: 1e9,
    Timeout: 2e9,
    StartInterval: 3e9,
    StartPeriod: 4e9,
    Retries: 5,
  };
  t.match(await settings({ Healthcheck }), {
    healthCheck: {
      argv: ['/bin/check', 'x'],
      intervalMs: 1_000,
      timeoutMs: 2_000,
      startIntervalMs: 3_000,
      startPeriodMs: 4_000,
      retries: 5,
    },
  });
});

test('the assignments sent to a node include the DNS settings of a service', async (t) => {
  const { lab, agents } = await cluster(t, 1);
  await lab.post('/services/create', serviceSpec('web', 1));
  await lab.time.advance(1_000);
  t.equal(agents[0]!.running[0]!.dns, undefined);
  const DNSConfig = { Nameservers: ['192.0.2.53'], Search: ['.'], Options: ['ndots:2'] };
  await change(lab, 'web', process({ DNSConfig }));
  await lab.time.advance(10_000);
  const expected = { nameservers: ['192.0.2.53'], search: ['.'], options: ['ndots:2'] };
  t.same(agents[0]!.running[0]!.dns, expected);
});
