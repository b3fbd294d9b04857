// Tests the fast path between two agents with real traffic. `npm test -- --suite kernels` repeats
// this file under other kernels.
import { once } from 'node:events';
import { readFileSync, statSync } from 'node:fs';
import { release } from 'node:os';
import { type Test, test } from 'tap';
import { type Cluster, eventually, startPacketCluster, WEFT } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { TASKS_PER_NODE } from '../../support/lab/restart-sizes.ts';
import {
  dropsOf,
  ECHO_PORT,
  HTTP_PORT,
  type PlacedTask,
  runningTasks,
  SERVER_COMMAND,
  TestClient,
  vipOf,
} from '../../support/lab/services.ts';
import {
  EstablishedFlows,
  type FlowEnds,
  fastPathIsOpen,
  fastPathStatusOf,
  PUBLISH_ECHOES,
} from '../../support/traffic/established-flows.ts';
import { readPcapng } from '../../support/traffic/pcapng-reader.ts';

/** Timeout for each step. An emulated machine needs most of this time. */
const STEP_MS = 600_000;
const PUBLISHED = 8080;
const TRANSFER_BYTES = 4 * 1024 * 1024;
const CAPTURED_LINES = 20;
/**
 * Reason to skip the restart. A new agent trusts its saved endpoints for 15 s, and an emulated
 * agent can need longer to reach its peers.
 */
const SKIP_RESTART = process.env.IS_EMULATED !== undefined && 'an emulated agent starts too slowly';

interface Setup extends FlowEnds {
  readonly cluster: Cluster;
  /** Client in the first task. */
  readonly client: TestClient;
  readonly first: PlacedTask;
  /** Task on the other host than {@link first}. */
  readonly remote: PlacedTask;
}

async function setUp(lab: Lab, threads: number): Promise<Setup> {
  const outside = lab.addHost('client');
  const flags = { 'packet-threads': `${threads}` };
  const cluster = await startPacketCluster(lab, flags);
  const { manager } = cluster;
  await manager.weft('network', 'create', '--ipv6', 'app');
  await manager.weft(
    ...['service', 'create', '--detach', '--name', 'web', '--runtime', 'process'],
    ...['--network', 'app', '--replicas', '4', '--replicas-max-per-node', '2'],
    ...['--publish', `${PUBLISHED}:${HTTP_PORT}`, ...PUBLISH_ECHOES, ...SERVER_COMMAND],
  );
  const tasks = await runningTasks(cluster, 'web', 4, STEP_MS);
  const first = tasks[0]!;
  const remote = tasks.find(({ agent }) => agent !== first.agent)!;
  const client = await TestClient.start(lab, first.netns);
  const vips = await vipOf(cluster, 'web', 'app');
  const visitor = await TestClient.start(lab, outside);
  const urls = cluster.agents.map(({ host }) => `http://[${host.address6}]:${PUBLISHED}`);
  const allAnswer = async () => {
    const replies = await visitor.get(urls, 40);
    const tasks = new Set(replies.map(({ task }) => task));
    return (replies.every(({ ok }) => ok) && tasks.size === 4) || undefined;
  };
  await eventually('all tasks answer', allAnswer, STEP_MS);
  // A slow machine moves SYNs on. Their first backends repeat a SYN-ACK that the agents drop.
  const isCalm = async ({ netns }: PlacedTask) =>
    (await lab.exec(netns, ['ss', '-Htn', 'state', 'syn-recv'])).stdout === '';
  for (const task of tasks)
    await eventually(
      'no handshake is open',
      async () => (await isCalm(task)) || undefined,
      STEP_MS,
    );
  await fastPathIsOpen(cluster, STEP_MS);
  return { cluster, client, first, remote, tasks, vips, outside };
}

async function fastPathBytes({ agents }: Cluster): Promise<number> {
  const statuses = await Promise.all(agents.map(fastPathStatusOf));
  return statuses.reduce((sum, one) => sum + (one.dataPlane.packets['fast-path-bytes'] ?? 0), 0);
}

/** Uploads to and downloads from each URL, and checks the data and that the fast path took part. */
async function checkTransfers(t: Test, cluster: Cluster, client: TestClient, urls: string[]) {
  for (const url of urls) {
    const before = await fastPathBytes(cluster);
    const up = await client.upload(url, TRANSFER_BYTES);
    const down = await client.download(url, TRANSFER_BYTES);
    t.same([up.received, down.received], [up.sent, down.sent], `${url} transfers whole data`);
    t.ok((await fastPathBytes(cluster)) - before > TRANSFER_BYTES / 2, 'on the fast path');
  }
}

/** Returns the sum of the TCP/IP stack's checksum errors in the tasks and on the outside host. */
async function checksumErrors({ cluster, tasks, outside }: Setup): Promise<number> {
  let errors = 0;
  for (const netns of [outside, ...tasks.map((task) => task.netns)]) {
    const { stdout } = await cluster.lab.exec(netns, ['nstat', '-asz', '*CsumErrors']);
    for (const [, count] of stdout.matchAll(/CsumErrors\s+(\d+)/g)) errors += Number(count);
  }
  return errors;
}

/**
 * Makes the underlay behave like a wire. A veth passes superframes and partial checksums on, so a
 * wrong header for segmentation or a wrong checksum would go unnoticed.
 */
async function useWire({ cluster, outside }: Setup): Promise<void> {
  const features = ['tx', 'off', 'rx', 'off', 'gso', 'off', 'tso', 'off', 'gro', 'on'];
  for (const host of [outside, ...cluster.agents.map((agent) => agent.host)]) {
    await cluster.lab.exec(host, ['ethtool', '-K', 'eth0', ...features]);
    // A veth applies GRO only if its peer has no TSO.
    const port = `p${cluster.lab.hosts.indexOf(host) + 1}`;
    await cluster.lab.exec(`${cluster.lab.prefix}sw`, ['ethtool', '-K', port, 'tso', 'off']);
  }
}

/** Adds a namespace behind the first task, which masquerades and segments like a VPN gateway. */
async function behindGateway({ cluster: { lab }, first }: Setup): Promise<string> {
  const inner = lab.addHost('inner').netns;
  const gateway = `
    ip link add lan type veth peer name lan netns ${inner}
    ip addr add 192.0.2.1/24 dev lan && ip link set lan up
    ethtool -K lan tx off tso off gso off && echo 1 >/proc/sys/net/ipv4/ip_forward
    nft 'add table nat; add chain nat out { type nat hook postrouting priority 100; }'
    nft 'add rule nat out ip saddr 192.0.2.2 masquerade'`;
  const client = `
    ip addr add 192.0.2.2/24 dev lan && ip link set lan mtu 1400 up
    ip route add default via 192.0.2.1`;
  await lab.exec(first.netns, ['sh', '-ec', gateway]);
  await lab.exec(inner, ['sh', '-ec', client]);
  return inner;
}

async function checkCapture(t: Test, { cluster, client, remote }: Setup): Promise<void> {
  // The capture runs on the receiver, whose peer keeps sending to the fast path port.
  const { lab } = cluster;
  const file = `${lab.folder}/established.pcapng`;
  const weft = [process.execPath, WEFT, '-H', `unix://${remote.agent.socket}`];
  const command = [
    'sh',
    '-c',
    `exec "$@" >${file}`,
    'sh',
    ...weft,
    'capture',
    'app',
    '--task',
    remote.id,
  ];
  const capture = lab.spawn(remote.agent.host, command);
  const hasStarted = async () => {
    if (capture.exitCode !== null) throw new Error('The capture has ended');
    return (statSync(file, { throwIfNoEntry: false })?.size ?? 0) > 0;
  };
  await eventually('the capture starts', async () => (await hasStarted()) || undefined, STEP_MS);
  for (let line = 0; line < CAPTURED_LINES; line += 1) await client.say('long', `seen ${line}`);
  capture.kill('SIGINT');
  await once(capture, 'exit');
  const lines = readPcapng(readFileSync(file)).packets.flatMap(({ direction, bytes }) => {
    const [line] = /seen \d+/.exec(bytes.toString('latin1')) ?? [];
    return line === undefined ? [] : [`${direction} ${line}`];
  });
  t.equal(new Set(lines).size, 2 * CAPTURED_LINES);
}

async function receivedBytes({ cluster, first }: Setup): Promise<number> {
  const { stdout } = await cluster.lab.exec(first.netns, [
    'ip',
    '-s',
    '-j',
    'link',
    'show',
    'eth0',
  ]);
  return (JSON.parse(stdout) as [{ stats64: { rx: { bytes: number } } }])[0].stats64.rx.bytes;
}

async function checkRestart(t: Test, { cluster }: Setup, flows: EstablishedFlows): Promise<void> {
  const replicas = TASKS_PER_NODE * cluster.agents.length;
  await cluster.manager.weft(
    ...['service', 'create', '--detach', '--name', 'idle', '--runtime', 'process'],
    ...['--network', 'app', '--replicas', `${replicas}`, 'sleep', 'infinity'],
  );
  await runningTasks(cluster, 'idle', replicas, STEP_MS);
  await flows.reachFastPath(STEP_MS);
  await Promise.all(cluster.agents.map((agent) => agent.kill()));
  t.same(await flows.failing(), [], 'while no agent runs');
  const fewer = { 'packet-threads': '1' };
  let areReady = false;
  const started = Promise.all(cluster.agents.map((agent) => agent.start(fewer))).finally(() => {
    areReady = true;
  });
  const failed: string[] = [];
  while (!areReady) failed.push(...(await flows.failing()));
  await started;
  t.same(failed, [], 'while the agents start');
  await fastPathIsOpen(cluster, STEP_MS);
  await flows.reachFastPath(STEP_MS);
  t.same(await flows.failingWithoutAgents(), [], 'on the fast path of the new agents');
}

for (const [underlay, threads] of [
  ['IPv4', 2],
  ['IPv6', 1],
] as const) {
  test(`the fast path carries flows over an ${underlay} underlay on Linux ${release()}`, {
    skip: !canMakeLab() && 'needs root',
    timeout: 6 * STEP_MS,
  }, async (t) => {
    const lab = new Lab({ ipv4: underlay === 'IPv4' });
    t.teardown(() => lab.close());
    const setup = await setUp(lab, threads);
    const { cluster, client, remote, vips } = setup;
    const overlay = [remote.address, `[${remote.address6}]`, vips.vip, `[${vips.vip6}]`];
    const urls = overlay.map((address) => `http://${address}`);

    // The set-up sends requests before the tasks are ready, and the agents may drop those.
    const droppedBefore = await dropsOf(cluster);
    const flows = await EstablishedFlows.open(cluster, setup);
    await t.test('established flows of every kind need no agent', async (t) => {
      await flows.reachFastPath(STEP_MS);
      t.same(await flows.failingWithoutAgents(), []);
    });
    if (underlay === 'IPv4') {
      await t.test(
        'established flows lose nothing while the agents are killed and restarted',
        { skip: SKIP_RESTART },
        (t) => checkRestart(t, setup, flows),
      );
      await t.test('a capture sees every packet of an established flow', async (t) => {
        await client.open('long', remote.address, ECHO_PORT);
        for (let line = 0; line < CAPTURED_LINES; line += 1) await client.say('long', 'warm');
        await checkCapture(t, setup);
      });
    }
    await t.test('superframes arrive whole, and the interface counts them', async (t) => {
      const before = await receivedBytes(setup);
      await checkTransfers(t, cluster, client, urls);
      t.ok((await receivedBytes(setup)) - before >= urls.length * TRANSFER_BYTES);
    });
    await t.test('a task can forward and segment the superframes that it receives', async (t) => {
      const inner = await TestClient.start(lab, await behindGateway(setup));
      await checkTransfers(t, cluster, inner, [`http://${remote.address}`]);
    });
    const { address, address6 } = remote.agent.host;
    const hosts = underlay === 'IPv4' ? [address, `[${address6}]`] : [`[${address6}]`];
    const published = hosts.map((host) => `http://${host}:${PUBLISHED}`);
    const outsider = await TestClient.start(lab, setup.outside);
    await t.test('segments have valid headers and checksums on a wire', async (t) => {
      await useWire(setup);
      await checkTransfers(t, cluster, client, urls);
      await checkTransfers(t, cluster, outsider, published);
      t.same(await flows.failing(), []);
      t.equal(await checksumErrors(setup), 0);
    });
    await t.test('superframes of rx-gro-list have no checksum errors', async (t) => {
      for (const { host } of cluster.agents) {
        await lab.exec(host, ['ethtool', '-K', 'eth0', 'rx-gro-list', 'on']);
      }
      await checkTransfers(t, cluster, client, urls);
      await checkTransfers(t, cluster, outsider, published);
      t.equal(await checksumErrors(setup), 0);
    });
    const dropped = [...(await dropsOf(cluster))];
    const more = dropped.filter(([what, count]) => count > (droppedBefore.get(what) ?? 0));
    t.same(more, [], 'no agent dropped a packet');
  });
}
