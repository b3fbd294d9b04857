import { test } from 'tap';
import type { Service, Task } from '../../../src/cli/common/docker-types.ts';
import { formatPorts } from '../../../src/cli/output/port-list.ts';
import { changePorts, publishedPorts, removedPorts } from '../../../src/cli/spec/publish-flags.ts';
import type { TaskState } from '../../../src/protocol/docker/docker-api.ts';
import type { PortConfig } from '../../../src/protocol/docker/service-spec.ts';
import { lines, startFakeAgent, weft } from '../fake-agent.ts';

const ID = 'svcsvcsvcsvcsvcsvcsvcsvcs';
const CREATE = ['service', 'create', '-d', '--runtime', 'process'];

test('`service create` sends resource limits, health checks, policies and placement preferences to the agent', async (t) => {
  const agent = await startFakeAgent(t, { 'POST /services/create': { ID } });
  const result = await weft(agent, [
    ...CREATE,
    ...['--limit-cpu', '0.5', '--limit-memory', '64m', '--limit-pids', '10'],
    ...['--reserve-cpu', '.25', '--reserve-memory', '1.5GiB', '--generic-resource', 'gpu=2'],
    ...['--placement-pref', 'spread=node.labels.zone', '--container-label', 'a=b'],
    ...['--placement-pref', 'spread=engine.labels.rack'],
    ...['--health-cmd', 'curl -f localhost', '--health-interval', '2s', '--health-retries', '5'],
    ...['--health-timeout', '1s', '--health-start-period', '1m', '--health-start-interval', '1s'],
    ...['--update-parallelism', '2', '--update-delay', '10s', '--update-monitor', '3s'],
    ...['--update-failure-action', 'rollback', '--update-max-failure-ratio', '0.25'],
    ...['--update-order', 'start-first', '--rollback-parallelism', '0', 'serve'],
  ]);
  t.equal(result.code, 0, result.stderr);
  t.match(agent.requests.at(-1)?.body, {
    TaskTemplate: {
      ContainerSpec: {
        Command: ['serve'],
        Labels: { a: 'b' },
        Healthcheck: {
          Test: ['CMD-SHELL', 'curl -f localhost'],
          Interval: 2e9,
          Timeout: 1e9,
          Retries: 5,
          StartPeriod: 60e9,
          StartInterval: 1e9,
        },
      },
      Placement: {
        Preferences: [
          { Spread: { SpreadDescriptor: 'node.labels.zone' } },
          { Spread: { SpreadDescriptor: 'engine.labels.rack' } },
        ],
      },
      Resources: {
        Limits: { NanoCPUs: 5e8, MemoryBytes: 64 * 2 ** 20, Pids: 10 },
        Reservations: {
          NanoCPUs: 25e7,
          MemoryBytes: 1.5 * 2 ** 30,
          GenericResources: [{ DiscreteResourceSpec: { Kind: 'gpu', Value: 2 } }],
        },
      },
    },
    UpdateConfig: {
      Parallelism: 2,
      Delay: 10e9,
      Monitor: 3e9,
      FailureAction: 'rollback',
      MaxFailureRatio: 0.25,
      Order: 'start-first',
    },
    // Unset fields get Docker's defaults, because the API reads an omitted field as 0.
    RollbackConfig: {
      Parallelism: 0,
      Delay: 0,
      Monitor: 5e9,
      FailureAction: 'pause',
      MaxFailureRatio: 0,
      Order: 'stop-first',
    },
  });
  await weft(agent, [...CREATE, '--no-healthcheck', 'serve']);
  t.match(agent.requests.at(-1)?.body, {
    TaskTemplate: { ContainerSpec: { Healthcheck: { Test: ['NONE'] } } },
  });
});

test('`service create` supports the job modes', async (t) => {
  const agent = await startFakeAgent(t, { 'POST /services/create': { ID } });
  const modeOf = async (...flags: readonly string[]) => {
    await weft(agent, [...CREATE, ...flags, 'serve']);
    return (agent.requests.at(-1)?.body as { readonly Mode?: unknown } | undefined)?.Mode;
  };
  t.same(await modeOf('--mode', 'replicated-job', '--replicas', '4', '--max-concurrent', '2'), {
    ReplicatedJob: { MaxConcurrent: 2, TotalCompletions: 4 },
  });
  t.same(await modeOf('--mode', 'replicated-job', '--replicas', '3'), {
    ReplicatedJob: { MaxConcurrent: 3, TotalCompletions: 3 },
  });
  t.same(await modeOf('--mode', 'global-job'), { GlobalJob: {} });
});

test('`service create` with invalid flags sends no request', async (t) => {
  const agent = await startFakeAgent(t, {});
  for (const [flags, message] of [
    [['--limit-cpu', '-1'], 'expected a number of processors'],
    [['--limit-memory', '12x'], 'expected an amount of memory'],
    [['--update-max-failure-ratio', '1.1'], 'expected a number from 0 to 1'],
    [['--rollback-failure-action', 'rollback'], 'expected one of pause, continue'],
    [['--update-order', 'both'], 'expected one of stop-first, start-first'],
    [['--placement-pref', 'node.labels.zone'], 'expected spread=<label>'],
    [['--generic-resource', 'gpu'], 'expected kind=n'],
    [['--max-concurrent', '2'], 'Cannot use --max-concurrent 2 with --mode replicated'],
    [['--mode', 'global-job', '--replicas', '2'], 'Cannot use --replicas 2 with --mode global-job'],
    [['--health-cmd', 'x', '--no-healthcheck'], 'Cannot use --health-… with --no-healthcheck'],
    [['--health-retries', '-1'], 'expected a whole number of at least 0'],
    [['--mount', 'source=data'], 'target is missing'],
    [['--mount', 'target=/x,size=1'], '"size=1" is not a field of a mount'],
    [['--mount', 'type=disk,target=/x'], '"disk" was given, expected one of bind, volume'],
    [['--mount', 'type=tmpfs,target=/x,volume-nocopy'], 'volume-* options are for mounts of'],
    [['--mount', '"target=/x'], 'expected every quote to be closed'],
    [['--host', 'db'], 'expected name:address'],
    [['--host', 'db:here'], 'expected'],
    [['--ulimit', 'nofile=9:1'], 'expected a soft limit that does not exceed the hard limit'],
    [['--ulimit', 'files=9'], 'expected one of core, cpu'],
    [['--sysctl', 'x'], 'expected name=value'],
    [['--log-opt', 'a=b'], 'Cannot use --log-opt alone'],
    [['--credential-spec', 'file://x'], 'this flag is for Windows containers'],
    [['--isolation', 'hyperv'], 'this flag is for Windows containers'],
    [['--memory-swappiness', '101'], 'expected a whole number from 0 to 100'],
    [['--env-file', 'gone'], 'Cannot read gone: there is no such file'],
  ] as const) {
    const result = await weft(agent, [...CREATE, ...flags, 'serve']);
    t.equal(result.code, 1, flags.join(' '));
    t.match(result.stderr, message);
  }
  t.same(agent.requests, []);
});

test('`service update` can change single fields of a policy and single items of a list', async (t) => {
  const before: Service = {
    ID,
    Version: { Index: 7 },
    Spec: {
      Name: 'web',
      TaskTemplate: {
        ContainerSpec: { Command: ['serve'], Healthcheck: { Test: ['CMD', 'x'], Retries: 2 } },
        Placement: { Preferences: [{ Spread: { SpreadDescriptor: 'node.labels.zone' } }] },
        Resources: { Limits: { NanoCPUs: 1e9, Pids: 5 } },
        RestartPolicy: { Condition: 'any', MaxAttempts: 3 },
      },
      UpdateConfig: { Parallelism: 3, Order: 'start-first' },
      EndpointSpec: {
        Mode: 'vip',
        Ports: [
          { Protocol: 'tcp', TargetPort: 80, PublishedPort: 8080, PublishMode: 'ingress' },
          { Protocol: 'udp', TargetPort: 53, PublishedPort: 53, PublishMode: 'ingress' },
        ],
      },
    },
  };
  const agent = await startFakeAgent(t, {
    'GET /services/web': before,
    [`POST /services/${ID}/update`]: {},
  });
  await weft(agent, [
    ...['service', 'update', '-d', '--limit-cpu', '2', '--health-retries', '9'],
    ...['--update-delay', '1s', '--restart-delay', '2s', '--replicas-max-per-node', '1'],
    ...['--placement-pref-rm', 'spread=node.labels.zone'],
    ...['--publish-add', '9090:80', '--publish-rm', '53', 'web'],
  ]);
  t.match(agent.requests.at(-1), {
    query: { version: '7' },
    body: {
      TaskTemplate: {
        ContainerSpec: { Healthcheck: { Test: ['CMD', 'x'], Retries: 9 } },
        Placement: { MaxReplicas: 1, Preferences: undefined },
        Resources: { Limits: { NanoCPUs: 2e9, Pids: 5 } },
        RestartPolicy: { Condition: 'any', MaxAttempts: 3, Delay: 2e9 },
      },
      UpdateConfig: { Parallelism: 3, Order: 'start-first', Delay: 1e9 },
      EndpointSpec: {
        Mode: 'vip',
        Ports: [
          { Protocol: 'tcp', TargetPort: 80, PublishedPort: 8080, PublishMode: 'ingress' },
          { Protocol: 'tcp', TargetPort: 80, PublishedPort: 9090, PublishMode: 'ingress' },
        ],
      },
    },
  });
});

test('`service update` replaces a port with the same published port, and removes ports by target port', (t) => {
  const port = (
    PublishedPort: number,
    TargetPort: number,
    Protocol: PortConfig['Protocol'] = 'tcp',
    mode: PortConfig['PublishMode'] = 'ingress',
  ): PortConfig => ({
    Protocol,
    TargetPort,
    PublishedPort,
    PublishMode: mode,
  });
  const ports = [
    port(80, 80),
    port(81, 80),
    port(53, 53),
    port(53, 53, 'udp'),
    port(9, 9, 'tcp', 'host'),
  ];
  const changed = (added: string[], removed: string[]) =>
    formatPorts(
      changePorts(ports, added.flatMap(publishedPorts), removed.map(removedPorts)),
      'ingress',
    );
  t.equal(changed([], []), '*:53->53/tcp, *:80-81->80/tcp, *:53->53/udp');
  t.equal(changed(['80:8080'], []), '*:53->53/tcp, *:80->8080/tcp, *:81->80/tcp, *:53->53/udp');
  t.equal(changed(['80'], ['80']), '*:0->80/tcp, *:53->53/tcp, *:53->53/udp');
  t.equal(changed([], ['53']), '*:80-81->80/tcp, *:53->53/udp');
  t.equal(changed([], ['53/udp', '99:80']), '*:53->53/tcp');
  t.same(
    changePorts(ports, [], [removedPorts('9')]).length,
    4,
    'a bare port also matches host mode',
  );
  t.same(
    changePorts(ports, [], [removedPorts('9/tcp')]).length,
    5,
    'a port with a protocol must match exactly',
  );
  t.equal(
    formatPorts(
      publishedPorts('21000-21299:21000-21299').concat(publishedPorts('80-82:1-3/udp')),
      'ingress',
    ),
    '*:21000-21299->21000-21299/tcp, *:80-82->1-3/udp',
  );
  t.equal(
    formatPorts([port(1, 1), port(2, 2), port(3, 1), port(5, 3)], 'ingress'),
    '*:1-2->1-2/tcp, *:3->1/tcp, *:5->3/tcp',
  );
  t.end();
});

test('boolean service flags accept =true and =false, and --env-file supplies environment variables', async (t) => {
  const agent = await startFakeAgent(t, { 'POST /services/create': { ID } });
  const create = ['service', 'create', '--detach=true', '--env-file', 'vars', '-e', 'A=3'];
  const result = await weft(
    agent,
    [...create, '--init=false', '--read-only=true', 'img', '--tty=true'],
    {
      files: { '/home/user/vars': '# no variable\n\nA=1\r\nB=a b\rHOME\nGONE\n' },
      env: { HOME: '/root' },
    },
  );
  t.equal(result.code, 0, result.stderr);
  t.match(agent.requests.at(-1)?.body, {
    TaskTemplate: {
      ContainerSpec: {
        Args: ['--tty=true'],
        Env: ['A=3', 'B=a b', 'HOME=/root'],
        Init: false,
        ReadOnly: true,
        TTY: undefined,
      },
    },
  });
  const wrong = await weft(agent, [...create, 'img'], { files: { '/home/user/vars': 'A=1\n=x' } });
  t.match(wrong.stderr, 'Cannot use line 2 of vars: expected NAME=value');
});

test('`service rollback` requests the previous spec', async (t) => {
  const agent = await startFakeAgent(t, {
    'GET /services/web': { ID, Version: { Index: 9 }, Spec: { Name: 'web' } },
    [`POST /services/${ID}/update`]: { Warnings: null },
  });
  t.match(await weft(agent, ['service', 'rollback', '-d', 'web']), { code: 0, stdout: 'web\n' });
  t.match(agent.requests.at(-1), { query: { version: '9', rollback: 'previous' } });
  const update = ['service', 'update', '--rollback', '--detach'];
  t.match(await weft(agent, [...update, 'web']), { code: 0, stdout: 'web\n' });
  t.match(agent.requests.at(-1), { query: { version: '9', rollback: 'previous' } });
  t.match(
    (await weft(agent, [...update, '--image', 'x', 'web'])).stderr,
    'Cannot use --image with',
  );
});

test('`service update` stops waiting when the update is paused', async (t) => {
  const paused: Service = {
    ID,
    Version: { Index: 9 },
    Spec: { Name: 'web', TaskTemplate: {}, Mode: { Replicated: { Replicas: 1 } } },
    UpdateStatus: { State: 'paused', Message: 'update paused due to failure of task abc' },
  };
  const agent = await startFakeAgent(t, {
    'GET /services/web': paused,
    [`GET /services/${ID}`]: paused,
    [`POST /services/${ID}/update`]: {},
    'GET /tasks': [],
  });
  t.match(await weft(agent, ['service', 'update', '--force', 'web']), {
    code: 1,
    stderr: 'Service update paused: update paused due to failure of task abc',
  });
});

test('`service update` reports that the update was rolled back', async (t) => {
  const rolledBack: Service = {
    ID,
    Version: { Index: 9 },
    Spec: { Name: 'web', TaskTemplate: {}, Mode: { Replicated: { Replicas: 0 } } },
    UpdateStatus: { State: 'rollback_completed', Message: 'rollback completed' },
  };
  const agent = await startFakeAgent(t, {
    'GET /services/web': rolledBack,
    [`GET /services/${ID}`]: rolledBack,
    [`POST /services/${ID}/update`]: {},
    'GET /tasks': [],
  });
  const result = await weft(agent, ['service', 'update', '--force', 'web']);
  t.match(result, { code: 1, stderr: 'Service was rolled back: rollback completed' });
  t.match(
    result.stdout,
    /rollback: rollback completed\noverall progress: rolling back update: 0 out of 0 tasks\n/,
  );
});

test('the CLI stops waiting for a job when the tasks of its current iteration have completed', async (t) => {
  const job: Service = {
    ID,
    Spec: { Name: 'job', TaskTemplate: {}, Mode: { ReplicatedJob: { TotalCompletions: 2 } } },
    JobStatus: { JobIteration: { Index: 5 } },
  };
  const task = (slot: number, state: TaskState, run: number): Task => ({
    ID: `task-${slot}-${run}`,
    ServiceID: ID,
    Slot: slot,
    CreatedAt: new Date(run).toISOString(),
    DesiredState: 'complete',
    JobIteration: { Index: run },
    Status: { State: state },
  });
  const polls = [
    [task(1, 'complete', 4), task(2, 'complete', 4), task(1, 'running', 5)],
    [task(1, 'complete', 5), task(2, 'running', 5)],
    [task(1, 'complete', 5), task(2, 'complete', 5)],
  ];
  const agent = await startFakeAgent(t, {
    'POST /services/create': { ID },
    [`GET /services/${ID}`]: job,
    'GET /tasks': (times: number) => polls[Math.min(times, polls.length) - 1],
  });
  const { stdout } = await weft(agent, [
    ...['service', 'create', '--mode', 'replicated-job', '--replicas', '2', 'img'],
  ]);
  t.equal(
    stdout,
    lines(
      ID,
      'overall progress: 0 out of 2 tasks',
      'overall progress: 1 out of 2 tasks',
      'overall progress: 2 out of 2 tasks',
      'verify: Service converged',
    ),
  );
});

test('`service ls` shows the number of completed tasks of a job', async (t) => {
  const agent = await startFakeAgent(t, {
    'GET /services': [
      {
        ID,
        Spec: { Name: 'job', Mode: { ReplicatedJob: { MaxConcurrent: 2, TotalCompletions: 6 } } },
        ServiceStatus: { RunningTasks: 1, DesiredTasks: 2, CompletedTasks: 3 },
      },
    ],
  });
  const { stdout } = await weft(agent, ['service', 'ls']);
  t.match(stdout, /replicated-job +1\/2 \(3\/6 completed\)/);
});

test('the CLI resolves a service’s secrets and configs by name and rejects missing names', async (t) => {
  const known = (name: string) => [{ ID: `${name}-id`, Spec: { Name: name } }];
  const agent = await startFakeAgent(t, {
    'POST /services/create': { ID },
    'GET /secrets': known('password'),
    'GET /configs': known('site'),
    'GET /services/web': {
      ID,
      Version: { Index: 3 },
      Spec: {
        TaskTemplate: {
          ContainerSpec: { Secrets: [{ SecretID: 'old-id', SecretName: 'old', File: {} }] },
        },
      },
    },
    [`POST /services/${ID}/update`]: {},
  });
  const site = 'source=site,target=/etc/site,uid=1,gid=2,mode=0400';
  await weft(agent, [...CREATE, '--secret', 'password', '--config', site, 'serve']);
  const secret = {
    SecretID: 'password-id',
    SecretName: 'password',
    File: { Name: 'password', UID: '0', GID: '0', Mode: 0o444 },
  };
  t.match(agent.requests.at(-1)?.body, {
    TaskTemplate: {
      ContainerSpec: {
        Secrets: [secret],
        Configs: [
          {
            ConfigID: 'site-id',
            ConfigName: 'site',
            File: { Name: '/etc/site', UID: '1', GID: '2', Mode: 0o400 },
          },
        ],
      },
    },
  });
  await weft(agent, [
    ...['service', 'update', '-d', '--secret-rm', 'old', '--secret-add', 'password', 'web'],
  ]);
  t.match(agent.requests.at(-1)?.body, { TaskTemplate: { ContainerSpec: { Secrets: [secret] } } });
  await weft(agent, ['service', 'update', '-d', '--secret-rm', 'old-id', 'web']);
  t.match(agent.requests.at(-1)?.body, { TaskTemplate: { ContainerSpec: { Secrets: undefined } } });
  const requestCount = agent.requests.length;
  t.match(await weft(agent, [...CREATE, '--secret', 'gone', 'serve']), {
    code: 1,
    stderr: 'secret not found: gone',
  });
  t.equal(agent.requests.length, requestCount + 1, 'only the secret was requested');
  for (const [flag, message] of [
    ['target=x', 'source is missing'],
    ['source=a,mode=9', '"9" is not a file mode: expected an octal number such as 0400'],
    ['source=a,uid=root', '"root" is not a UID or GID'],
    ['source=a,size=1', '"size=1" is not a valid field'],
  ] as const) {
    t.match((await weft(agent, [...CREATE, '--secret', flag, 'serve'])).stderr, message);
  }
});
