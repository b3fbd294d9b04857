// Tests that a new rule resets idle TCP connections in the kernels at both ends.
import { test } from 'tap';
import { eventually, startScript } from '../../support/lab/cluster.ts';
import { canMakeLab, type LabHost } from '../../support/lab/lab.ts';
import { runningTasks, vipOf } from '../../support/lab/services.ts';
import { borrowCluster } from '../../support/lab/shared-cluster.ts';

const DEADLINE_MS = 60_000;

test('a new rule resets idle connections at both ends', {
  skip: !canMakeLab() && 'needs root',
  timeout: 300_000,
}, async (t) => {
  const cluster = await borrowCluster(t, { flags: { 'packet-threads': '2' } });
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
  const [db, far, near] = await Promise.all([
    place('db', 'worker', ['--publish', '5432:5432']),
    place('far', 'manager'),
    place('near', 'worker'),
  ]);
  const run = async (netns: string | LabHost, ready: RegExp, mode: string, to: string[] = []) => {
    const lines = await startScript(lab, netns, 'idle-connections.ts', [mode, '5432', ...to]);
    await lines.until(ready);
    return lines;
  };
  const server = await run(db.netns, /listening/, 'listen');
  const { vip, vip6 } = await vipOf(cluster, 'db', 'net');
  const inside = [db.address, db.address6, vip, vip6];
  const clients = [
    { netns: far.netns, to: inside },
    { netns: near.netns, to: inside },
    { netns: db.netns, to: [vip, vip6] },
    { netns: manager.host, to: [db.address] },
    { netns: outside, to: [manager.host.address, worker.host.address] },
  ];
  const connected = await Promise.all(
    clients.map(async ({ netns, to }) => {
      const probe = to.map((address) => `exec 3<>/dev/tcp/${address}/5432`).join(' && ');
      const reaches = () => lab.exec(netns, ['bash', '-c', probe]).catch(() => undefined);
      await eventually(`${to} answer`, reaches, DEADLINE_MS);
      return { count: to.length, lines: await run(netns, /idle/, 'connect', to) };
    }),
  );

  await manager.weft('service', 'update', '--detach', '--deny-from', 'any', 'db');
  for (const { count, lines } of connected) {
    t.equal(await lines.until(/ended/), `ended${' ECONNRESET'.repeat(count)}`);
  }
  const total = connected.reduce((sum, { count }) => sum + count, 0);
  await t.resolves(server.until(new RegExp(`( ECONNRESET){${total}}$`)), 'the server');
});
