// Tests that hosts carry the same traffic when their kernel, device or settings lack offloads.
import { test } from 'tap';
import { allReady, LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import {
  type PlacedTask,
  runningTasks,
  SERVER_COMMAND,
  statusOf,
  TestClient,
  UDP_PORT,
} from '../../support/lab/services.ts';

const MEGABYTES_5 = 5 * 1024 * 1024;
/** Number of datagrams in a burst. A burst must fit into a TAP's queue. */
const BURST = 100;
const BURST_BYTES = [100, 1_000];

test('TCP and UDP traffic arrives intact without offloads', {
  skip: !canMakeLab() && 'needs root',
  timeout: 600_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const first = new LabAgent(lab, lab.addHost('host1'));
  const second = new LabAgent(lab, lab.addHost('host2'));
  const cluster = { lab, manager: first, agents: [first, second] };
  const { manager, agents } = cluster;
  await Promise.all([first.start(), second.start({ 'udp-segmentation': 'off' })]);
  await manager.weft('init');
  const token = (await manager.weft('join-token', '-q', 'worker')).stdout.trim();
  await second.weft('join', '--token', token, manager.host.address);
  await allReady(manager, agents.length);
  // Before Linux 6.11, UDP_SEGMENT fails with EIO on a device without checksum offload.
  await lab.exec(first.host, ['ethtool', '-K', 'eth0', 'tx', 'off']);

  for (const [network, ...options] of [
    ['plain', '--opt', 'fast-path=off'],
    ['sealed', '--opt', 'encrypted'],
  ] as const) {
    await manager.weft('network', 'create', ...options, network);
    await manager.weft(
      ...['service', 'create', '--name', `on-${network}`, '--runtime', 'process'],
      ...['--replicas', '2', '--network', network, ...SERVER_COMMAND],
    );
    const tasks = await runningTasks(cluster, `on-${network}`, 2);
    const [here, there] = agents.map((agent) => tasks.find((task) => task.agent === agent)) as [
      PlacedTask,
      PlacedTask,
    ];
    for (const [name, from, to] of [
      ['without checksum offload', here, there],
      ['with --udp-segmentation off', there, here],
    ] as const) {
      const client = await TestClient.start(lab, from.netns);
      await client.firstAnswer(`http://${to.address}`);
      for (const bytes of BURST_BYTES) {
        const { sent, received } = await client.burst(to.address, UDP_PORT, BURST, bytes);
        t.equal(received, sent, `datagrams of ${bytes} bytes, ${network}, ${name}`);
      }
      const transfer = await client.upload(`http://${to.address}`, MEGABYTES_5);
      t.equal(transfer.received, transfer.sent, `TCP, ${network}, ${name}`);
    }
  }

  for (const agent of agents) {
    const { dataPlane } = await statusOf(agent);
    t.match(dataPlane?.drops, { 'send-failed': undefined, 'port-write-failed': undefined });
  }
  const { dataPlane } = await statusOf(second);
  const reason = 'switched off by --udp-segmentation';
  t.match(dataPlane?.offloads, [
    { offload: 'udp-segment', enabled: false, reason },
    { offload: 'udp-gro', enabled: true },
    { offload: 'tcp-superframes' },
    { offload: 'udp-superframes', enabled: false, reason },
  ]);
  const { stdout } = await second.weft('status');
  t.match(stdout, /Not offloaded: +udp-segment: switched off by --udp-segmentation/);
  const metrics = await lab.exec(second.host, ['curl', '-s', 'http://127.0.0.1:9477/metrics']);
  t.match(
    metrics.stdout,
    /^weft_offload_enabled\{offload="udp-segment",device="underlay"\} 0$/m,
    'the metric shows the offload as disabled',
  );
});
