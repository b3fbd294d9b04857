// Tests the fast path on an underlay that is more than one Ethernet segment.
import { test } from 'tap';
import { allReady, eventually, LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import { runningTasks, SERVER_COMMAND, TestClient } from '../../support/lab/services.ts';
import { fastPathIsOpen, fastPathStatusOf } from '../../support/traffic/established-flows.ts';

const TRANSFER_BYTES = 2 * 1024 * 1024;
/** Address of the host on the router's Ethernet segment. */
const NEAR = '10.201.1.2';
/** Address of the host behind the router's VPN. */
const FAR = '10.201.2.2';

/**
 * Connects two hosts through a router. The far host uses a TUN device, which has no link-layer
 * header, like a WireGuard device. The near host has an `ingress` discipline. Both use strict
 * reverse path filtering.
 */
async function route(lab: Lab, near: LabHost, far: LabHost): Promise<void> {
  const router = lab.addHost('router');
  const sh = (host: LabHost, script: string) => lab.exec(host, ['sh', '-ec', script]);
  for (const [host, peer, address] of [
    [router, far, '10.201.2.1'],
    [far, router, FAR],
  ] as const) {
    const tun = `TUN:${address}/24,tun-name=vpn,iff-no-pi,iff-up`;
    lab.spawn(host, ['socat', `UDP-DATAGRAM:${peer.address}:9999,bind=:9999`, tun]);
    await eventually('the VPN is up', () =>
      sh(host, 'ip link set vpn up mtu 1420').catch(() => undefined),
    );
  }
  await sh(router, 'ip addr add 10.201.1.1/24 dev eth0; sysctl -qw net.ipv4.ip_forward=1');
  const strict = 'echo 1 | tee /proc/sys/net/ipv4/conf/*/rp_filter';
  await sh(far, `ip route add default via 10.201.2.1; ${strict}`);
  await sh(
    near,
    `ip addr flush dev eth0; ip addr add ${NEAR}/24 dev eth0; ip route add default via 10.201.1.1
     tc qdisc add dev eth0 ingress; ${strict}`,
  );
}

test('the fast path crosses a router and a VPN with a lower MTU', {
  skip: !canMakeLab() && 'needs root',
  timeout: 240_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const near = new LabAgent(lab, lab.addHost('near'));
  const far = new LabAgent(lab, lab.addHost('far'));
  const cluster = { lab, agents: [near, far], manager: near };
  await route(lab, near.host, far.host);
  await Promise.all([near.start(), far.start()]);
  await near.weft('init', '--advertise-addr', NEAR);
  const token = (await near.weft('join-token', '-q', 'worker')).stdout.trim();
  await far.weft('join', '--advertise-addr', FAR, '--token', token, `${NEAR}:2377`);
  await allReady(near, 2);
  await near.weft('network', 'create', 'app');
  await near.weft(
    ...['service', 'create', '--detach', '--name', 'web', '--runtime', 'process'],
    ...['--network', 'app', '--mode', 'global', ...SERVER_COMMAND],
  );
  const tasks = await runningTasks(cluster, 'web', 2);
  const [from, to] = [near, far].map((agent) => tasks.find((task) => task.agent === agent));
  if (from === undefined || to === undefined) throw new Error('A host has no task');
  const client = await TestClient.start(lab, from.netns);
  const url = `http://${to.address}`;
  await client.firstAnswer(url);
  await fastPathIsOpen(cluster);

  const up = await client.upload(url, TRANSFER_BYTES);
  const down = await client.download(url, TRANSFER_BYTES);
  t.same([up.received, down.received], [up.sent, down.sent], 'the data arrives whole');
  for (const agent of cluster.agents) {
    const hasCarriedBoth = async () => {
      const { packets } = (await fastPathStatusOf(agent)).dataPlane;
      return (packets['fast-path-bytes'] ?? 0) > 1.5 * TRANSFER_BYTES || undefined;
    };
    await t.resolves(eventually(`${agent.host.name} sent and received`, hasCarriedBoth));
  }
});
