// Overflows each queue in front of a stopped agent, and reads the counts.

import { writeFileSync } from 'node:fs';
import { test } from 'tap';
import { eventually, startCluster, WEFT } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import { runningTasks, statusOf } from '../../support/lab/services.ts';

const QUEUE_FRAMES = 16_384;
const EXCESS = 2_000;
/** Maximum number of other frames in a queue, such as router solicitations. */
const STRAYS = 50;
/** Address that the test routes into the agent's interfaces. */
const SINK = '198.51.100.1';

/** Datagram with a VXLAN header and an Ethernet header. */
const DATAGRAM = Buffer.alloc(1_400);
DATAGRAM.write(['0800000000100100', '020000000001', '020000000002', '88b5'].join(''), 'hex');

test('drops in front of the agent are counted', {
  skip: !canMakeLab() && 'needs root',
  timeout: 120_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const flags = { 'packet-threads': '1' };
  const cluster = await startCluster(lab, 1, [], WEFT, flags);
  const { manager: agent } = cluster;
  const outside = lab.addHost('outside');
  const routeSink = (netns: string | LabHost, device: string) =>
    lab.ip(
      [
        `route add ${SINK} dev ${device}`,
        `neigh add ${SINK} lladdr 02:00:00:00:00:01 dev ${device}`,
      ],
      netns,
    );
  const startTask = async (name: string, ...options: string[]): Promise<string> => {
    await agent.weft('network', 'create', ...options, name);
    const service = ['--name', name, '--network', name, '--runtime', 'process'];
    await agent.weft('service', 'create', '--detach', ...service, 'sleep', 'infinity');
    const [task] = await runningTasks(cluster, name, 1);
    routeSink(task!.netns, 'eth0');
    return task!.netns;
  };
  const [withVeth, withTap] = [
    await startTask('fast'),
    await startTask('slow', '--opt', 'fast-path=off'),
  ];
  routeSink(agent.host, 'weft0');

  const file = `${lab.folder}/datagrams`;
  writeFileSync(file, Buffer.alloc((QUEUE_FRAMES + EXCESS) * DATAGRAM.length, DATAGRAM));
  const flood = (from: string | LabHost, address = SINK, port = 9) =>
    lab.exec(from, ['socat', '-u', `-b${DATAGRAM.length}`, file, `UDP4-SENDTO:${address}:${port}`]);
  const whileStopped = async (work: () => Promise<unknown>): Promise<void> => {
    process.kill(agent.pid, 'SIGSTOP');
    await work().finally(() => process.kill(agent.pid, 'SIGCONT'));
  };
  /** Counts the frames that the agent has read from its TAPs, or that the TAPs have dropped. */
  const dequeued = async (): Promise<number> => {
    let frames = 0;
    for (const netns of [agent.host, withTap]) {
      const { stdout } = await lab.exec(netns, ['ip', '-j', '-s', 'link', 'show', 'type', 'tun']);
      for (const { stats64 } of JSON.parse(stdout))
        frames += stats64.tx.packets + stats64.tx.dropped;
    }
    return frames;
  };
  /** Overflows a TAP, and waits until it is empty. Frames left there would add to later drops. */
  const overflow = async (...target: Parameters<typeof flood>): Promise<void> => {
    const all = (await dequeued()) + QUEUE_FRAMES + EXCESS;
    await whileStopped(() => flood(...target));
    await eventually('the queue is empty', async () => (await dequeued()) >= all || undefined);
  };
  const overflows = async () => {
    const drops = Object.entries((await statusOf(agent)).dataPlane?.drops ?? {});
    return Object.fromEntries(drops.filter(([reason]) => reason.startsWith('overflow-')));
  };
  const expectExcess = async (reason: string, floods: number): Promise<void> => {
    const count = (await overflows())[reason] ?? 0;
    t.ok(count >= floods * EXCESS && count <= floods * (EXCESS + STRAYS), `${reason}: ${count}`);
  };
  const metrics = async () =>
    (await lab.exec(agent.host, ['curl', '-sf', '--noproxy', '*', 'http://127.0.0.1:9477/metrics']))
      .stdout;

  t.same(await overflows(), {}, 'a quiet node drops nothing');
  t.equal((await metrics()).match(/^weft_drops_total\{reason="overflow-\w+"\} 0$/gm)?.length, 5);

  await overflow(agent.host);
  await expectExcess('overflow-host', 1);
  await overflow(withVeth);
  await expectExcess('overflow-task', 1);
  await overflow(withTap);
  await expectExcess('overflow-task', 2);
  await overflow(outside, agent.host.address, 4790);
  await expectExcess('overflow-miss', 1);
  await whileStopped(() => flood(outside, agent.host.address, 4789));
  t.ok(((await overflows())['overflow-underlay'] ?? 0) > EXCESS, 'overflow-underlay');
  // All namespaces share the length of the backlog. An oversized frame has the same counter.
  lab.ip(['link set eth0 mtu 65535'], withVeth);
  await t.rejects(lab.exec(withVeth, ['ping', '-c', '1', '-W', '0.1', '-s', '65400', SINK]));
  t.equal((await overflows())['overflow-backlog'], 1, 'overflow-backlog');

  const counts = await overflows();
  const [shown, scraped] = [(await agent.weft('status')).stdout, await metrics()];
  for (const [reason, count] of Object.entries(counts)) {
    t.match(shown, reason);
    t.match(scraped, `weft_drops_total{reason="${reason}"} ${count}\n`);
  }

  await agent.stop();
  lab.ip(['link set weft0 txqueuelen 1000'], agent.host);
  lab.ip(['link set eth0 txqueuelen 1000'], withTap);
  await flood(outside, agent.host.address, 4790);
  await agent.start(flags);
  await eventually(
    'the agent has adopted its tasks',
    async () => (await overflows())['overflow-task'] === counts['overflow-task'] || undefined,
  );
  await expectExcess('overflow-miss', 2);
  await whileStopped(() => flood(agent.host));
  await expectExcess('overflow-host', 2);

  // Nobody reads the counts between these drops and the end of the interfaces.
  await whileStopped(() => Promise.all([flood(withVeth), flood(withTap)]));
  await agent.weft('service', 'rm', 'fast', 'slow');
  await eventually('the interfaces of the tasks are gone', async () => {
    const { stdout } = await lab.exec(agent.host, ['sh', '-c', 'ip link; ip netns']);
    return ['weftt', withVeth, withTap].every((name) => !stdout.includes(name)) || undefined;
  });
  await expectExcess('overflow-task', 4);
  t.equal((await overflows())['overflow-backlog'], 1, 'the count outlasts the veth');
});
