// Ten minutes of varying load on an autoscaled and a fixed service, while nodes join and leave.
// Prints a timeline. LOAD_SECONDS sets another length, from 300.
import { setTimeout as delay } from 'node:timers/promises';
import { test } from 'tap';
import type { ScalingStatus } from '../../src/protocol/messages/service-messages.ts';
import { type Cluster, eventually, LabAgent, startCluster } from '../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../support/lab/lab.ts';
import { runningTasks, tasksOf } from '../support/lab/services.ts';
import { ConcurrentLoad, DELAYING_SERVER } from '../support/traffic/concurrent-load.ts';

const SECONDS = Number(process.env.LOAD_SECONDS ?? 600);
const TARGET = 10;
const REPLICAS_MAX = 8;
const FIXED_REPLICAS = 6;

/** Phase of the run. The open requests vary around `load` by up to a tenth. */
interface Phase {
  readonly load: number;
  readonly event?: readonly ['join' | 'leave' | 'drain' | 'active', number];
}

const PHASES: readonly Phase[] = [
  { load: 5 },
  { load: 35, event: ['join', 2] },
  { load: 65 },
  { load: 65, event: ['join', 3] },
  { load: 30 },
  { load: 30, event: ['drain', 2] },
  { load: 0, event: ['active', 2] },
  { load: 42 },
  { load: 42, event: ['leave', 3] },
  { load: 15 },
];
const PHASE_MS = (SECONDS * 1_000) / PHASES.length;

async function change(
  cluster: Cluster,
  [action, index]: NonNullable<Phase['event']>,
): Promise<void> {
  const { manager, agents } = cluster;
  const agent = agents[index] ?? manager;
  const { name } = agent.host;
  if (action === 'join') {
    const { stdout } = await manager.weft('join-token', '-q', 'worker');
    await agent.weft('join', '--token', stdout.trim(), `${manager.host.address}:2377`);
    return;
  }
  const availability = action === 'active' ? 'active' : 'drain';
  await manager.weft('node', 'update', '--availability', availability, name);
  if (action !== 'leave') return;
  await manager.shows(/^(?!.*Running)/s, 'node', 'ps', name, '--format', '{{.CurrentState}}');
  await agent.weft('leave');
}

async function spreadOf(cluster: Cluster, service: string): Promise<number[]> {
  const tasks = await tasksOf(cluster, service);
  return cluster.agents.map((agent) => tasks.filter((task) => task.agent === agent).length);
}

async function start(lab: Lab): Promise<Cluster> {
  const first = await startCluster(lab, 2, ['--rebalance', 'on']);
  const spare = ['host3', 'host4'].map((name) => new LabAgent(lab, lab.addHost(name)));
  await Promise.all(spare.map((agent) => agent.start()));
  const delayMs = Math.round(PHASE_MS / 3);
  for (const flags of [
    `--name web -p 8080:80 --replicas 0..${REPLICAS_MAX} --target-connections ${TARGET} --scale-down-delay ${delayMs}ms`,
    `--name fixed -p 8081:80 --replicas ${FIXED_REPLICAS}`,
  ]) {
    const all = ['--runtime', 'process', ...flags.split(' ')];
    await first.manager.weft('service', 'create', ...all, '--', ...DELAYING_SERVER);
  }
  return { ...first, agents: [...first.agents, ...spare] };
}

const options = { skip: !canMakeLab() && 'needs root', timeout: 2 * SECONDS * 1_000 + 300_000 };

test('replicas follow a varying load while nodes join and leave', options, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const cluster = await start(lab);
  const { manager, agents } = cluster;
  const counts: number[] = [];
  let moves = 0;
  manager.onLog = (line) => {
    if (line.includes('"moved a task"') || line.includes('"cannot move a task"')) moves += 1;
    if (line.includes('"scaled a service"')) counts.push(JSON.parse(line).replicas);
  };
  const outside = lab.addHost('client');
  const [web, fixed] = [8080, 8081].map((port) => {
    const urls = agents.slice(0, 2).map(({ host }) => `http://${host.address}:${port}/?ms=1500`);
    return new ConcurrentLoad(lab, outside, urls);
  }) as [ConcurrentLoad, ConcurrentLoad];
  await fixed.set(12);

  const startMs = performance.now();
  t.comment('time  event         load  measured  web per node  fixed per node  moves');
  for (const [index, { load, event }] of PHASES.entries()) {
    const changed = event && change(cluster, event);
    for (let step = 0; performance.now() - startMs < (index + 1) * PHASE_MS; step += 1) {
      await web.set(Math.round(load * (1 + 0.1 * Math.sin(step * 1.3))));
      await delay(2_000);
    }
    await changed;
    const [status] = (await manager.api.json('GET', '/weft/scaling')) as ScalingStatus[];
    const columns = [
      `${Math.round((performance.now() - startMs) / 1_000)}s`.padEnd(4),
      (event ? `${event[0]} host${event[1] + 1}` : '').padEnd(12),
      String(load).padStart(4),
      String(status?.Connections.toFixed(1)).padStart(8),
      (await spreadOf(cluster, 'web')).join(' ').padEnd(12),
      (await spreadOf(cluster, 'fixed')).join(' ').padEnd(14),
      moves,
    ];
    t.comment(columns.join('  '));
    const replicas = counts.at(-1) ?? 0;
    const [least, most] = [load / 1.2, load * 1.1].map((open) => Math.ceil(open / TARGET));
    t.ok(replicas >= (least ?? 0) && replicas <= (most ?? 0), `${replicas} replicas for ${load}`);
  }

  for (const [name, load] of Object.entries({ web, fixed })) {
    const { answered, errors, longestMs } = await load.set(0);
    t.same(errors, {}, `${name}: all ${answered} requests succeed, the longest in ${longestMs} ms`);
  }
  const turnsOf = (values: readonly number[]): number => {
    const steps = values.map((value, at) => Math.sign(value - (values[at - 1] ?? 0)));
    return steps.filter(Boolean).filter((step, at, all) => step === -(all[at - 1] ?? 0)).length;
  };
  const turns = turnsOf(PHASES.map(({ load }) => load));
  t.equal(
    turnsOf(counts),
    turns,
    `the replicas turn only when the load turns: ${counts.join(' ')}`,
  );
  // A node that becomes the Nth usable node needs at most an Nth of each service's tasks.
  const bound = [3, 4, 4].reduce(
    (sum, nodes) => sum + Math.ceil(FIXED_REPLICAS / nodes) + Math.ceil(REPLICAS_MAX / nodes),
    0,
  );
  t.ok(moves > 0 && moves <= bound, `${moves} moves, at most ${bound}`);
  await runningTasks(cluster, 'fixed', FIXED_REPLICAS);
  await eventually('the fixed service is even', async () =>
    (await spreadOf(cluster, 'fixed')).join() === '2,2,2,0' ? true : undefined,
  );
});
