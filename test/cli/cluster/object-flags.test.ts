import { test } from 'tap';
import { binarySize, goDuration, goTime } from '../../../src/cli/output/go-values.ts';
import { imageOf } from '../../../src/cli/service/task-table.ts';
import { lines, type Routes, startFakeAgent, weft } from '../fake-agent.ts';

const SWARM = {
  Version: { Index: 1 },
  Spec: { Raft: { ElectionTick: 10 }, CAConfig: { ForceRotate: 1 } },
  JoinTokens: { Worker: 'token' },
  TLSInfo: { TrustRoot: 'root' },
};
const ROUTES: Routes = {
  'GET /info': { Swarm: { NodeID: 'n1' } },
  'GET /swarm': SWARM,
  'GET /nodes': [],
  'GET /nodes/n1': { ID: 'n1', Version: { Index: 1 }, Spec: { Role: 'worker' } },
  'GET /services': [],
  'GET /tasks': [{ ID: 't1' }],
  'GET /configs/page': { ID: 'c1', Spec: { Name: 'page', Data: btoa('a\x1b[2J') } },
  'GET /weft/status': {},
  'POST /swarm/init': 'n1',
  'POST /swarm/join': undefined,
  'POST /swarm/update': undefined,
  'POST /nodes/n1/update': undefined,
  'POST /networks/create': { Id: 'id' },
  'POST /networks/prune': { NetworksDeleted: ['a', 'b'] },
  'POST /secrets/create': { ID: 'id' },
};

test('Docker’s flags set their fields of the request', async (t) => {
  const agent = await startFakeAgent(t, ROUTES);
  for (const [line, body] of [
    [
      'init --availability drain --data-path-addr eth0 --listen-addr eth0 --task-history-limit 0 ' +
        '--default-addr-pool 10.1.0.0/16,10.2.0.0/16 --max-snapshots 2',
      {
        Availability: 'drain',
        DataPathAddr: 'eth0',
        ListenAddr: 'eth0',
        DefaultAddrPool: ['10.1.0.0/16', '10.2.0.0/16'],
        Spec: { Orchestration: { TaskHistoryRetentionLimit: 0 }, Raft: { KeepOldSnapshots: 2 } },
      },
    ],
    ['init --force-new-cluster=false', {}],
    [
      'join --token t --data-path-addr eth0 host',
      { JoinToken: 't', RemoteAddrs: ['host:2377'], DataPathAddr: 'eth0' },
    ],
    [
      'update --dispatcher-heartbeat 2s --snapshot-interval 7 --autolock=0',
      {
        ...SWARM.Spec,
        Raft: { ElectionTick: 10, SnapshotInterval: 7 },
        Dispatcher: { HeartbeatPeriod: 2e9 },
        EncryptionConfig: { AutoLockManagers: false },
      },
    ],
    [
      'update --restart-grace 2m --outage-grace 0s',
      {
        ...SWARM.Spec,
        Labels: { 'weft.restart-grace': '2m', 'weft.outage-grace': '0s' },
      },
    ],
    [
      'ca --rotate --cert-expiry 2h',
      { ...SWARM.Spec, CAConfig: { ForceRotate: 2, NodeCertExpiry: 7_200e9 } },
    ],
    ['node update --role manager self', { Role: 'manager', Labels: {} }],
    [
      'secret create --template-driver golang key -',
      { Name: 'key', Labels: {}, Data: 'YQ==', Templating: { Name: 'golang' } },
    ],
    [
      'network create -d macvlan --scope local --ipv4=false --ipv6 --subnet fd00::/64,fd01::/64 ' +
        '--ipam-driver own --ipam-opt a=b --config-only --config-from base n',
      {
        ...{ Name: 'n', Driver: 'macvlan', Scope: 'local', EnableIPv4: false, EnableIPv6: true },
        ...{ Internal: false, Attachable: false, Ingress: false, Options: {}, Labels: {} },
        ConfigOnly: true,
        ConfigFrom: { Network: 'base' },
        IPAM: {
          Driver: 'own',
          Options: { a: 'b' },
          Config: [{ Subnet: 'fd00::/64' }, { Subnet: 'fd01::/64' }],
        },
      },
    ],
  ] as const) {
    const { stderr } = await weft(agent, line.split(' '), { files: { '-': 'a' } });
    const sent = agent.requests.splice(0).find(({ request }) => request.startsWith('POST'));
    t.strictSame([stderr, sent?.body], ['', body], line);
  }
  t.equal((await weft(agent, ['ca', '--rotate', '-q'])).stdout, 'root\n');
});

test('unsupported or conflicting flags are refused before any request', async (t) => {
  const agent = await startFakeAgent(t, ROUTES);
  for (const [line, message] of [
    ['init --external-ca protocol=cfssl', 'Cannot use --external-ca: weft signs'],
    ['secret create -d vault key', 'Cannot use --driver: weft has no secret drivers'],
    ['ca --cert-expiry 2h', 'Cannot use --cert-expiry without --rotate'],
    ['node inspect --pretty -f json self', 'Cannot use --format with --pretty'],
    ['network prune', 'Cannot prune networks without confirmation'],
  ] as const) {
    const { code, stderr } = await weft(agent, line.split(' '));
    t.equal(code, 1, line);
    t.match(stderr, message);
  }
  t.same(agent.requests, []);
});

test('`network prune` removes networks after a confirmation or with --force', async (t) => {
  const agent = await startFakeAgent(t, ROUTES);
  const stdout = lines('Deleted Networks:', 'a', 'b', '');
  t.has(await weft(agent, ['network', 'prune'], { answer: 'Y' }), { code: 0, stdout });
  const forced = await weft(agent, ['network', 'prune', '-f', '--filter', 'label!=a=b']);
  t.has(forced, { code: 0, stdout, stderr: '' });
  t.same(agent.requests.at(-1)?.query, { filters: '{"label!":["a=b"]}' });
});

test('a missing object fails `node ps` after the table, and does not fail `network rm -f`', async (t) => {
  const agent = await startFakeAgent(t, ROUTES);
  t.match(await weft(agent, ['node', 'ps', '-q', 'gone', 'n1']), {
    code: 1,
    stdout: 't1\n',
    stderr: 'gone not found',
  });
  t.has(await weft(agent, ['network', 'rm', 'gone']), { code: 1 });
  t.has(await weft(agent, ['network', 'rm', '-f', 'gone']), { code: 0, stdout: '', stderr: '' });
});

test('`stack rm --detach=false` waits for the tasks of a stack without networks', async (t) => {
  const agent = await startFakeAgent(t, {
    'GET /services': [{ ID: 's1', Spec: { Name: 'shop_web' } }],
    'GET /secrets': [],
    'GET /configs': [],
    'GET /networks': [],
    'GET /tasks': (times: number) => (times < 3 ? [{ ID: 't1' }] : []),
    'DELETE /services/s1': undefined,
  });
  t.has(await weft(agent, ['stack', 'rm', 'shop']), { code: 0, sleeps: 0 });
  t.has(await weft(agent, ['stack', 'rm', '--detach=false', 'shop']), { code: 0, sleeps: 2 });
});

test('`stack config --skip-interpolation` keeps variables', async (t) => {
  const files = { '/home/user/compose.yaml': 'services: {web: {image: "nginx:$TAG"}}' };
  const { stdout } = await weft(undefined, ['stack', 'config', '--skip-interpolation'], { files });
  t.match(stdout, /nginx:\$TAG/);
});

test('--pretty escapes control characters for a terminal, but not for a pipe', async (t) => {
  const agent = await startFakeAgent(t, ROUTES);
  const argv = ['config', 'inspect', '--pretty', 'page'];
  t.match((await weft(agent, argv, { isInteractive: true })).stdout, 'Data:\na\\u001b[2J\n');
  t.match((await weft(agent, argv)).stdout, 'Data:\na\x1b[2J\n');
});

test('times, durations, sizes and images print as in Docker', async (t) => {
  t.same(['2026-01-02T03:04:10.000Z', '2026-01-02T03:04:10.120Z'].map(goTime), [
    '2026-01-02 03:04:10 +0000 UTC',
    '2026-01-02 03:04:10.12 +0000 UTC',
  ]);
  t.same(
    [0, 999, 1_500, 2e6, 10e9, 60e9, 3_630.5e9].map(goDuration).join(' '),
    '0s 999ns 1.5µs 2ms 10s 1m0s 1h0m30.5s',
  );
  t.same([0, 1_023, 1_024, 8.192e9].map(binarySize), ['0B', '1023B', '1KiB', '7.629GiB']);
  for (const [Image, shown] of [
    ['library/nginx:1@sha256:ab', 'nginx:1'],
    ['library/team/app:1', 'library/team/app:1'],
    ['host:5000/app:1@sha256:ab', 'host:5000/app:1'],
    ['host:5000/app@sha256:ab', 'host:5000/app@sha256:ab'],
  ] as const) {
    t.equal(imageOf({ ContainerSpec: { Image } }, true), shown);
    t.equal(imageOf({ ContainerSpec: { Image } }, false), Image);
  }
});
