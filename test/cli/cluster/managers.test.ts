import { test } from 'tap';
import { lines, Refusal, type Routes, secondsAgo, startFakeAgent, weft } from '../fake-agent.ts';

const KEY = 'SWMKEY-1-key';
const SPEC = { Name: 'default', Labels: { stage: 'live' }, CAConfig: { NodeCertExpiry: 7 } };
const SWARM = {
  Version: { Index: 7 },
  Spec: SPEC,
  JoinTokens: { Worker: 'SWMTKN-1-w', Manager: 'SWMTKN-1-m' },
  TLSInfo: { TrustRoot: 'the root\n', CertIssuerPublicKey: 'old' },
};
const LOCKED = { ...SWARM, Spec: { ...SPEC, EncryptionConfig: { AutoLockManagers: true } } };
const ROUTES: Routes = {
  'GET /info': { Swarm: { NodeID: 'n1', NodeAddr: '192.0.2.1', LocalNodeState: 'active' } },
  'GET /swarm': SWARM,
  'GET /swarm/unlockkey': { UnlockKey: KEY },
  'POST /swarm/init': 'n1',
  'POST /swarm/update': undefined,
  'POST /swarm/unlock': undefined,
  'POST /weft/store/migrate': undefined,
  'POST /weft/store/backup': undefined,
};
const UNLOCK_ADVICE = lines(
  'To unlock a manager after it restarts, run "weft unlock" and provide the following key:',
  '',
  `    ${KEY}`,
  '',
  'Remember to store this key in a password manager, since without it you will not be able to',
  'restart the manager.',
);
const PEM = '-----BEGIN CERTIFICATE-----\n';
const KEY_PEM = '-----BEGIN PRIVATE KEY-----\n';
const FILES = {
  '/home/user/ca.pem': PEM,
  '/etc/weft.pem': PEM,
  '/etc/weft.key': KEY_PEM,
  '/etc/hosts': '127.0.0.1 localhost\n',
};

const ETCD_FLAGS = [
  ...['--etcd', 'https://192.0.2.8:2379', '--etcd', 'https://192.0.2.9:2379'],
  ...['--etcd-prefix', 'blue/', '--etcd-cacert', 'ca.pem', '--etcd-cert', '/etc/weft.pem'],
  ...['--etcd-key', '/etc/weft.key', '--etcd-user', 'weft:with:colons'],
];
const ETCD_STATE = {
  Etcd: {
    Endpoints: ['https://192.0.2.8:2379', 'https://192.0.2.9:2379'],
    Prefix: 'blue/',
    Ca: PEM,
    Certificate: PEM,
    Key: KEY_PEM,
    User: 'weft',
    Password: 'with:colons',
  },
};

for (const [flags, body, secret] of [
  [['--ha'], { State: { HighlyAvailable: true } }],
  [ETCD_FLAGS, { State: ETCD_STATE }],
  [
    ['--etcd', 'http://[fd00::9]:2379', '--etcd-user', 'weft'],
    { State: { Etcd: { Endpoints: ['http://[fd00::9]:2379'], User: 'weft', Password: 'typed' } } },
    'typed',
  ],
  [['--cert-expiry', '1h'], { Spec: { CAConfig: { NodeCertExpiry: 3_600_000_000_000 } } }],
  [['--force-new-cluster'], { ForceNewCluster: true }],
  [
    ['--restore', 'b/1', '--ha'],
    { Restore: { Path: '/home/user/b/1' }, State: { HighlyAvailable: true } },
  ],
  [
    ['--restore', '/b', '--unlock-key', KEY, '--advertise-addr', 'eth0'],
    { Restore: { Path: '/b', Secret: KEY }, AdvertiseAddr: 'eth0' },
  ],
  [['--restore', '/b', '--unlock-key', '-'], { Restore: { Path: '/b', Secret: 'typed' } }, 'typed'],
  [['--restore', '/b', '--passphrase', '-'], { Restore: { Path: '/b', Secret: 'typed' } }, 'typed'],
  [['--restore', '/b', '--passphrase', 'known'], { Restore: { Path: '/b', Secret: 'known' } }],
] as const) {
  test(`\`init ${flags.join(' ').slice(0, 60)}\` sends only those settings to the agent`, async (t) => {
    const agent = await startFakeAgent(t, ROUTES);
    const { code } = await weft(agent, ['init', ...flags], {
      files: FILES,
      ...(secret === undefined ? {} : { secret }),
    });
    t.equal(code, 0);
    t.same(agent.requests[0], { request: 'POST /swarm/init', body });
  });
}

test('`init --ha --autolock` explains how to add and unlock managers', async (t) => {
  const agent = await startFakeAgent(t, ROUTES);
  const { stdout } = await weft(agent, ['init', '--ha', '--autolock']);
  t.same(agent.requests[0]?.body, {
    State: { HighlyAvailable: true },
    Spec: { EncryptionConfig: { AutoLockManagers: true } },
  });
  t.equal(
    stdout,
    lines(
      'Cluster initialized: current node (n1) is now a manager.',
      '',
      'To add a worker to this cluster, run the following command:',
      '',
      '    weft join --token SWMTKN-1-w 192.0.2.1:2377',
      '',
      'To add a manager to this cluster, run "weft join-token manager" and follow the instructions.',
      '',
    ) + UNLOCK_ADVICE,
  );
});

const ETCD = ['--etcd', 'https://e:1'];
for (const [argv, message] of [
  [
    ['init', '--ha', ...ETCD],
    /^weft: Cannot use --ha with --etcd: expected --ha for etcd that weft/,
  ],
  [['init', '--etcd-prefix', 'x'], /^weft: Cannot use --etcd-prefix without --etcd/],
  [
    ['init', ...ETCD, '--etcd-cert', 'ca.pem'],
    /--etcd-cert and --etcd-key: expected both, or none/,
  ],
  [
    ['init', ...ETCD, '--etcd-cacert', 'no.pem'],
    /^weft: Cannot read no\.pem: there is no such file/,
  ],
  [
    ['init', ...ETCD, '--etcd-cacert', '/etc/hosts'],
    /\/etc\/hosts: it has no "-----BEGIN", expected PEM/,
  ],
  [['init', ...ETCD, '--etcd-user', ':secret'], /--etcd-user: it has no name, expected name:pass/],
  [['init', '--etcd', 'http://e:1', '--etcd-cacert', 'ca.pem'], /http:\/\/e:1: expected https/],
  [['init', '--etcd', 'e:2379'], /expected http:\/\/host:port or https:\/\/host:port/],
  [['init', '--unlock-key', 'secret'], /^weft: Cannot use --unlock-key without --restore/],
  [['init', '--restore', 'b', '--unlock-key', '-'], /Cannot continue without the unlock key/],
  [['init', '--passphrase', 'secret'], /^weft: Cannot use --passphrase without --restore/],
  [['init', '--restore', 'b', '--passphrase', '-'], /Cannot continue without the passphrase/],
  [
    ['init', '--restore', 'b', '--passphrase', 'a', '--unlock-key', 'b'],
    /--unlock-key.*--passphrase/,
  ],
  [['init', '--restore', '-'], /standard input: expected a backup .* -i for "kubectl exec"/],
  [['init', '--restore', 'b', '--autolock'], /--autolock with --restore: .* the backup's settings/],
  [['init', '--force-new-cluster', '--ha'], /^weft: Cannot use --ha with --force-new-cluster: the/],
  [['init', '--cert-expiry', 'soon'], /expected a duration/],
  [['update'], /no flag was given, expected --autolock, --cert-expiry or --host-reach/],
  [['update', '--autolock', 'maybe'], /expected one of true, false/],
  [['store', 'migrate'], /no destination was given, expected --ha or --etcd/],
  [['store', 'backup'], /missing required argument 'file'/i],
  [['ca', '--detach'], /--ca-cert, --ca-key or --detach without --rotate/],
  [['ca', '--rotate', '--ca-cert', 'ca.pem'], /--ca-cert and --ca-key: expected both, or none/],
] as const) {
  test(`\`${argv.join(' ')}\` is rejected before any request to the agent`, async (t) => {
    const agent = await startFakeAgent(t, ROUTES);
    const { code, stderr } = await weft(agent, argv, { files: FILES });
    t.equal(code, 1);
    t.match(stderr, message);
    t.notMatch(stderr, 'secret');
    t.same(agent.requests, []);
  });
}

for (const [flags, changed, showsKey] of [
  [['--autolock'], { EncryptionConfig: { AutoLockManagers: true } }, true],
  [['--autolock', 'true'], { EncryptionConfig: { AutoLockManagers: true } }, true],
  [['--autolock=false'], { EncryptionConfig: { AutoLockManagers: false } }, false],
  [['--cert-expiry', '2h'], { CAConfig: { NodeCertExpiry: 7_200_000_000_000 } }, false],
] as const) {
  test(`\`update ${flags.join(' ')}\` changes only that setting`, async (t) => {
    const agent = await startFakeAgent(t, ROUTES);
    const { stdout } = await weft(agent, ['update', ...flags]);
    const update = agent.requests.find(({ request }) => request === 'POST /swarm/update');
    t.same(update, {
      request: 'POST /swarm/update',
      query: { version: '7' },
      body: { ...SPEC, ...changed },
    });
    t.equal(stdout, `Cluster updated.\n${showsKey ? `\n${UNLOCK_ADVICE}` : ''}`);
  });
}

test('`unlock-key` prints the unlock key, but `update --autolock` does not if autolock is already on', async (t) => {
  const agent = await startFakeAgent(t, { ...ROUTES, 'GET /swarm': LOCKED });
  t.equal((await weft(agent, ['update', '--autolock'])).stdout, 'Cluster updated.\n');
  t.equal((await weft(agent, ['unlock-key'])).stdout, UNLOCK_ADVICE);
  t.equal((await weft(agent, ['unlock-key', '-q'])).stdout, `${KEY}\n`);
});

test('rotating a join token or the unlock key leaves the cluster spec unchanged', async (t) => {
  const agent = await startFakeAgent(t, { ...ROUTES, 'GET /swarm': LOCKED });
  for (const [argv, flag, stdout] of [
    [['join-token', '--rotate', '-q', 'worker'], 'rotateWorkerToken', 'SWMTKN-1-w\n'],
    [['join-token', '--rotate', '-q', 'manager'], 'rotateManagerToken', 'SWMTKN-1-m\n'],
    [['unlock-key', '--rotate', '-q'], 'rotateManagerUnlockKey', `${KEY}\n`],
    [
      ['unlock-key', '--rotate'],
      'rotateManagerUnlockKey',
      `Successfully rotated manager unlock key.\n\n${UNLOCK_ADVICE}`,
    ],
  ] as const) {
    agent.requests.length = 0;
    t.equal((await weft(agent, argv)).stdout, stdout);
    t.same(agent.requests[1], {
      request: 'POST /swarm/update',
      query: { version: '7', [flag]: '1' },
      body: LOCKED.Spec,
    });
  }
  const { stdout } = await weft(agent, ['join-token', '--rotate', 'worker']);
  t.match(stdout, /^Successfully rotated worker join token\.\n\nTo add a worker/);
});

test('`unlock-key` fails while autolock is off', async (t) => {
  const agent = await startFakeAgent(t, { ...ROUTES, 'GET /swarm/unlockkey': { UnlockKey: '' } });
  for (const flags of [[], ['--rotate']]) {
    const { code, stderr } = await weft(agent, ['unlock-key', ...flags]);
    t.equal(code, 1);
    t.match(stderr, /autolock is off, enable it with "weft update --autolock true"/);
  }
  t.notOk(agent.requests.some(({ request }) => request === 'POST /swarm/update'));
});

test('`unlock` prompts for the unlock key only if the node is locked', async (t) => {
  const locked = { 'GET /info': { Swarm: { LocalNodeState: 'locked' } } };
  const agent = await startFakeAgent(t, { ...ROUTES, ...locked });
  const { code, stderr } = await weft(agent, ['unlock'], { secret: ` ${KEY}\n` });
  t.same([code, stderr], [0, 'Please enter unlock key: ']);
  t.same(agent.requests[1], { request: 'POST /swarm/unlock', body: { UnlockKey: KEY } });
  for (const [state, message] of [
    ['active', /it is not locked/],
    ['inactive', /it is in no cluster/],
  ] as const) {
    const other = await startFakeAgent(t, { 'GET /info': { Swarm: { LocalNodeState: state } } });
    t.match(await weft(other, ['unlock']), { code: 1, stderr: message });
  }
});

test('a locked manager’s error message suggests `weft unlock`', async (t) => {
  const message = 'Swarm is encrypted. Please use "docker swarm unlock" to unlock it.';
  const agent = await startFakeAgent(t, { 'GET /swarm/unlockkey': new Refusal(503, message) });
  t.match(await weft(agent, ['unlock-key']), { stderr: /use "weft unlock" to unlock it/ });
});

/** Builds one node per certificate issuer. The last node is down. */
function nodesOf(...issuers: readonly string[]): readonly object[] {
  return issuers.map((CertIssuerPublicKey, index) => ({
    ID: `n${index + 1}`,
    Description: { Hostname: `host${index + 1}`, TLSInfo: { CertIssuerPublicKey } },
    Status: { State: index === issuers.length - 1 ? 'down' : 'ready' },
  }));
}

/**
 * Builds the routes of a cluster that rotates its root CA until `isOver` accepts the poll count.
 */
function rotating(isOver: (times: number) => boolean): Routes {
  return {
    ...ROUTES,
    'GET /swarm': (times: number) => {
      if (times === 1) return SWARM;
      const TLSInfo = { TrustRoot: isOver(times) ? 'next' : 'old', CertIssuerPublicKey: 'new' };
      return { ...SWARM, TLSInfo, RootRotationInProgress: !isOver(times) };
    },
    'GET /nodes': (times: number) =>
      nodesOf('new', times > 1 ? 'new' : 'old', isOver(times + 1) ? 'new' : 'old'),
  };
}

test('`ca` prints the root certificate, and `ca --rotate` waits for all nodes', async (t) => {
  const agent = await startFakeAgent(
    t,
    rotating((times) => times > 4),
  );
  t.equal((await weft(agent, ['ca'])).stdout, 'the root\n');
  const other = await startFakeAgent(
    t,
    rotating((times) => times > 4),
  );
  const { stdout, code } = await weft(other, ['ca', '--rotate']);
  t.equal(code, 0);
  t.same(other.requests[1], {
    request: 'POST /swarm/update',
    query: { version: '7' },
    body: { ...SPEC, CAConfig: { NodeCertExpiry: 7, ForceRotate: 1 } },
  });
  t.equal(
    stdout,
    lines(
      'rotated TLS certificates: 1 out of 3 nodes, down: host3',
      'rotated TLS certificates: 2 out of 3 nodes, down: host3',
      'rotated TLS certificates: 3 out of 3 nodes',
      'next',
    ),
  );
  const later = await weft(agent, ['ca']);
  t.equal(later.stdout, 'old\n');
  t.match(later.stderr, /^Root CA rotation in progress: rotated .* 1 out of 3 nodes, down: h/);
});

test('`ca --rotate` accepts a given root CA, and stops waiting on --detach or Ctrl-C', async (t) => {
  const agent = await startFakeAgent(
    t,
    rotating(() => false),
  );
  const given = ['--ca-cert', 'ca.pem', '--ca-key', '/etc/weft.key'];
  const result = await weft(agent, ['ca', '--rotate', ...given, '-d'], { files: FILES });
  t.match(result, { code: 0, stdout: '' });
  t.same(agent.requests.at(-1)?.body, {
    ...SPEC,
    CAConfig: { NodeCertExpiry: 7, SigningCACert: PEM, SigningCAKey: KEY_PEM },
  });
  const interrupted = await weft(agent, ['ca', '--rotate'], { interruptAt: 2 });
  t.equal(interrupted.code, 0);
  t.match(interrupted.stdout, /in background\.\nUse `weft ca` to check progress\.\n$/);
});

test('`node promote` and `node demote` change roles, and report nodes that already have the role', async (t) => {
  const worker = { ID: 'n2', Version: { Index: 3 }, Spec: { Role: 'worker', Labels: { a: 'b' } } };
  const manager = { ID: 'n1', Version: { Index: 4 }, Spec: { Role: 'manager' } };
  const agent = await startFakeAgent(t, {
    ...ROUTES,
    'GET /nodes/host2': worker,
    'GET /nodes/n1': manager,
    'POST /nodes/n2/update': undefined,
    'POST /nodes/n1/update': new Refusal(
      400,
      'rpc error: code = FailedPrecondition desc = attempting to demote the last manager of the swarm',
    ),
  });
  const promoted = await weft(agent, ['node', 'promote', 'host2', 'self']);
  t.equal(
    promoted.stdout,
    lines('Node host2 promoted to a manager in the cluster.', 'Node self is already a manager.'),
  );
  t.same(agent.requests[2], {
    request: 'POST /nodes/n2/update',
    query: { version: '3' },
    body: { Role: 'manager', Labels: { a: 'b' } },
  });
  const demoted = await weft(agent, ['node', 'demote', 'host2', 'self']);
  t.equal(demoted.stdout, 'Node host2 is already a worker.\n');
  t.equal(demoted.stderr, 'weft: attempting to demote the last manager of the swarm\n');
  t.equal(demoted.code, 1);
});

test('`store migrate` and `store backup` send their flags to the agent', async (t) => {
  const agent = await startFakeAgent(t, ROUTES);
  const moved = await weft(agent, ['store', 'migrate', ...ETCD_FLAGS], { files: FILES });
  t.match(moved.stdout, /^The cluster's state was moved\.\n/);
  t.same(agent.requests[0], { request: 'POST /weft/store/migrate', body: ETCD_STATE });
  for (const [flags, body] of [
    [[], { Path: '/home/user/backup' }],
    [['--passphrase', 'known'], { Path: '/home/user/backup', Secret: 'known' }],
    [['--passphrase', '-'], { Path: '/home/user/backup', Secret: 'typed' }],
  ] as const) {
    const argv = ['store', 'backup', 'backup', ...flags];
    const { stdout } = await weft(agent, argv, { secret: 'typed' });
    t.equal(stdout, '/home/user/backup\n');
    t.same(agent.requests.at(-1), { request: 'POST /weft/store/backup', body });
  }
});

test('`store backup -` writes only the backup to standard output, unless that is a terminal', async (t) => {
  const agent = await startFakeAgent(t, { 'POST /weft/store/export': ['a backup'] });
  const chunks: Uint8Array[] = [];
  const options = { secret: 'typed', onBytes: (bytes: Uint8Array) => chunks.push(bytes) };
  const argv = ['store', 'backup', '-', '--passphrase', '-'];
  t.has(await weft(agent, argv, options), { code: 0, stdout: '' });
  t.same(JSON.parse(Buffer.concat(chunks).toString()), ['a backup']);
  const refused = await weft(agent, argv, { ...options, isInteractive: true });
  t.match(refused, { code: 1, stderr: /^weft: Cannot write a backup to a terminal/ });
  t.same(agent.requests, [{ request: 'POST /weft/store/export', body: { Secret: 'typed' } }]);
});

test('`init --restore` says what to do with later nodes, and why', async (t) => {
  const { stderr } = await weft(await startFakeAgent(t, ROUTES), ['init', '--restore', '/b']);
  t.match(stderr, /^Warning: If nodes joined after the backup, join them again .* their volumes/);
});

test('`init --restore -` sends standard input, whose first line can be the passphrase', async (t) => {
  const Content = 'header\ntrailer\n';
  for (const [flags, input, Restore] of [
    [[], Content, { Content }],
    [['--unlock-key', KEY], Content, { Content, Secret: KEY }],
    [['--unlock-key', '-'], `two words\r\n${Content}`, { Content, Secret: 'two words' }],
    [['--passphrase', '-'], `two words\n${Content}`, { Content, Secret: 'two words' }],
  ] as const) {
    const agent = await startFakeAgent(t, ROUTES);
    const options = { redirectedInput: 'pipe', files: { '-': input } } as const;
    t.equal((await weft(agent, ['init', '--restore', '-', ...flags], options)).code, 0);
    t.same(agent.requests[0], { request: 'POST /swarm/init', body: { Restore } });
  }
});

test('`store status` prints the kind of cluster store, and the managers by name', async (t) => {
  const manager = { id: 'n1', hostname: 'host1', address: '192.0.2.1:2377' };
  const status = {
    kind: 'etcd',
    endpoints: ['https://e:1', 'https://f:1'],
    prefix: 'weft/',
    manager: { state: 'waiting', reason: 'no manager leads' },
    managers: [
      { ...manager, hostname: 'host10', isLeader: true, reachability: 'reachable' },
      { ...manager, id: 'n2', isLeader: false, reachability: 'unreachable' },
    ],
  };
  const agent = await startFakeAgent(t, { 'GET /weft/store': status });
  t.equal(
    (await weft(agent, ['store', 'status'])).stdout,
    lines(
      'State:        external etcd',
      'Endpoints:    https://e:1, https://f:1',
      'Prefix:       weft/',
      'This manager: waiting: no manager leads',
      '',
      'ID        HOSTNAME   ADDRESS          MANAGER STATUS',
      'n2        host1      192.0.2.1:2377   Unreachable',
      'n1        host10     192.0.2.1:2377   Leader',
    ),
  );
  const { stdout } = await weft(agent, ['store', 'status', '--format', 'json']);
  t.same(JSON.parse(stdout), status);
  const locked = await startFakeAgent(t, {
    'GET /weft/store': { kind: 'file', manager: { state: 'locked' }, managers: [] },
  });
  t.equal(
    (await weft(locked, ['store', 'status'])).stdout,
    lines('State:        local file (single manager)', 'This manager: locked'),
  );
});

test('`status` prints the node certificate and the reason why a manager is not ready', async (t) => {
  const status = {
    certificate: { role: 'manager', notAfter: '2026-04-01T00:00:00.000Z', issuer: 'sha256:ab' },
    cluster: { id: 'c' },
  };
  const expired = { ...status.certificate, notAfter: secondsAgo(1) };
  const late = await startFakeAgent(t, { 'GET /weft/status': { certificate: expired } });
  const { stdout } = await weft(late, ['status']);
  t.match(stdout, /Expires: 2025-12-31T23:59:59\.000Z, expired: "weft join" with a token/);
  for (const [manager, text] of [
    [{ state: 'locked' }, 'locked: "weft unlock" opens the cluster\'s state'],
    [{ state: 'waiting', reason: 'no manager leads' }, 'waiting: no manager leads'],
    [{ state: 'leading' }, 'leading'],
  ] as const) {
    const agent = await startFakeAgent(t, { 'GET /weft/status': { ...status, manager } });
    t.equal(
      (await weft(agent, ['status'])).stdout,
      lines(
        'Certificate',
        ' Role:    manager',
        ' Expires: 2026-04-01T00:00:00.000Z',
        ' Issuer:  sha256:ab',
        '',
        'Cluster',
        ' ID:           c',
        ` This manager: ${text}`,
      ),
    );
  }
});
