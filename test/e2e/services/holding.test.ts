// Tests retried and held connections with Redis, from a task and through published ports.
import { test } from 'tap';
import { HoldingLab, REDIS } from '../../support/lab/holding.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import { runningTasks } from '../../support/lab/services.ts';
import type { LoopResult } from '../../support/traffic/connect-loop.ts';

const PORT = 6379;

function failedConnects({ results }: LoopResult): string[] {
  return Object.keys(results).filter((result) => result.startsWith('connect'));
}

const skip = !canMakeLab() && 'needs root';
test('clients do not see the refusals of backends', { skip, timeout: 300_000 }, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const holding = await HoldingLab.start(lab);
  const { cluster, task, outside } = holding;
  const { manager } = cluster;
  const remote = '--constraint node.hostname==host2';
  // The pause makes the gap of an update longer than the interval of the clients.
  const database = `sleep 0.3; exec ${REDIS}`;
  await Promise.all([
    holding.create('held', `${remote} --hold 2m --publish 7001:${PORT}`, database),
    holding.create('plain', `${remote} --publish 7002:${PORT}`, database),
    holding.create(
      'mixed',
      `${remote} --replicas 3 --outlier-detection off --publish 7003:${PORT}`,
      `${REDIS} & wait; exec sleep 3600`,
    ),
    holding.create(
      'none',
      `--replicas 0 --hold 1s --deny-from outside --publish 7004:${PORT}`,
      database,
    ),
  ]);
  const connect = (netns: string | LabHost, target = '') =>
    lab.exec(netns, ['bash', '-c', `: </dev/tcp/${target.replace(':', '/')}`]);
  const updated = async (name: string, published: number) =>
    await holding.during('redis', await holding.targets(name, PORT, published), () =>
      manager.weft('service', 'update', '--force', '--update-monitor', '1ms', name),
    );

  const [listening, ...closing] = await runningTasks(cluster, 'mixed', 3);
  for (const { netns } of closing) await lab.exec(netns, ['redis-cli', 'shutdown']);

  await t.test('a SYN finds the one task of three that still listens', async (t) => {
    const loops = await holding.during('redis', await holding.targets('mixed', PORT, 7003), () =>
      Promise.all(
        cluster.agents.map((agent) =>
          holding.metricReaches(agent, 'weft_connection_retries_total', 20),
        ),
      ),
    );
    for (const loop of Object.values(loops)) t.same(failedConnects(loop), [], JSON.stringify(loop));
  });

  await t.test('another node completes a handshake with a SYN cookie', async (t) => {
    const [first, second] = cluster.agents.map(({ host }) => host.address);
    const client = lab.addHost('moving');
    await lab.exec(listening!.netns, ['sysctl', '-w', 'net.ipv4.tcp_syncookies=2']);
    // Only the SYNs reach the first node, as if its floating address moved right after each.
    const rules = `table ip move {
      chain out { type route hook output priority 0; tcp flags != syn ip daddr set ${second}; }
      chain in { type filter hook prerouting priority 0; ip saddr ${second} ip saddr set ${first}; }
    }`;
    await lab.exec(client, ['nft', rules]);
    const script = `for count in {1..12}; do
        exec {socket}<>/dev/tcp/${first}/7003; echo PING >&$socket; head -c 5 <&$socket
      done
      ip netns exec ${listening!.netns} ss -Htino state established`;
    const { stdout } = await lab.exec(client, ['bash', '-ec', script]);
    t.equal(stdout.match(/\+PONG/g)?.length, 12);
    t.equal(stdout.match(/ ts sack .*wscale:/g)?.length, 12, 'with the options of the SYN');
  });

  await t.test('a SYN is refused by a rule at once, and otherwise after its time', async (t) => {
    const [[vip], [published]] = await holding.targets('none', PORT, 7004);
    const expired = 'weft_holds_total{outcome="expired"}';
    await t.rejects(connect(outside, published), /Connection refused/);
    t.equal(await holding.metric(manager, expired), 0, 'the forbidden SYN was not held');
    await t.rejects(connect(task, vip), /Connection refused/);
    t.equal(await holding.metric(manager, expired), 1, 'the allowed SYN was held once');
  });

  await t.test('an update of one replica refuses connections only without --hold', async (t) => {
    const [held, plain] = await Promise.all([updated('held', 7001), updated('plain', 7002)]);
    for (const client of ['task', 'outside'] as const) {
      t.comment(`${client}: ${JSON.stringify({ held: held[client], plain: plain[client] })}`);
      t.same(failedConnects(held[client]), [], `${client}, with --hold`);
      t.same(failedConnects(plain[client]), ['connect ECONNREFUSED'], `${client}, without --hold`);
    }
    t.ok(await holding.metric(manager, 'weft_hold_seconds_count'));
  });
});
