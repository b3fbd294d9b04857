// Tests two hosts whose path MTU drops from 1500 to 1280 bytes while connections are open. The
// routers either send ICMP errors or drop oversized packets silently (a black hole).
import { type Test, test } from 'tap';
import { type Cluster, eventually, startCluster } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import {
  ECHO_PORT,
  HTTP_PORT,
  type PlacedTask,
  runningTasks,
  SERVER_COMMAND,
  statusOf,
  TestClient,
  UDP_PORT,
  vipOf,
} from '../../support/lab/services.ts';

const MEGABYTES_2 = 2 * 1024 * 1024;
const NARROW_MTU = 1280;
/**
 * Bytes that VXLAN adds to an inner packet. An encrypted network also adds
 * {@link ENCRYPTION_OVERHEAD}.
 */
const OVERHEAD = 50;
const ENCRYPTION_OVERHEAD = 32;
const PUBLISHED = 8080;
const UDP_HEADERS = 28;

/**
 * Ruleset for nftables that turns a router into a black hole by dropping its outgoing ICMP errors.
 */
const SILENCE = `table inet silence {
  chain out {
    type filter hook output priority 0;
    icmp type destination-unreachable drop
    icmpv6 type packet-too-big drop
  }
}`;

/** Creates two routers that are connected by a link with {@link NARROW_MTU}. */
function addRouters(lab: Lab): readonly [LabHost, LabHost] {
  const left = lab.addHost('left');
  const right = lab.addHost('right');
  lab.ip([
    `link add mid netns ${left.netns} mtu ${NARROW_MTU} type veth peer name mid netns ${right.netns} mtu ${NARROW_MTU}`,
  ]);
  for (const [router, address] of [
    [left, '10.250.0.1'],
    [right, '10.250.0.2'],
  ] as const) {
    lab.ip([`addr add ${address}/30 dev mid`, `link set mid mtu ${NARROW_MTU} up`], router);
  }
  return [left, right];
}

async function configureRouter(lab: Lab, router: LabHost, isSilent: boolean): Promise<void> {
  await lab.exec(router, ['sysctl', '-qw', 'net.ipv4.ip_forward=1']);
  if (isSilent) await lab.exec(router, ['nft', SILENCE]);
}

/** Routes the traffic between `a` and `b` through the low-MTU link. */
function narrow(
  lab: Lab,
  [a, b]: readonly [LabHost, LabHost],
  [left, right]: readonly [LabHost, LabHost],
): void {
  lab.ip([`route replace ${b.address}/32 via 10.250.0.2 dev mid`], left);
  lab.ip([`route replace ${a.address}/32 via 10.250.0.1 dev mid`], right);
  lab.ip([`route replace ${b.address}/32 via ${left.address} dev eth0`], a);
  lab.ip([`route replace ${a.address}/32 via ${right.address} dev eth0`], b);
}

/** Returns the path MTU that each agent uses for each of its peers. */
async function pathMtus({ agents }: Cluster): Promise<readonly (number | undefined)[]> {
  const statuses = await Promise.all(agents.map((agent) => statusOf(agent)));
  return statuses.flatMap(({ paths = [] }) => paths.map(({ mtuBytes }) => mtuBytes));
}

async function moves(t: Test, client: TestClient, base: string, name: string): Promise<void> {
  const up = await client.upload(base, MEGABYTES_2);
  t.equal(up.received, up.sent, `2 MB upload ${name} arrives intact`);
  const down = await client.download(base, MEGABYTES_2);
  t.equal(down.received, down.sent, `2 MB download ${name} arrives intact`);
}

/**
 * Sends three pings one at a time and returns the number of replies. `ping -c 3` would wait less
 * than a second for the last reply.
 */
async function answered(lab: Lab, from: PlacedTask, address: string, option: string) {
  let answers = 0;
  for (let turn = 0; turn < 3; turn += 1) {
    const command = ['ping', '-c', '1', '-W', '20', '-s', '1380', '-M', option, address];
    const { stdout } = await lab.exec(from.netns, ['sh', '-c', `${command.join(' ')} || true`]);
    answers += Number(/(\d+) received/.exec(stdout)?.[1]);
  }
  return answers;
}

async function ping(lab: Lab, from: PlacedTask, address: string, ...options: string[]) {
  const command = ['ping', '-c', '3', '-i', '0.3', '-W', '1', '-s', '1380', ...options, address];
  const { stdout } = await lab.exec(from.netns, ['sh', '-c', `${command.join(' ')} || true`]);
  return stdout;
}

for (const [name, isSilent, isEncrypted] of [
  ['when routers send ICMP errors', false, false],
  ['when routers send no ICMP errors', true, false],
  ['on an encrypted network without ICMP errors', true, true],
] as const) {
  /** Maximum size of an inner packet on the low-MTU path. */
  const innerMtu = NARROW_MTU - OVERHEAD - (isEncrypted ? ENCRYPTION_OVERHEAD : 0);
  const datagramBytes = [1, innerMtu - UDP_HEADERS, innerMtu - UDP_HEADERS + 1, 1_370, 9_000];
  test(`traffic adapts to a lower path MTU ${name}`, {
    skip: !canMakeLab() && 'needs root',
    timeout: 240_000,
  }, async (t) => {
    const lab = new Lab();
    t.teardown(() => lab.close());
    const outside = lab.addHost('client');
    const cluster = await startCluster(lab, 2);
    const { manager, agents } = cluster;
    const hosts = agents.map(({ host }) => host) as unknown as readonly [LabHost, LabHost];
    // Sessions between agents use the host's TCP, which needs MTU probing to get through a black
    // hole.
    for (const host of hosts) await lab.exec(host, ['sysctl', '-qw', 'net.ipv4.tcp_mtu_probing=1']);
    const routers = addRouters(lab);
    for (const router of routers) await configureRouter(lab, router, isSilent);

    const flags = isEncrypted ? ['--opt', 'encrypted'] : [];
    await manager.weft('network', 'create', ...flags, '--subnet', '10.77.0.0/24', 'app');
    await manager.weft(
      ...['service', 'create', '--name', 'web', '--runtime', 'process', '--network', 'app'],
      ...['--replicas', '2', '-p', `${PUBLISHED}:${HTTP_PORT}`, ...SERVER_COMMAND],
    );
    const tasks = await runningTasks(cluster, 'web', 2);
    const here = tasks.find(({ agent }) => agent === agents[0]) as PlacedTask;
    const there = tasks.find(({ agent }) => agent === agents[1]) as PlacedTask;
    const { vip } = await vipOf(cluster, 'web', 'app');
    const [fromHere, fromThere, client] = await Promise.all([
      TestClient.start(lab, here.netns),
      TestClient.start(lab, there.netns),
      TestClient.start(lab, outside),
    ]);

    await eventually('path MTU discovery completes on both hosts', async () => {
      const statuses = await Promise.all(agents.map((agent) => statusOf(agent)));
      const paths = statuses.flatMap((status) => status.paths ?? []);
      const isReady = paths.length === 2 && paths.every(({ state }) => state === 'complete');
      return isReady || undefined;
    });
    t.same(await pathMtus(cluster), [1500, 1500]);
    await fromHere.firstAnswer(`http://${there.address}`);
    await moves(t, fromHere, `http://${there.address}`, 'before the change');
    t.equal(await fromHere.open('old', there.address, ECHO_PORT), true);

    narrow(lab, hosts, routers);
    const text = 'x'.repeat(200_000);
    const said = await fromHere.say('old', text);
    t.ok(said?.endsWith(text), 'an existing connection still works in both directions');
    await eventually('both agents detect the lower MTU', async () => {
      const mtus = await pathMtus(cluster);
      return mtus.every((mtu) => mtu === NARROW_MTU) || undefined;
    });
    await moves(t, fromHere, `http://${there.address}`, 'after the change');
    await moves(t, fromThere, `http://${here.address}`, 'after the change, from the other host');
    await moves(t, fromHere, `http://${vip}`, 'to the VIP');
    for (const host of hosts) {
      await moves(t, client, `http://${host.address}:${PUBLISHED}`, `to the port of ${host.name}`);
    }

    t.equal(await answered(lab, here, there.address, 'dont'), 3, 'pings without DF pass');
    const refused = await ping(lab, here, there.address, '-M', 'do');
    t.match(
      refused,
      new RegExp(`mtu ?= ?${innerMtu}`),
      'a ping with DF gets an ICMP error with the MTU',
    );
    t.match(refused, / 0 received/);
    t.ok(
      (await answered(lab, here, there.address, 'want')) >= 2,
      'the sender adapts to the reported MTU',
    );
    const echoed = await fromThere.echo(here.address, UDP_PORT, datagramBytes);
    t.same(echoed, datagramBytes, 'datagrams around the limit');

    const { paths = [], dataPlane } = await statusOf(agents[0] as (typeof agents)[number]);
    const [path] = paths;
    t.match(path, { address: `${hosts[1].address}:4789`, mtuBytes: NARROW_MTU });
    t.ok(
      (path?.rttMs ?? 0) > 0 && (path?.rttMs ?? 1e9) < 1_000,
      `a round trip of ${path?.rttMs} ms`,
    );
    // Only a few probes have been sent so far, so each lost probe raises the ratio sharply.
    const isNoLoss = async (): Promise<true | undefined> => {
      const [now] = (await statusOf(agents[0] as (typeof agents)[number])).paths ?? [];
      return (now?.lossRatio ?? 1) < 0.5 || undefined;
    };
    await eventually('less than half of the probes are lost', isNoLoss, 90_000);
    t.equal(dataPlane?.drops['too-big'], undefined, 'every oversized packet got an ICMP error');
    t.ok((dataPlane?.packets['too-big-answers'] ?? 0) > 0);
    const url = 'http://127.0.0.1:9477/metrics';
    const metrics = await lab.exec(hosts[0], ['curl', '-fsS', url]);
    for (const family of ['rtt_seconds', 'probe_loss_ratio', 'path_mtu_bytes']) {
      t.match(
        metrics.stdout,
        new RegExp(`weft_peer_${family}\\{node="\\w+",vtep="${hosts[1].address}"\\}`),
      );
    }
  });
}
