import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { test } from 'tap';
import { readBootId } from '../../../src/io/disk.ts';
import {
  dynamicPortRange,
  type Listener,
  listeningPorts,
  parseConnections,
  parseListeners,
  portHolders,
  possiblyHeld,
} from '../../../src/io/linux/listeners.ts';
import {
  type HostProbes,
  LINUX_PROBES,
  missingPrerequisites,
} from '../../../src/io/linux/prerequisites.ts';
import {
  findExecutable,
  isRunning,
  parseProcessStat,
  runCommand,
  signalProcess,
  toSignal,
} from '../../../src/io/process.ts';
import type { PortName } from '../../../src/protocol/docker/service-spec.ts';
import { reservePort } from '../../support/unique.ts';

const PROC_NET_TCP = `  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 20510 1 0000000000000000 100 0 0 10 0
   1: 0502A8C0:0016 00000000:0000 0A 00000000:00000000 00:00000000 00000000   101        0 18761 1 0000000000000000 100 0 0 10 0
   2: 0100007F:1F90 0100007F:D431 01 00000000:00000000 00:00000000 00000000     0        0 99999 1 0000000000000000 20 0 0 10 -1
`;
const PROC_NET_UDP6 = `  sl  local_address                         remote_address                        st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode ref pointer drops
  351: 00000000000000000000000001000000:0035 00000000000000000000000000000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 777 2 0000000000000000 0
  352: 00000000000000000000000001000000:0036 00000000000000000000000001000000:0035 01 00000000:00000000 00:00000000 00000000     0        0 778 2 0000000000000000 0
`;

test('parseConnections() returns the connections that still need the local side', (t) => {
  const line = (state: string, port: string) =>
    `   0: 0100007F:${port} 0200007F:D431 ${state} 00000000:00000000 00:00000000 00000000 0 0 7 1`;
  const states = ['01', '02', '03', '04', '05', '06', '07', '08', '09', '0A', '0B'];
  const lines = states.map((state, index) => line(state, `005${index.toString(16)}`));
  const text = ['  sl  local_address rem_address   st', ...lines, ''].join('\n');
  const found = [
    { localPort: 80, isHalfOpen: false },
    { localPort: 82, isHalfOpen: true },
    ...[83, 87, 88, 90].map((localPort) => ({ localPort, isHalfOpen: false })),
  ];
  t.same(parseConnections(text), found, 'open, half open, or closed without an acknowledgment');
  t.end();
});

test('the agent reads the ephemeral port range and the listening ports of the host', async (t) => {
  const { first, last } = await dynamicPortRange();
  t.ok(first >= 1 && first <= last && last <= 65_535);
  const server = createServer().listen(0, '127.0.0.1');
  t.teardown(() => server.close());
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  t.ok((await listeningPorts('tcp')).has(port));
});

test('parseListeners() returns listening TCP sockets and unconnected UDP sockets', (t) => {
  t.same(parseListeners('tcp', PROC_NET_TCP), [
    { address: '127.0.0.1', port: 8080, inode: 20510 },
    { address: '192.168.2.5', port: 22, inode: 18761 },
  ]);
  t.same(parseListeners('udp', PROC_NET_UDP6), [
    { address: '0:0:0:0:0:0:0:1', port: 53, inode: 777 },
  ]);
  for (const text of ['', 'sl\n', 'sl\n\n0:\n', 'sl\n 0: zz 0A']) {
    t.same(parseListeners('tcp', text), []);
  }
  t.end();
});

test('portHolders() names the process that holds a port', async (t) => {
  const portHolder = async (
    protocol: 'tcp' | 'udp',
    port: number,
    ...rest: [isExempt?: (listener: Listener) => boolean]
  ) => (await portHolders([`${protocol}/${port}`], ...rest)).get(`${protocol}/${port}`);
  const tcpPort = await reservePort();
  const me = new RegExp(`^\\S.* \\(pid ${process.pid}\\)$`);
  const server = createServer().listen(tcpPort, '127.0.0.1');
  await once(server, 'listening');
  t.match(await portHolder('tcp', tcpPort), me);
  const isExempt = ({ address }: { readonly address: string }) => address === '127.0.0.1';
  t.equal(await portHolder('tcp', tcpPort, isExempt), undefined);
  server.close();
  await once(server, 'close');
  t.equal(await portHolder('tcp', tcpPort), undefined);
  const socket = createSocket('udp6').bind(await reservePort(), '::1');
  await once(socket, 'listening');
  t.match(await portHolder('udp', socket.address().port), me);
  t.equal(await portHolder('tcp', socket.address().port), undefined);
  socket.close();
  await once(socket, 'close');
});

test('the check for ports that may be in use rules out TCP ports without a listener', async (t) => {
  for (const host of ['127.0.0.1', '::1']) {
    const server = createServer().listen(0, host);
    await once(server, 'listening');
    const held: PortName = `tcp/${(server.address() as AddressInfo).port}`;
    t.same(await possiblyHeld([held, 'tcp/1', 'udp/1']), [held, 'udp/1']);
    server.close();
  }
});

test('portHolders() reads each /proc/net socket table once for any number of ports', async (t) => {
  const read: string[] = [];
  const readTable = async (name: string) => {
    read.push(name);
    return name === 'tcp' ? PROC_NET_TCP : '';
  };
  const count = async (ports: readonly PortName[]) => {
    const holders = await portHolders(ports, undefined, readTable);
    return { holders: [...holders.keys()], read: read.splice(0) };
  };
  const many = Array.from({ length: 1_000 }, (_, index): PortName => `tcp/${8_000 + index}`);
  t.same(await count(many), { holders: ['tcp/8080'], read: ['tcp', 'tcp6'] });
  t.same(await count(['udp/8080']), { holders: [], read: ['udp', 'udp6'] });
  t.same(await count([]), { holders: [], read: [] });
});

/** Returns probes of a host that meets all prerequisites, except as changed by `overrides`. */
function host(overrides: Partial<HostProbes>): HostProbes {
  return {
    capabilities: async () => 0x1ff_ffff_ffffn,
    openTun: () => undefined,
    hasProgram: async () => true,
    kernelRelease: () => '6.1.0-38-amd64',
    hasPidfdGetfd: () => true,
    nftVersion: async () => 'nftables v1.0.6 (Lester Gooch #5)\n',
    canPublishPorts: async () => true,
    ...overrides,
  };
}

test('missingPrerequisites() checks kernel and nftables versions, and probes features only for old versions', async (t) => {
  const kernel = (kernelRelease: string) => ({ kernelRelease: () => kernelRelease });
  const nft = (version: string) => ({ nftVersion: async () => version });
  const lacksPidfd = { hasPidfdGetfd: () => false };
  const lacksRules = { canPublishPorts: async () => false };
  const needsKernel = (release: string) => `Linux 5.6 or newer (this is ${release})`;
  const ubuntu2004 = { ...kernel('5.4.0-216-generic'), ...nft('nftables v0.9.3 (Topsy)\n') };
  const needsNft = 'nftables 0.9.5 or newer (this is nftables v0.9.3 (Topsy))';
  for (const [name, overrides, expected] of [
    ['new ones are not probed', { ...lacksPidfd, ...lacksRules }, []],
    ['the oldest ones', { ...kernel('5.6.0'), ...nft('nftables v0.9.5'), ...lacksRules }, []],
    ['a release candidate', { ...kernel('6.18.0-rc3+'), ...lacksPidfd }, []],
    ['RHEL 9', { ...kernel('5.14.0-503.el9.x86_64'), ...lacksPidfd }, []],
    ['backports in an old kernel', kernel('4.18.0-553.el8_10.x86_64'), []],
    [
      'an old kernel',
      { ...kernel('4.18.0-553.el8_10.x86_64'), ...lacksPidfd },
      [needsKernel('4.18.0-553.el8_10.x86_64')],
    ],
    [
      'an old distribution',
      { ...ubuntu2004, ...lacksPidfd, ...lacksRules },
      [needsKernel('5.4.0-216-generic'), needsNft],
    ],
    ['an old nftables', { ...nft('nftables v0.9.3 (Topsy)\n'), ...lacksRules }, [needsNft]],
    ['backports in an old nftables', nft('nftables v0.9.3 (Topsy)\n'), []],
    [
      'no nftables, reported as a missing program',
      { hasProgram: async (program: string) => program !== 'nft', ...lacksRules },
      ['nft'],
    ],
  ] as const) {
    const missing = await missingPrerequisites(host(overrides));
    t.same(
      missing.map(({ what }) => what),
      expected,
      name,
    );
  }
  const [first] = await missingPrerequisites(host({ ...ubuntu2004, ...lacksPidfd }));
  t.match(first?.fix, /^install a newer kernel: Debian 11, Ubuntu 22.04, RHEL 9/);
});

test('the real prerequisite checks detect this host’s kernel features and leave no nftables table behind', {
  skip: process.geteuid?.() !== 0 && 'needs root',
}, async (t) => {
  t.equal(LINUX_PROBES.hasPidfdGetfd(), true);
  t.match(await LINUX_PROBES.nftVersion(), /^nftables v\d+\.\d+/);
  t.equal(await LINUX_PROBES.canPublishPorts(), true);
  t.notMatch(await runCommand(['nft', 'list', 'tables']), /weft-probe/);
});

test('missingPrerequisites() reports all missing host prerequisites, each with a fix', async (t) => {
  t.same(await missingPrerequisites(host({})), []);
  const nothing = host({
    capabilities: async () => 0n,
    openTun: () => 'ENOENT',
    hasProgram: async () => false,
  });
  t.same(
    (await missingPrerequisites(nothing)).map(({ what, fix }) => [what, fix]),
    [
      ['CAP_NET_ADMIN', 'run weft as root: sudo weft … (in a container: --cap-add NET_ADMIN)'],
      ['CAP_SYS_ADMIN', 'run weft as root: sudo weft … (in a container: --cap-add SYS_ADMIN)'],
      [
        '/dev/net/tun (ENOENT)',
        'modprobe tun; mkdir -p /dev/net; mknod -m 666 /dev/net/tun c 10 200',
      ],
      ['ip', 'apt-get install iproute2'],
      ['nft', 'apt-get install nftables'],
      ['nsenter', 'apt-get install util-linux'],
      ['setpriv', 'apt-get install util-linux'],
      ['prlimit', 'apt-get install util-linux'],
      ['timeout', 'apt-get install coreutils'],
    ],
  );
  const adminOnly = host({ capabilities: async () => 1n << 12n });
  t.match(await missingPrerequisites(adminOnly), [{ what: 'CAP_SYS_ADMIN' }]);
  const restarted = { ...adminOnly, nftVersion: () => Promise.reject(new Error('started nft')) };
  t.match(await missingPrerequisites(restarted, true), [{ what: 'CAP_SYS_ADMIN' }]);
  for (const [code, fix] of [
    ['ENODEV', /^modprobe tun$/],
    ['EPERM', /--device \/dev\/net\/tun/],
    ['EACCES', /as root/],
  ] as const) {
    t.match(await missingPrerequisites(host({ openTun: () => code })), [{ fix }]);
  }
  t.type(await missingPrerequisites(), 'Array', 'the real probes answer');
});

test('runCommand() returns the output, or reports the failed command and the reason', async (t) => {
  t.equal(await runCommand(['cat'], { input: 'given' }), 'given');
  t.equal(
    await runCommand(['true'], { input: 'x'.repeat(1 << 20) }),
    '',
    'unread input is no error',
  );
  await t.rejects(runCommand(['weft-no-such-program', 'x']), {
    name: 'CommandError',
    command: 'weft-no-such-program x',
    detail: { code: 'COMMAND_NOT_FOUND' },
  });
  await t.rejects(runCommand(['sh', '-c', 'echo no >&2; exit 3']), {
    message: 'Cannot run `sh -c echo no >&2; exit 3`: no (exit code 3)',
    detail: { code: 'COMMAND_FAILED', exitCode: 3, stderr: 'no' },
  });
  await t.rejects(runCommand(['sh', '-c', 'kill -9 $$']), { message: /a signal ended it$/ });
});

test('a process is identified by its PID, start time and boot ID', async (t) => {
  const line = '12 (a) b (c)) S 1 12 12 0 -1 4194560 1 0 0 0 0 0 0 0 20 0 1 0 98765 1 2';
  t.same(parseProcessStat(line), { state: 'S', startTicks: 98765 });
  t.equal(parseProcessStat(''), undefined);
  const [pid, bootId] = [process.pid, await readBootId()];
  const stat = parseProcessStat(await runCommand(['cat', `/proc/${pid}/stat`]));
  const me = { pid, bootId, startTicks: stat?.startTicks ?? 0 };
  t.ok(await isRunning(me));
  for (const other of [
    { ...me, startTicks: me.startTicks + 1 },
    { ...me, bootId: 'another' },
    { ...me, pid: 0x7fff_ffff },
  ]) {
    const isSame = await isRunning(other);
    const isKilled = await signalProcess(other, 'SIGKILL');
    t.same([isSame, isKilled], [false, false]);
  }
  t.throws(() => toSignal('TERM'), RangeError);
});

test('findExecutable() searches like execvp(3)', async (t) => {
  const path = '/nowhere::/usr/bin:/bin';
  t.match(await findExecutable('sh', path, '/'), { found: true, path: /bin\/sh$/ });
  t.match(await findExecutable('bin/sh', path, '/'), { found: true, path: '/bin/sh' });
  t.match(await findExecutable('sh', '', '/bin'), { found: true, path: '/bin/sh' });
  t.same(await findExecutable('', path, '/'), { found: false, reason: 'missing' });
  t.same(await findExecutable('etc', '/', '/'), { found: false, reason: 'not-executable' });
});
