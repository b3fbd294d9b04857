// Tests that idle TCP connections outlast a silent agent, and get a reset when their task is lost.
import { test } from 'tap';
import { eventually, startScript } from '../../support/lab/cluster.ts';
import { canMakeLab, type LabHost, type Output } from '../../support/lab/lab.ts';
import { aliveMembers, runningTasks, statusOf, vipOf } from '../../support/lab/services.ts';
import { takeCluster } from '../../support/lab/shared-cluster.ts';

const DEADLINE_MS = 60_000;
/** Pause of an agent that outlasts a SYN's first timeout. */
const PAUSE_MS = 1_000;
/** Ruleset of a client that sends one SYN, and no retransmission. */
const ONE_SYN = `add table inet once
  add chain inet once output { type filter hook output priority 0; }
  add rule inet once output tcp dport 5432 tcp flags & (syn | ack) == syn numgen inc mod 1000 != 0 drop`;

test('idle connections outlast a silent agent, and end with their task’s host', {
  skip: !canMakeLab() && 'needs root',
  timeout: 240_000,
}, async (t) => {
  const cluster = await takeCluster(t, { flags: { 'packet-threads': '2' } });
  const { lab, manager, outside } = cluster;
  const worker = cluster.agents[1]!;
  await manager.weft('network', 'create', '--ipv6', 'net');
  const place = async (name: string, role: string, more: readonly string[] = []) => {
    await manager.weft(
      ...['service', 'create', '--detach', '--name', name, '--runtime', 'process', ...more],
      ...['--network', 'net', '--constraint', `node.role==${role}`, 'sleep', 'infinity'],
    );
    return (await runningTasks(cluster, name, 1, DEADLINE_MS))[0]!;
  };
  const [db, client] = await Promise.all([
    place('db', 'worker', ['--publish', '5432:5432']),
    place('client', 'manager'),
  ]);
  const run = async (netns: string | LabHost, ready: RegExp, mode: string, to: string[] = []) => {
    const lines = await startScript(lab, netns, 'idle-connections.ts', [mode, '5432', ...to]);
    await lines.until(ready);
    return lines;
  };
  await run(db.netns, /listening/, 'listen');
  const { vip, vip6 } = await vipOf(cluster, 'db', 'net');
  const clients = await Promise.all(
    [
      { name: 'a task', netns: client.netns, to: [vip, vip6] },
      { name: 'an outside client', netns: outside, to: [manager.host.address] },
      { name: 'a host', netns: manager.host, to: [manager.host.address, vip] },
    ].map(async (one) => {
      const probe = one.to.map((address) => `exec 3<>/dev/tcp/${address}/5432`).join(' && ');
      const reaches = () => lab.exec(one.netns, ['bash', '-c', probe]).catch(() => undefined);
      await eventually(`${one.to} answer`, reaches, DEADLINE_MS);
      return { ...one, lines: await run(one.netns, /idle/, 'connect', one.to) };
    }),
  );

  const connectAt = async ({ address }: LabHost) => {
    const target = `TCP:${address}:5432,sourceport=20000,reuseaddr,connect-timeout=20`;
    await lab.exec(outside, ['socat', '-u', '/dev/null', target]);
  };
  await connectAt(worker.host);
  await lab.exec(outside, ['nft', ONE_SYN]);
  process.kill(worker.pid!, 'SIGSTOP');
  setTimeout(() => process.kill(worker.pid!, 'SIGCONT'), PAUSE_MS);
  await t.resolves(connectAt(manager.host), 'a SYN whose port is taken outlasts a pause');
  await lab.exec(outside, ['nft', 'delete table inet once']);

  process.kill(worker.pid!, 'SIGSTOP');
  const during = await eventually('gossip declares the worker dead', async () => {
    const status = await statusOf(manager);
    return status.gossip?.members.some(({ state }) => state === 'dead') ? status : undefined;
  });
  process.kill(worker.pid!, 'SIGCONT');
  t.equal(during.dataPlane?.vteps, 1, 'the manager keeps the VTEP of the silent worker');
  await eventually('the worker returns', async () => (await aliveMembers(manager))[1]);
  for (const { name, netns, to } of clients) {
    const open = await lab.exec(netns, ['ss', '-Htn', 'state', 'established', 'dport = 5432']);
    t.equal(open.stdout.match(/\n/g)?.length, to.length, `${name} keeps its connections`);
  }

  for (const { netns } of clients) await lab.exec(netns, ['nft', ONE_SYN]);
  lab.cut([worker.host]);
  const attempts = clients.map(({ netns, to }) =>
    lab
      .exec(netns, ['env', 'LC_ALL=C', 'bash', '-c', `exec 3<>/dev/tcp/${to.at(-1)}/5432`])
      .catch((error: Output) => error),
  );
  for (const { stderr } of await Promise.all(attempts)) {
    t.match(
      stderr,
      'Connection refused',
      'the lost task’s SYN is answered without a retransmission',
    );
  }
  for (const { name, lines, to } of clients) {
    t.equal(await lines.until(/ended/), `ended${' ECONNRESET'.repeat(to.length)}`, name);
  }
});
