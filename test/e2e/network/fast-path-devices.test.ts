// Follows the fast path's devices, filters and port through the life of two agents.

import { readFileSync } from 'node:fs';
import { release } from 'node:os';
import { type Test, test } from 'tap';
import { hasDirectDelivery } from '../../../src/dataplane/fast-path/fast-path-programs.ts';
import type { FastPathReport } from '../../../src/node/underlay/fast-path.ts';
import {
  type Cluster,
  eventually,
  type LabAgent,
  startCluster,
} from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { MovingHosts } from '../../support/lab/moving-hosts.ts';
import {
  ECHO_PORT,
  runningTasks,
  SERVER_COMMAND,
  statusOf,
  TestClient,
  UDP_PORT,
} from '../../support/lab/services.ts';

const IS_DIRECT = hasDirectDelivery(release());

interface Status {
  readonly paths: readonly { readonly fastPath: { readonly state: string } }[];
  readonly dataPlane: {
    readonly fastPath: FastPathReport;
    readonly drops: Readonly<Record<string, number>>;
    readonly packets: Readonly<Record<string, number>>;
  };
}

/** Agent, with the commands that inspect and damage its host. */
class Host {
  readonly lab: Lab;
  readonly agent: LabAgent;

  constructor(lab: Lab, agent: LabAgent) {
    this.lab = lab;
    this.agent = agent;
  }

  async sh(script: string): Promise<string> {
    return (await this.lab.exec(this.agent.host, ['sh', '-ec', script])).stdout;
  }

  async status(): Promise<Status> {
    return (await this.agent.api.json('GET', '/weft/status')) as Status;
  }

  /** Waits until the fast path receives on `port`, or has no port. Returns the agent's report. */
  hasPort(port: number | undefined): Promise<FastPathReport> {
    return eventually(`the fast path port is ${port}`, async () => {
      const { fastPath } = (await this.status()).dataPlane;
      return fastPath.port === port ? fastPath : undefined;
    });
  }

  /** Lists the shared devices that are up, weft's filters and the sysctl, one per line. */
  async parts(): Promise<string> {
    return await this.sh(`
      for device in eth0 eth1 weft0 weft-miss weft-vxlan; do
        ip -o link show up dev $device 2>/dev/null | grep -o ' weft-[a-z]*:' || true
        for hook in ingress egress; do
          tc filter show dev $device $hook 2>/dev/null | grep -o -m1 'from_[a-z]*' | sed "1!d; s/^/$device /"
        done
      done
      cat /proc/sys/net/ipv4/conf/lo/forwarding`);
  }

  async hasParts(expected: string): Promise<void> {
    await eventually(expected, async () => (await this.parts()) === expected || undefined);
  }

  /** Waits until the agent's nftables table exempts exactly these ports of incoming datagrams. */
  async exempts(...ports: readonly number[]): Promise<void> {
    await eventually(`only ${ports} are untracked`, async () => {
      const rules = await this.sh('nft list chain inet weft tunnel-in');
      return String(rules.match(/(?<=udp dport )\d+/g)) === String(ports) || undefined;
    });
  }
}

const COMPLETE = [
  ...(IS_DIRECT ? ['eth0 from_underlay'] : []),
  'weft0 from_host',
  ' weft-miss:',
  'weft-miss from_task',
  ' weft-vxlan:',
  'weft-vxlan from_tunnel',
  '1\n',
].join('\n');

interface Scene {
  readonly cluster: Cluster;
  readonly one: Host;
  readonly two: Host;
  /** Client in the task of the first host, connected to the task of the second host. */
  readonly client: TestClient;
}

async function setUp(lab: Lab): Promise<Scene> {
  const cluster = await startCluster(lab, 2);
  const [one, two] = cluster.agents.map((agent) => new Host(lab, agent));
  if (one === undefined || two === undefined) throw new Error('The lab has no hosts');
  await one.agent.api.json('POST', '/networks/create', {
    body: { Name: 'app', Driver: 'overlay' },
  });
  await one.agent.weft(
    ...['service', 'create', '--detach', '--name', 'echo', '--runtime', 'process'],
    ...['--network', 'app', '--mode', 'global', ...SERVER_COMMAND],
  );
  const tasks = await runningTasks(cluster, 'echo', 2);
  const [from, to] = [one, two].map(({ agent }) => tasks.find((task) => task.agent === agent));
  if (from === undefined || to === undefined) throw new Error('A host has no task');
  const client = await TestClient.start(lab, from.netns);
  await eventually('the server listens', () =>
    client.open('stream', to.address, ECHO_PORT).catch(() => undefined),
  );
  return { cluster, one, two, client };
}

async function talk({ client }: Scene): Promise<void> {
  for (let line = 0; line < 20; line += 1) {
    const reply = await client.say('stream', `line${line}`);
    if (!reply?.endsWith(` line${line}`)) throw new Error(`The connection answered ${reply}`);
  }
}

/** Talks until both hosts use the peer's fast path port, and the programs forward packets. */
async function reachFastPath(scene: Scene): Promise<void> {
  for (const host of [scene.one, scene.two]) {
    let before: number | undefined;
    await eventually('the connection takes the fast path', async () => {
      await talk(scene);
      const { paths, dataPlane } = await host.status();
      if (paths[0]?.fastPath.state !== 'open') return undefined;
      const packets = dataPlane.packets['fast-path-packets'] ?? 0;
      before ??= packets;
      return packets > before || undefined;
    });
  }
}

async function checkStart(t: Test, scene: Scene): Promise<void> {
  const { two } = scene;
  t.match(await two.hasPort(4790), { isActive: true });
  t.equal(await two.parts(), COMPLETE);
  t.match(await two.sh('ip -d link show weft-vxlan'), /NOARP.*external.*dstport 4790/s);
  const miss = await two.sh('ip -d link show weft-miss');
  t.match(miss, /NOARP.*noqueue.*persist off/s);
  const [, frames, queues = 1] = /qlen (\d+)(?:.* numqueues (\d+))?/s.exec(miss) ?? [];
  t.equal(Number(frames) * Number(queues), 16_384, 'the packet threads share the frames');
  t.equal(
    await two.sh('ip -o addr show dev weft-vxlan; ip -o addr show dev weft-miss'),
    '',
    'no addresses',
  );
  await two.exempts(4789, 4790);
  await reachFastPath(scene);
  t.notMatch(two.agent.log, 'restoring it', 'a new node needs no repair');
  for (const host of [scene.one, two]) {
    t.notOk((await host.status()).dataPlane.drops['unknown-vtep'], 'early probes are no drops');
  }
}

async function checkRestart(t: Test, scene: Scene): Promise<void> {
  const { two } = scene;
  const indexes = () => two.sh('ip -o link show group 4790 | cut -d: -f1,2');
  const programId = () => two.sh("tc filter show dev weft-vxlan ingress | grep -o ' id [0-9]*'");
  const before = { indexes: await indexes(), programId: await programId() };
  await two.agent.kill();
  await t.resolves(talk(scene), 'the connection needs no agent');
  await two.agent.start();
  t.equal(await indexes(), before.indexes, 'the agent adopts the devices');
  t.equal(await programId(), before.programId, 'the agent reuses the unchanged programs');
  t.equal(await two.parts(), COMPLETE);
  await talk(scene);
}

async function checkLongAbsence(t: Test, scene: Scene): Promise<void> {
  const { one, two } = scene;
  await two.agent.kill();
  process.kill(Number(readFileSync(`${two.agent.runDirectory}/keeper.pid`, 'utf8')), 'SIGKILL');
  await eventually(
    'gossip declares the node dead',
    async () =>
      (await statusOf(one.agent)).gossip?.members.some(({ state }) => state === 'dead') ||
      undefined,
  );
  t.equal((await one.status()).paths.length, 1, 'the peer keeps its path to the silent node');
  await two.agent.start();
  t.equal(await two.parts(), COMPLETE);
  await t.resolves(reachFastPath(scene));
}

async function checkNewAddress(t: Test, scene: Scene): Promise<void> {
  const { cluster, one, two } = scene;
  const hosts = new MovingHosts(cluster.lab, cluster.agents);
  hosts.remove(two.agent);
  hosts.add(two.agent);
  await hosts.known(one.agent);
  await t.resolves(reachFastPath(scene));
}

async function checkRepair(t: Test, scene: Scene): Promise<void> {
  const { one, two } = scene;
  await two.sh('ip link delete weft-vxlan; ip link delete weft-miss; ip link delete weft0');
  await one.sh(`
    ip link set weft-vxlan down; tc filter delete dev weft-miss ingress
    tc qdisc delete dev weft0 clsact; tc qdisc delete dev eth0 clsact || true
    echo 0 >/proc/sys/net/ipv4/conf/lo/forwarding`);
  for (const host of [one, two]) await host.hasParts(COMPLETE);
  await t.resolves(reachFastPath(scene));
}

async function checkPublishedPort(t: Test, scene: Scene): Promise<void> {
  const { cluster, one, two } = scene;
  await one.agent.weft(
    ...['service', 'create', '--detach', '--name', 'taker', '--runtime', 'process'],
    ...['--network', 'app', '--publish', `4790:${UDP_PORT}/udp`, ...SERVER_COMMAND],
  );
  t.match((await two.hasPort(undefined)).portReason, 'a service publishes UDP port 4790');
  await two.exempts(4789);
  const outsider = await TestClient.start(cluster.lab, cluster.lab.addHost('outsider'));
  await eventually('the published port answers', async () => {
    const [reply] = await outsider.who(two.agent.host.address, 4790, 1, 1);
    return reply?.ok === true || undefined;
  });
  await talk(scene);
  await one.agent.api.json('DELETE', '/services/taker');
  await two.exempts(4789, 4790);
  t.equal(await two.parts(), COMPLETE, 'the fast path takes the free port again');
  await t.resolves(reachFastPath(scene));
}

async function checkOtherPort(t: Test, scene: Scene): Promise<void> {
  const { two } = scene;
  await two.agent.stop();
  await two.sh(`
    ip link add taken up type vxlan id 7 dstport 4801
    tc filter add dev eth0 ingress pref 1 protocol arp u32 match u32 0 0 classid :1 || true`);
  await two.agent.start({ 'fast-path-port': '4801' });
  t.match(await two.hasPort(undefined), { isActive: true, portReason: /port 4801 is in use/ });
  t.notMatch(await two.parts(), /weft-vxlan|from_underlay/);
  await talk(scene);
  await two.agent.stop();
  await two.agent.start({ 'fast-path-port': '4802' });
  await two.exempts(4789, 4802);
  await t.resolves(reachFastPath(scene));
}

async function checkRemoval(t: Test, scene: Scene): Promise<void> {
  const { one, two } = scene;
  await two.agent.kill();
  await two.agent.start({ 'fast-path': 'off' });
  t.match((await two.status()).dataPlane.fastPath, { isActive: false, reason: /--fast-path off/ });
  t.equal(await two.parts(), '1\n');
  await t.resolves(talk(scene), 'a task with a veth keeps its connection');
  if (IS_DIRECT)
    t.match(await two.sh('tc filter show dev eth0 ingress'), 'u32', 'a foreign filter');
  await one.agent.weft('leave', '--force');
  t.notMatch(await one.sh('ip -o link; tc qdisc'), /: weft|clsact/, 'nothing remains after leave');
}

test('the fast path on two hosts', {
  skip: !canMakeLab() && 'needs root',
  timeout: 300_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const scene = await setUp(lab);
  const steps = {
    'starts with silent devices and their programs': checkStart,
    'outlives its agent, and the next agent takes over': checkRestart,
    'returns after gossip declared the node dead and its keeper died': checkLongAbsence,
    'is repaired after other programs remove its parts': checkRepair,
    'gives its port to a service that publishes the port': checkPublishedPort,
    'follows a new advertised address': checkNewAddress,
    'reports a port that is in use, and moves to another port': checkOtherPort,
    'is removed by --fast-path off and by weft leave': checkRemoval,
  };
  for (const [name, step] of Object.entries(steps)) await t.test(name, (t) => step(t, scene));
});
