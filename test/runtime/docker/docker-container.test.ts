import { test } from 'tap';
import { imageName, isFixedImage } from '../../../src/protocol/docker/image-names.ts';
import {
  type ContainerPlace,
  containerRequest,
  taskEndpoints,
} from '../../../src/runtime/docker/docker-container.ts';
import { qualifiedImage } from '../../../src/runtime/docker/docker-images.ts';
import { dockerTask, OWNER } from './docker-fixtures.ts';

const PLACE: ContainerPlace = {
  ...OWNER,
  networks: [],
  files: [],
  takesAllNetworks: false,
};
const NETWORKS = [
  { name: 'backend', nameservers: ['10.0.1.1', 'fd00::1'] },
  { name: 'store', nameservers: ['10.0.2.1'] },
];
const ATTACHMENTS = [
  { networkId: 'n1', address: '10.0.1.7', address6: 'fd00::7' },
  { networkId: 'n2', address: '10.0.2.9' },
];

/** Builds the container create request for a test task. */
function requestFor(
  container: Parameters<typeof dockerTask>[0],
  overrides: Parameters<typeof dockerTask>[1] = {},
  place: Partial<ContainerPlace> = {},
) {
  const task = dockerTask(container, { id: 't1', name: 'web.1.t1', ...overrides });
  if (task.container === undefined) throw new Error('expected a container task');
  return containerRequest(task, task.container, { ...PLACE, ...place });
}

test("the container for a task with a minimal spec uses the image's defaults and Docker's default bridge", (t) => {
  t.same(requestFor({}), {
    Image: 'busybox:latest',
    Env: [
      'WEFT_TASK_ID=t1',
      'WEFT_TASK_NAME=web.1.t1',
      'WEFT_TASK_SLOT=1',
      'WEFT_SERVICE_NAME=web',
    ],
    Labels: {
      'com.docker.swarm.task': '',
      'com.docker.swarm.task.id': 't1',
      'com.docker.swarm.task.name': 'web.1.t1',
      'com.docker.swarm.service.id': 'service1',
      'com.docker.swarm.service.name': 'web',
      'com.docker.swarm.node.id': 'node1',
      'weft.cluster': 'cluster1',
      'weft.task': 't1',
    },
    Tty: false,
    OpenStdin: false,
    StopTimeout: 10,
    HostConfig: {
      NetworkMode: 'default',
      RestartPolicy: { Name: 'no' },
      ReadonlyRootfs: false,
      Mounts: [],
    },
    NetworkingConfig: { EndpointsConfig: {} },
  });
  t.end();
});

test('the container create request carries every field of a task', (t) => {
  const healthCheck = { Test: ['CMD', 'true'], Interval: 1e9, Retries: 2 };
  const mounts = [
    { Type: 'bind', Source: '/srv', Target: '/srv', BindOptions: { Propagation: 'rslave' } },
    { Type: 'volume', Source: 'data', Target: '/data', VolumeOptions: { NoCopy: true } },
    { Type: 'tmpfs', Target: '/tmp', TmpfsOptions: { SizeBytes: 4_096, Mode: 0o1777 } },
  ] as const;
  const request = requestFor(
    {
      image: 'registry:5000/team/app:2',
      command: ['/entry'],
      args: ['a', 'b'],
      stopSignal: 'SIGQUIT',
      labels: { mine: '1', 'weft.task': 'not this', 'com.docker.swarm.task.id': 'nor this' },
      healthCheck,
      groups: ['audio', '1000'],
      tty: true,
      openStdin: true,
      readOnly: true,
      mounts,
      hosts: ['192.0.2.1 one two', '2001:db8::1\tsix'],
      init: true,
      isolation: 'default',
      oomScoreAdj: 100,
      sysctls: { 'net.core.somaxconn': '10' },
      capabilityAdd: ['CAP_NET_ADMIN'],
      capabilityDrop: ['CAP_CHOWN'],
      privileges: {
        NoNewPrivileges: true,
        Seccomp: { Mode: 'custom', Profile: Buffer.from('{"defaultAction":1}').toString('base64') },
        AppArmor: { Mode: 'disabled' },
        SELinuxContext: { User: 'u', Role: 'r', Type: 't', Level: 's0' },
      },
      logDriver: { name: 'json-file', options: { 'max-size': '1m' } },
      reservedMemoryBytes: 1_000,
      swapBytes: 500,
      memorySwappiness: 0,
    },
    {
      env: ['NAME=value', 'GONE'],
      user: 'nobody:nogroup',
      directory: '/work',
      hostname: 'web-1',
      stopGraceMs: 1_500,
      limits: { nanoCpus: 5e8, memoryBytes: 2_000, pids: 7 },
      ulimits: [{ name: 'nofile', soft: 10, hard: 20 }],
      attachments: ATTACHMENTS,
    },
    {
      networks: NETWORKS,
      files: [{ source: '/run/weft/task-files/t1/0', target: '/run/secrets/s', needsLabel: false }],
    },
  );
  const { Labels, Env, HostConfig, ...rest } = request;
  t.match(Labels, { mine: '1', 'weft.task': 't1', 'com.docker.swarm.task.id': 't1' });
  t.same(Env.slice(0, 2), ['NAME=value', 'GONE']);
  const first = {
    IPAMConfig: { IPv4Address: '10.0.1.7', IPv6Address: 'fd00::7' },
    MacAddress: '02:42:0a:00:01:07',
  };
  t.same(rest, {
    Image: 'registry:5000/team/app:2',
    Entrypoint: ['/entry'],
    Cmd: ['a', 'b'],
    Hostname: 'web-1',
    User: 'nobody:nogroup',
    WorkingDir: '/work',
    Tty: true,
    OpenStdin: true,
    StopSignal: 'SIGQUIT',
    StopTimeout: 2,
    Healthcheck: healthCheck,
    MacAddress: '02:42:0a:00:01:07',
    NetworkingConfig: { EndpointsConfig: { backend: first } },
  });
  t.same(HostConfig, {
    NetworkMode: 'backend',
    RestartPolicy: { Name: 'no' },
    ReadonlyRootfs: true,
    Mounts: [
      ...mounts,
      {
        Type: 'bind',
        Source: '/run/weft/task-files/t1/0',
        Target: '/run/secrets/s',
        ReadOnly: true,
      },
    ],
    GroupAdd: ['audio', '1000'],
    Init: true,
    Isolation: 'default',
    OomScoreAdj: 100,
    Sysctls: { 'net.core.somaxconn': '10' },
    CapAdd: ['CAP_NET_ADMIN'],
    CapDrop: ['CAP_CHOWN'],
    SecurityOpt: [
      'label=user:u',
      'label=role:r',
      'label=type:t',
      'label=level:s0',
      'seccomp={"defaultAction":1}',
      'apparmor=unconfined',
      'no-new-privileges=true',
    ],
    Ulimits: [{ Name: 'nofile', Soft: 10, Hard: 20 }],
    ExtraHosts: ['one:192.0.2.1', 'two:192.0.2.1', 'six:2001:db8::1'],
    Dns: ['10.0.1.1', 'fd00::1', '10.0.2.1'],
    LogConfig: { Type: 'json-file', Config: { 'max-size': '1m' } },
    NanoCpus: 5e8,
    Memory: 2_000,
    MemorySwap: 2_500,
    MemoryReservation: 1_000,
    MemorySwappiness: 0,
    PidsLimit: 7,
  });
  t.end();
});

test("a task's container gets a separate IP and MAC address on each additional network", (t) => {
  const task = dockerTask({}, { attachments: ATTACHMENTS });
  t.same(taskEndpoints(task, { networks: NETWORKS }).slice(1), [
    {
      network: 'store',
      request: { IPAMConfig: { IPv4Address: '10.0.2.9' }, MacAddress: '02:42:0a:00:02:09' },
    },
  ]);
  t.end();
});

test('the container create request omits defaults and adjusts values that the engine would refuse', (t) => {
  const { HostConfig } = requestFor({ privileges: {}, hosts: [], dns: undefined } as object);
  t.same(HostConfig.SecurityOpt, undefined);
  const plain = { Seccomp: { Mode: 'default' }, AppArmor: { Mode: 'default' } } as const;
  t.same(requestFor({ privileges: plain }).HostConfig.SecurityOpt, undefined);
  const open = { Seccomp: { Mode: 'unconfined' }, SELinuxContext: { Disable: true } } as const;
  t.same(requestFor({ privileges: open }).HostConfig.SecurityOpt, [
    'label=disable',
    'seccomp=unconfined',
  ]);
  const limits = { memoryBytes: 100 };
  t.equal(requestFor({ reservedMemoryBytes: 200 }, { limits }).HostConfig.MemoryReservation, 100);
  t.equal(requestFor({ swapBytes: -1 }, { limits }).HostConfig.MemorySwap, -1, 'no limit');
  t.equal(
    requestFor({ swapBytes: 5 }).HostConfig.MemorySwap,
    undefined,
    'swap needs a memory limit',
  );
  t.same(requestFor({ args: ['x'] }).Cmd, ['x']);
  t.equal(
    'Entrypoint' in requestFor({ args: ['x'] }),
    false,
    'arguments alone keep the image entrypoint',
  );
  t.same(requestFor({ command: ['x'] }).Cmd, [], 'a command also clears the image arguments');
  t.end();
});

test("the engine gets a service's DNS servers only if weft serves none", (t) => {
  const dns = { nameservers: ['192.0.2.53'], search: ['example.com'], options: ['ndots:2'] };
  const own = requestFor({ dns }, { attachments: ATTACHMENTS }, { networks: NETWORKS }).HostConfig;
  t.same(own.Dns, ['10.0.1.1', 'fd00::1', '10.0.2.1']);
  t.same([own.DnsSearch, own.DnsOptions], [['example.com'], ['ndots:2']]);
  t.same(requestFor({ dns }, {}, { networks: [] }).HostConfig.Dns, ['192.0.2.53']);
  t.end();
});

test('image references are split into repository and tag or digest', (t) => {
  const digest = `sha256:${'a'.repeat(64)}`;
  const cases: readonly [string, string, object | undefined, boolean][] = [
    ['busybox', 'busybox:latest', { name: 'busybox', tag: 'latest' }, false],
    ['a/b:1', 'a/b:1', { name: 'a/b', tag: '1' }, false],
    ['r:5000/a', 'r:5000/a:latest', { name: 'r:5000/a', tag: 'latest' }, false],
    ['r:5000/a:1', 'r:5000/a:1', { name: 'r:5000/a', tag: '1' }, false],
    [`a@${digest}`, `a@${digest}`, { name: 'a', tag: digest }, true],
    [`a:1@${digest}`, `a:1@${digest}`, { name: 'a', tag: digest }, true],
    [digest, digest, undefined, true],
    ['a'.repeat(64), 'a'.repeat(64), undefined, true],
  ];
  for (const [reference, qualified, name, isFixed] of cases) {
    t.equal(qualifiedImage(reference), qualified, reference);
    t.same(imageName(reference), name, reference);
    t.equal(isFixedImage(reference), isFixed, reference);
  }
  t.end();
});
