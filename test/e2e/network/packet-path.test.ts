// Tests the parts of the packet path between two agents that can differ between kernel versions.
// `npm test -- --suite kernels` and `npm test -- --suite arm64` run this file in an emulated
// machine, which is about 20 times slower.
import { isIPv6 } from 'node:net';
import { release } from 'node:os';
import { type Test, test } from 'tap';
import { releaseProgram } from '../../releases/release.ts';
import { type Cluster, eventually, startPacketCluster, WEFT } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import {
  dropsOf,
  HTTP_PORT,
  type PlacedTask,
  runningTasks,
  SERVER_COMMAND,
  TestClient,
  vipOf,
} from '../../support/lab/services.ts';
import {
  EstablishedFlows,
  fastPathIsOpen,
  PUBLISH_ECHOES,
} from '../../support/traffic/established-flows.ts';
import { TrafficEnd } from '../../support/traffic/traffic-end.ts';

/** Timeout for each step. An emulated machine needs most of this time. */
const STEP_MS = 600_000;
const PUBLISHED = 8080;
const BURST_DATAGRAMS = 40;
const DATAGRAM_BYTES = [100, 1_200];
const MEGABYTE = 1024 * 1024;
/** Fraction of the full traffic volume to send. Values below 1 shorten the run. */
const SHARE = Number(process.env.PACKET_SHARE ?? 1);
/** True to test only a network with the default options. */
const IS_SMOKE_TEST = process.env.IS_SMOKE_TEST === 'true';

/** Traffic volume to send in each direction. */
interface Amounts {
  readonly streamBytes: number;
  readonly datagrams: number;
}

const UNENCRYPTED: Amounts = { streamBytes: 100 * MEGABYTE, datagrams: 50_000 };

/**
 * Scales the traffic volume by {@link SHARE}. An IPv6 address gets a tenth of the scaled volume.
 */
function partFor(address: string, { streamBytes, datagrams }: Amounts) {
  const share = isIPv6(address) ? SHARE / 10 : SHARE;
  const ofEachSize = (datagrams * share) / DATAGRAM_BYTES.length;
  return {
    bytes: Math.ceil(streamBytes * share),
    bursts: Math.ceil(ofEachSize / BURST_DATAGRAMS),
  };
}

/** Sends TCP streams and UDP bursts to every address of a task. */
async function send(t: Test, from: TrafficEnd, to: PlacedTask, amounts: Amounts) {
  for (const address of [to.address, to.address6]) {
    const { bytes, bursts } = partFor(address, amounts);
    const { sent, received } = await from.stream(address, bytes);
    t.equal(received, sent, `${bytes} bytes by TCP to ${address}`);
    for (const size of DATAGRAM_BYTES) {
      const { sent, received } = await from.bursts(address, bursts, BURST_DATAGRAMS, size);
      const datagrams = bursts * BURST_DATAGRAMS;
      const what = `${datagrams} datagrams of ${size} bytes`;
      const [, digest] = sent.split(' ');
      t.equal(received, `${datagrams} ${digest}`, `${what} in bursts to ${address}`);
    }
  }
}

/** Creates a dual-stack network and a service with a task on each host. */
async function serviceOn(cluster: Cluster, network: string, options: readonly string[]) {
  const { manager } = cluster;
  const name = `on-${network}`;
  await manager.weft('network', 'create', '--ipv6', ...options, network);
  await manager.weft(
    ...['service', 'create', '--detach', '--name', name, '--runtime', 'process'],
    ...['--network', network, '--replicas', '2', '--replicas-max-per-node', '1'],
    ...(network === 'plain' ? ['--publish', `${PUBLISHED}:${HTTP_PORT}`, ...PUBLISH_ECHOES] : []),
    ...SERVER_COMMAND,
  );
  const [first, second] = await runningTasks(cluster, name, 2, STEP_MS);
  if (first === undefined || second === undefined)
    throw new Error(`${name} has fewer than two tasks`);
  return [first, second] as const;
}

async function checkPublishedPort(t: Test, lab: Lab, cluster: Cluster, outside: LabHost) {
  const client = await TestClient.start(lab, outside);
  for (const { host } of cluster.agents) {
    for (const address of [host.address, `[${host.address6}]`]) {
      const url = `http://${address}:${PUBLISHED}`;
      const answer = async () => (await client.get([url], 1)).find(({ ok }) => ok);
      const reply = await eventually(`${url} answers`, answer, STEP_MS);
      const expected = address === host.address ? outside.address : outside.address6;
      t.equal(reply.client, expected, `${url} answers, and sees the client's address`);
    }
  }
}

async function checkNames(t: Test, cluster: Cluster, network: string, task: PlacedTask) {
  const service = `on-${network}`;
  const { vip, vip6, gateway } = await vipOf(cluster, service, network);
  for (const [type, expected] of [
    ['A', vip],
    ['AAAA', vip6],
  ] as const) {
    const question = ['dig', '+short', '+time=20', `@${gateway}`, service, type];
    const { stdout } = await cluster.lab.exec(task.netns, question, STEP_MS);
    t.equal(stdout.trim(), expected, `the service's name has the ${type} record of its VIP`);
  }
}

/** Exchanges `amounts` between two tasks, and checks that no agent drops anything meanwhile. */
async function exchangeWhole(
  t: Test,
  cluster: Cluster,
  [first, second]: readonly [PlacedTask, PlacedTask],
  amounts: Amounts,
) {
  const start = ({ netns }: PlacedTask) => TrafficEnd.start(cluster.lab, netns);
  const [here, there] = await Promise.all([start(first), start(second)]);
  // Opens the encrypted channel before counting drops. On a slow machine, the first packets expire
  // while they wait for the handshake.
  await here.stream(second.address, 1);
  const before = await dropsOf(cluster);
  await send(t, here, second, amounts);
  await send(t, there, first, amounts);
  const after = await dropsOf(cluster);
  const more = [...after].filter(([what, count]) => count > (before.get(what) ?? 0));
  t.same(more, [], 'no agent dropped a packet');
}

/** @param peer - Program of the second agent. */
async function checkPacketPath(t: Test, peer: string): Promise<void> {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const outside = lab.addHost('client');
  const cluster = await startPacketCluster(lab, {}, peer);

  const plain = await serviceOn(cluster, 'plain', []);
  await fastPathIsOpen(cluster, STEP_MS);
  await t.test('TCP and UDP cross the fast path without drops', (t) =>
    exchangeWhole(t, cluster, plain, UNENCRYPTED),
  );
  await t.test('a published port responds over IPv4 and IPv6', (t) =>
    checkPublishedPort(t, lab, cluster, outside),
  );
  await t.test('a service name resolves to its VIPs', (t) =>
    checkNames(t, cluster, 'plain', plain[0]),
  );
  if (IS_SMOKE_TEST) return;

  await t.test('established flows of every kind need no agent', async (t) => {
    const vips = await vipOf(cluster, 'on-plain', 'plain');
    const flows = await EstablishedFlows.open(cluster, { tasks: plain, vips, outside });
    await flows.reachFastPath(STEP_MS);
    t.same(await flows.failingWithoutAgents(), []);
  });

  const userspace = await serviceOn(cluster, 'userspace', ['--opt', 'fast-path=off']);
  await t.test('TCP and UDP cross the unencrypted userspace path without drops', (t) =>
    exchangeWhole(t, cluster, userspace, UNENCRYPTED),
  );
  await t.test('a service name resolves on the userspace path', (t) =>
    checkNames(t, cluster, 'userspace', userspace[0]),
  );

  const sealed = await serviceOn(cluster, 'sealed', ['--opt', 'encrypted']);
  await t.test('TCP and UDP cross an encrypted network without drops', async (t) => {
    await exchangeWhole(t, cluster, sealed, {
      streamBytes: 20 * MEGABYTE,
      datagrams: 10_000,
    });
  });
}

const options = { skip: !canMakeLab() && 'needs root', timeout: 4 * STEP_MS };
const { PEER_RELEASE } = process.env;
const ends = PEER_RELEASE ? `to and from an agent of ${PEER_RELEASE}` : 'between two agents';
test(`packets pass ${ends} on Linux ${release()}`, options, (t) =>
  checkPacketPath(t, PEER_RELEASE ? releaseProgram(PEER_RELEASE) : WEFT),
);
