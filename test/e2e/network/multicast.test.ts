import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { connect, isIPv6 } from 'node:net';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import type { Service } from '../../../src/protocol/docker/docker-api.ts';
import { type Cluster, eventually } from '../../support/lab/cluster.ts';
import { inForce } from '../../support/lab/in-force.ts';
import { canMakeLab, type Lab, type LabHost } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';
import { type PlacedTask, runningTasks, statusOf } from '../../support/lab/services.ts';
import { borrowCluster } from '../../support/lab/shared-cluster.ts';

const STEP_MS = 120_000;
const SYSCTLS = '/proc/sys/net';
const PORT = 5000;
/** Rate limit of the network `slow`, in copies per second. */
const RATE = 50;
/**
 * Networks of each peer. The first has the default route, and no multicast. The encrypted network
 * has TAPs, and the others have the veths of the fast path.
 */
const NETWORKS = [
  { Name: 'plain', Options: {} },
  { Name: 'lan', Options: { 'weft.multicast': 'true' } },
  { Name: 'secret', Options: { 'weft.multicast': 'true', encrypted: '' } },
  { Name: 'slow', Options: { 'weft.multicast': 'true', 'weft.multicast-rate': `${RATE}` } },
];

/** Task in which `group-member.ts` runs. */
class Member {
  readonly task: PlacedTask;
  readonly #write: (line: string) => void;
  readonly #lines: Lines;

  constructor(lab: Lab, task: PlacedTask) {
    const script = new URL('./group-member.ts', import.meta.url).pathname;
    const child = lab.spawn(task.netns, [process.execPath, script, `${PORT}`]);
    this.task = task;
    this.#write = (line) => child.stdin?.write(`${line}\n`);
    this.#lines = new Lines(child);
  }

  async run(...words: readonly (string | number)[]): Promise<string> {
    this.#write(words.join(' '));
    return await this.#lines.next();
  }

  async count(letter: string): Promise<number> {
    return Number(await this.run('count', letter));
  }

  /** Waits for at least `count` datagrams of `letter`, and returns their number. */
  async receives(letter: string, count: number): Promise<number> {
    const probe = async () => ((await this.count(letter)) >= count ? true : undefined);
    await eventually(`${count} datagrams of ${letter} arrive`, probe, STEP_MS);
    return await this.count(letter);
  }
}

interface Setup {
  readonly cluster: Cluster;
  /** One peer on each host, and a task on the first host that is only on `lan`. */
  readonly a: Member;
  readonly b: Member;
  readonly c: Member;
  readonly extra: Member;
}

/** Sends to `group` until a further datagram has reached each receiver. */
async function reach(sender: Member, group: string, receivers: Member[], through: string[] = []) {
  for (const receiver of receivers) {
    const before = await receiver.count('.');
    const probe = async () => {
      await sender.run('send', group, 1, 1, '.', ...through);
      return (await receiver.count('.')) > before || undefined;
    };
    await eventually(`${group} reaches ${receiver.task.netns}`, probe, STEP_MS);
  }
}

/** Counts the packets that arrive in a namespace and match `match`. Returns the counter's reader. */
async function counter(lab: Lab, netns: string | LabHost, name: string, match: string) {
  const chain = `chain in { type filter hook prerouting priority -500; ${match} counter; }`;
  await lab.exec(netns, ['nft', `table inet ${name} { ${chain}; }`]);
  return async (): Promise<number> => {
    const { stdout } = await lab.exec(netns, ['nft', 'list', 'table', 'inet', name]);
    return Number(/packets (\d+)/.exec(stdout)?.[1]);
  };
}

async function drops({ task }: Member, reason: string): Promise<number> {
  return (await statusOf(task.agent)).dataPlane?.drops[reason] ?? 0;
}

/** Starts avahi in a task, with a /run of its own. Returns the path of avahi's socket. */
function startAvahi(lab: Lab, { netns, agent }: PlacedTask) {
  const folder = join(lab.folder, `avahi-${agent.host.name}`);
  mkdirSync(folder);
  const settings = `[server]\nhost-name=${agent.host.name}\nenable-dbus=no\nallow-interfaces=eth1\n`;
  writeFileSync(join(folder, 'conf'), settings);
  const script = 'mount --bind "$0" /run && exec avahi-daemon --no-drop-root --no-chroot "$@"';
  const command = ['unshare', '--mount', 'sh', '-c', script, folder, '--no-rlimits', '-f/run/conf'];
  const daemon = lab.spawn(netns, command, { stdio: 'ignore' });
  return { daemon, socket: join(folder, 'avahi-daemon/socket') };
}

/** Asks avahi for an address of a host name. Returns undefined if avahi finds none. */
async function resolve(path: string, name: string, family: 4 | 6): Promise<string | undefined> {
  const socket = connect(path);
  socket.write(`RESOLVE-HOSTNAME-IPV${family} ${name}.local\n`);
  const [answer] = await once(socket, 'data').catch(() => ['']);
  socket.destroy();
  return /^\+ .* (\S+)\n$/.exec(String(answer))?.[1];
}

async function addressOn(lab: Lab, { task }: Member, device: string, family: 4 | 6) {
  const command = ['ip', `-${family}`, '-o', 'addr', 'show', 'dev', device, 'scope', 'global'];
  return /inet6? ([^/]+)/.exec((await lab.exec(task.netns, command)).stdout)?.[1] ?? 'none';
}

async function checkAvahi(t: Test, { cluster: { lab }, a, b, c, extra }: Setup) {
  const atExtra = await counter(lab, extra.task.netns, 'mdns', 'meta l4proto udp');
  const atPeer = await counter(lab, a.task.netns, 'mdns', 'ip6 daddr ff02::fb');
  await lab.exec(c.task.netns, ['sh', '-c', `echo 1 >${SYSCTLS}/ipv6/conf/eth1/force_mld_version`]);
  const daemons = [a, b, c].map((peer) => ({ peer, ...startAvahi(lab, peer.task) }));
  const lookups = daemons.flatMap(({ peer: asker, socket }) =>
    [a, b, c]
      .filter((peer) => peer !== asker)
      .flatMap((peer) => ([4, 6] as const).map((family) => ({ socket, peer, family }))),
  );
  await Promise.all(
    lookups.map(async ({ socket, peer, family }) => {
      const { name } = peer.task.agent.host;
      const found = await eventually(name, () => resolve(socket, name, family), STEP_MS);
      t.equal(found, await addressOn(lab, peer, 'eth1', family), `${name}.local is ${found}`);
    }),
  );
  t.ok((await atPeer()) > 0, 'a member receives mDNS');
  t.equal(await atExtra(), 0, 'a task that has not joined receives nothing');
  for (const { daemon } of daemons) daemon.kill();
}

async function checkDelivery(t: Test, setup: Setup, group: string, letters: string, device = '') {
  const { cluster, a, b, c, extra } = setup;
  const { lab } = cluster;
  const through = async (peer: Member): Promise<string[]> => {
    if (device === '') return [];
    return [isIPv6(group) ? device : await addressOn(lab, peer, device, 4)];
  };
  const members = device === '' ? [b, c, extra] : [b, c];
  for (const member of members) await member.run('join', group, ...(await through(member)));
  await reach(a, group, members, await through(a));
  const [small = '', large = '', joined = ''] = letters;
  await a.run('send', group, 8, 101, small, ...(await through(a)));
  await a.run('send', group, 2, 5000, large, ...(await through(a)));
  // 17:103 is UDP_SEGMENT.
  const choice = device === '' ? '' : `,so-bindtodevice=${device}`;
  const to = isIPv6(group) ? `UDP6-SENDTO:[${group}]` : `UDP4-SENDTO:${group}`;
  const file = join(lab.folder, 'superframe');
  writeFileSync(file, joined.repeat(7500));
  const socket = `${to}:${PORT},setsockopt-int=17:103:1000${choice}`;
  await lab.exec(a.task.netns, ['socat', '-u', file, socket]);
  for (const member of members) {
    t.equal(await member.receives(small, 8), 8, `datagrams to ${group}`);
    t.equal(await member.receives(large, 2), 2, `fragmented datagrams to ${group}`);
    t.equal(await member.receives(joined, 8), 8, `a superframe to ${group}`);
  }
}

async function checkMembership(t: Test, { cluster: { lab }, a, b, c, extra }: Setup) {
  const group = '239.2.2.2';
  const vxlanToGroup = `udp dport { 4789, 4790 } @th,128,48 0x01005e020202`;
  const atNode = await counter(lab, c.task.agent.host, 'group', vxlanToGroup);
  const atOtherNode = await counter(lab, b.task.agent.host, 'group', vxlanToGroup);
  const atTask = await counter(lab, extra.task.netns, 'group', `ip daddr ${group}`);
  await lab.exec(b.task.netns, [
    'sh',
    '-c',
    `echo 2 >${SYSCTLS}/ipv4/conf/eth1/force_igmp_version`,
  ]);
  await b.run('join', group);
  await reach(a, group, [b]);
  await a.run('send', group, 20, 100, 'm');
  await b.receives('m', 20);
  t.ok((await atOtherNode()) > 20, 'the node of an IGMPv2 member receives the datagrams');
  t.equal(await atNode(), 0, 'a node without members receives no datagram');
  t.equal(await atTask(), 0, 'a task that has not joined receives no frame');
  for (const { task } of [b, c])
    await lab.exec(task.agent.host, ['nft', 'delete table inet group']);
  await b.run('leave', group);
  const before = await drops(a, 'no-members');
  await eventually('the sender has no receivers after the leave', async () => {
    await a.run('send', group, 1, 1, '.');
    return (await drops(a, 'no-members')) > before || undefined;
  });
}

async function checkRate(t: Test, { cluster: { lab }, a, b, c }: Setup) {
  const group = '239.3.3.3';
  const sent = 8 * RATE;
  for (const member of [b, c])
    await member.run('join', group, await addressOn(lab, member, 'eth3', 4));
  const through = await addressOn(lab, a, 'eth3', 4);
  await reach(a, group, [b, c], [through]);
  const startMs = Date.now();
  await a.run('send', group, sent, 10, 'r', through);
  const arrived = await eventually('each datagram has arrived, or counts as dropped', async () => {
    const count = await b.count('r');
    const dropped = (await drops(a, 'multicast-limited')) + (await drops(b, 'multicast-limited'));
    return count + dropped === sent ? count : undefined;
  });
  const allowed = Math.ceil(RATE * (1 + (Date.now() - startMs) / 1000)) + 2;
  t.ok(2 * arrived <= allowed, `${2 * arrived} of ${2 * sent} copies are at most ${allowed}`);
  t.ok(arrived >= RATE / 4, 'a burst passes');
}

async function checkRules(t: Test, { cluster, a, b, extra }: Setup) {
  const group = '239.1.1.1';
  const rule = `peers:${PORT + 1}/udp`;
  const { api } = cluster.manager;
  const { Spec, Version } = (await api.json('GET', '/services/extra')) as Service;
  const body = { ...Spec, Labels: { ...Spec.Labels, 'weft.allow-from': rule } };
  await api.json('POST', '/services/extra/update', { query: { version: Version.Index }, body });
  await inForce(cluster.manager);
  const before = await drops(extra, 'rule');
  for (const sender of [a, b]) await sender.run('send', group, 4, 100, 'x');
  const refused = async () => (await drops(extra, 'rule')) >= before + 8 || undefined;
  await eventually('the rule refuses a local and a remote sender', refused);
  t.equal(await b.receives('x', 4), 4, 'a member without rules receives the group');
  t.equal(await extra.count('x'), 0, 'a member with rules does not');
}

async function checkRestart(t: Test, { a, b, c }: Setup) {
  await b.task.agent.kill();
  await b.task.agent.start({ 'packet-threads': '2' });
  // The periodic query comes later than the deadline of `reach`.
  for (const group of ['239.1.1.1', 'ff05::1234']) await reach(a, group, [b]);
  await reach(b, '239.1.1.1', [c]);
  t.pass('the member receives and sends again');
}

async function setUp(cluster: Cluster): Promise<Setup> {
  const { lab, manager, agents } = cluster;
  for (const network of NETWORKS) {
    await manager.api.json('POST', '/networks/create', {
      body: { ...network, Driver: 'overlay', EnableIPv6: true },
    });
  }
  const create = (Name: string, targets: readonly string[], Placement = {}) => {
    const ContainerSpec = { Command: ['sleep', 'infinity'] };
    const TaskTemplate = {
      ContainerSpec,
      Placement,
      Networks: targets.map((Target) => ({ Target })),
    };
    const body = {
      Name,
      Mode: { Global: {} },
      TaskTemplate,
      Labels: { 'weft.runtime': 'process' },
    };
    return manager.api.json('POST', '/services/create', { body });
  };
  await create(
    'peers',
    NETWORKS.map(({ Name }) => Name),
  );
  await create('extra', ['lan'], { Constraints: ['node.role==manager'] });
  const peers = await runningTasks(cluster, 'peers', 3, STEP_MS);
  const [a, b, c, extra] = [
    ...agents.flatMap((agent) => peers.filter((task) => task.agent === agent)),
    ...(await runningTasks(cluster, 'extra', 1, STEP_MS)),
  ].map((task) => new Member(lab, task));
  if (!a || !b || !c || !extra) throw new Error('A task is missing');
  return { cluster, a, b, c, extra };
}

test('multicast reaches the members of a group on three hosts', {
  skip: !canMakeLab() && 'needs root',
  timeout: 5 * STEP_MS,
}, async (t) => {
  const setup = await setUp(await borrowCluster(t, { hosts: 3, flags: { 'packet-threads': '2' } }));
  await t.test('avahi in three tasks finds the others', (t) => checkAvahi(t, setup));
  await t.test('datagrams, fragments and superframes arrive once', async (t) => {
    await checkDelivery(t, setup, '239.1.1.1', 'abc');
    await checkDelivery(t, setup, 'ff05::1234', 'def');
    await checkDelivery(t, setup, '239.1.1.2', 'ghi', 'eth2');
    await checkDelivery(t, setup, 'ff02::1235', 'jkl', 'eth2');
  });
  await t.test('only members and their nodes receive', (t) => checkMembership(t, setup));
  await t.test('rules apply to each receiver', (t) => checkRules(t, setup));
  await t.test('the rate limit holds', (t) => checkRate(t, setup));
  await t.test('a restarted agent learns the members again', (t) => checkRestart(t, setup));
});
