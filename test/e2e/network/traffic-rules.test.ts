// Tests traffic rules between five services on two workers. Each service has a task on each worker,
// and is on two networks: one with the fast path and one without. The receivers' kernels count every
// packet that arrives.
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdir, readFile, rename, rm, rmdir } from 'node:fs/promises';
import { isIPv6 } from 'node:net';
import { type Test, test } from 'tap';
import { type Cluster, eventually, type LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';
import { type PlacedTask, runningTasks, statusOf, vipOf } from '../../support/lab/services.ts';
import { type ClusterWithClient, takeCluster } from '../../support/lab/shared-cluster.ts';
import { fastPathIsOpen } from '../../support/traffic/established-flows.ts';
import { RuleParty } from './rule-party.ts';
import type { Probe } from './rule-probe.ts';

const SERVICES = ['proxy', 'web', 'db', 'cache', 'batch'] as const;
type Name = (typeof SERVICES)[number];
const NETWORKS = ['fast', 'slow'] as const;
type NetworkName = (typeof NETWORKS)[number];

const RULES: Readonly<Record<Name, readonly string[]>> = {
  proxy: [
    '--allow-from',
    'outside:80,hosts:ping',
    '--deny-from',
    'hosts:tcp',
    '--publish',
    '8080:80',
    '--publish',
    '8432:5432',
  ],
  web: ['--allow-from', 'proxy:80/tcp,any:ping'],
  db: ['--allow-from', 'network:fast,batch:5432', '--deny-from', 'batch,proxy'],
  cache: [],
  batch: ['--deny-from', 'any:udp,web:80'],
};

/** Letters for the kinds of traffic in {@link EXPECTED}. */
const TRAFFIC = { h: 'tcp80', s: 'tcp5432', u: 'udp80', p: 'ping' } as const;

/** Allowed traffic from each row to each column, in the order of {@link SERVICES}. */
const EXPECTED: Readonly<Record<Name, string>> = {
  //      proxy web  db   cache batch
  proxy: '----  h--p ---- hsup  hs-p',
  web: '  ----  ---p hsup hsup  -s-p',
  db: '   ----  ---p hsup hsup  hs-p',
  cache: '----  ---p hsup hsup  hs-p',
  batch: '----  ---p -s-- hsup  hs-p',
};

const METRICS = 'http://127.0.0.1:9477/metrics';
const DEADLINE_MS = 60_000;
/** Time for which a probe waits for a reply that must not come. The receiver's counts are the proof. */
const SILENCE_MS = 1_000;

interface Task extends PlacedTask {
  readonly service: Name;
  readonly party: RuleParty;
  /** IPv4 and IPv6 address on each network. */
  readonly on: Readonly<Record<NetworkName, readonly string[]>>;
}

interface World extends ClusterWithClient {
  readonly workers: readonly [LabAgent, LabAgent];
  /** Tasks of each service: on the first worker, and on the second. */
  readonly tasks: Readonly<Record<Name, readonly [Task, Task]>>;
  readonly vips: Readonly<Record<Name, Task['on']>>;
}

function isAllowed(from: Name, to: Name, traffic: string): boolean {
  const cell = EXPECTED[from].trim().split(/ +/)[SERVICES.indexOf(to)] ?? '';
  return Object.entries(TRAFFIC).some(([letter, one]) => one === traffic && cell.includes(letter));
}

async function recordOf<Key extends string, Value>(
  keys: readonly Key[],
  make: (key: Key) => Promise<Value>,
) {
  const entries = await Promise.all(keys.map(async (key) => [key, await make(key)]));
  return Object.fromEntries(entries) as Record<Key, Value>;
}

async function startWorld(cluster: ClusterWithClient): Promise<World> {
  const { manager } = cluster;
  const workers = cluster.agents.slice(1) as [LabAgent, LabAgent];
  await manager.weft('network', 'create', '--ipv6', 'fast');
  await manager.weft('network', 'create', '--ipv6', '--opt', 'fast-path=off', 'slow');
  const tasks = await recordOf(SERVICES, async (service) => {
    await manager.weft(
      ...createService(service),
      '--mode=global',
      ...RULES[service],
      'sleep',
      'infinity',
    );
    const placed = await runningTasks(cluster, service, 2, DEADLINE_MS);
    const sorted = workers.flatMap((worker) => placed.filter(({ agent }) => agent === worker));
    return (await Promise.all(sorted.map((task) => startTask(cluster, service, task)))) as [
      Task,
      Task,
    ];
  });
  const vips = await recordOf(SERVICES, (service) =>
    recordOf(NETWORKS, async (network) => {
      const { vip, vip6 } = await vipOf(cluster, service, network);
      return [vip, vip6];
    }),
  );
  const world = { ...cluster, workers, tasks, vips };
  await eventually(
    'all tasks are active on both workers',
    async () => {
      const answers = await Promise.all(
        workers.map(({ api }) => api.json('GET', '/weft/endpoints')),
      );
      return (
        answers.every((answer) => JSON.stringify(answer).match(/"active"/g)?.length === 20) ||
        undefined
      );
    },
    DEADLINE_MS,
  );
  await Promise.all([applied(world), fastPathIsOpen(cluster, DEADLINE_MS)]);
  return world;
}

function createService(name: string): string[] {
  const place = ['--constraint', 'node.role==worker', '--network', 'fast', '--network', 'slow'];
  return ['service', 'create', '--detach', '--name', name, '--runtime', 'process', ...place];
}

async function startTask(
  { lab, manager }: Cluster,
  service: Name,
  task: PlacedTask,
): Promise<Task> {
  const { NetworksAttachments } = (await manager.api.json('GET', `/tasks/${task.id}`)) as {
    readonly NetworksAttachments: readonly { readonly Addresses: readonly string[] }[];
  };
  const [fast = [], slow = []] = NetworksAttachments.map(({ Addresses }) =>
    Addresses.map((cidr) => cidr.replace(/\/.*/, '')),
  );
  return { ...task, service, on: { fast, slow }, party: await RuleParty.start(lab, task.netns) };
}

/** Waits until the packet threads of both workers have applied what their agents know. */
async function applied({ workers }: World): Promise<void> {
  const query = { service: 'db' };
  await Promise.all(
    workers.map(({ api }) => api.json('POST', '/weft/endpoints/confirm', { query })),
  );
}

/** Waits until `agents` list a rule, and their packet threads have applied the rule. */
async function enforced(world: World, rule: RegExp, agents: readonly LabAgent[] = world.workers) {
  for (const { api } of agents) {
    const isListed = async () =>
      rule.test(JSON.stringify(await api.json('GET', '/weft/rules'))) || undefined;
    await eventually(`${rule} is listed`, isListed, DEADLINE_MS);
  }
  await applied(world);
}

function probeOf(address: string, traffic: Probe['traffic'], isOk: boolean): Probe {
  return { address, traffic, waitMs: isOk || traffic.startsWith('tcp') ? DEADLINE_MS : SILENCE_MS };
}

/** Probes all pairs from the tasks of one worker, and compares the results with {@link EXPECTED}. */
async function checkPairs(
  t: Test,
  { tasks, vips }: World,
  worker: 0 | 1,
  servers: readonly Name[],
) {
  const wrong: string[] = [];
  let count = 0;
  const fromService = async (from: Name): Promise<void> => {
    const client = tasks[from][worker];
    const cases = servers.flatMap((to) => {
      // A task's packets to its own address never leave its namespace.
      const ends = [vips[to], ...tasks[to].filter((task) => task !== client).map(({ on }) => on)];
      return ends
        .flatMap((on) => [...on.fast, ...on.slow])
        .flatMap((address) =>
          Object.values(TRAFFIC).map((traffic) => ({
            to,
            address,
            traffic,
            isOk: isAllowed(from, to, traffic),
          })),
        );
    });
    const results = await client.party.probe(
      cases.map(({ address, traffic, isOk }) => probeOf(address, traffic, isOk)),
    );
    count += cases.length;
    for (const [index, { to, address, traffic, isOk }] of cases.entries()) {
      const refusal = traffic.startsWith('tcp') ? 'reset' : 'silent';
      if (results[index] !== (isOk ? 'ok' : refusal))
        wrong.push(`${from} ${to} ${address} ${traffic}: ${results[index]}`);
    }
  };
  await Promise.all(SERVICES.map(fromService));
  t.strictSame(wrong, [], `${count} probes match the table`);

  const all = SERVICES.flatMap((name) => tasks[name]);
  const seen = await Promise.all(
    all.map(async ({ service: to, party }) =>
      (await party.arrivals()).flatMap(({ kind, source }) => {
        // The gateway is the source of a task's flows to itself.
        const from =
          all.find(({ on }) => [...on.fast, ...on.slow].includes(source))?.service ??
          (/[.:]1$/.test(source) ? to : undefined);
        return from === undefined || kind === 'bulk' || kind === 'stream' ? [] : { from, to, kind };
      }),
    ),
  );
  t.ok(seen.flat().length > 100, 'the receivers count packets');
  t.strictSame(
    seen.flat().filter(({ from, to, kind }) => !isAllowed(from, to, kind)),
    [],
    'no forbidden packet has arrived',
  );
}

async function checkOutside(t: Test, { lab, outside, workers, tasks, vips }: World): Promise<void> {
  const [{ host }] = workers;
  const connects = (from: typeof host, address: string, port: number): Promise<boolean> =>
    lab.exec(from, ['bash', '-c', `exec 3<>/dev/tcp/${address}/${port}`], DEADLINE_MS).then(
      () => true,
      (error: Error) => (/Connection refused/.test(error.message) ? false : Promise.reject(error)),
    );
  for (const address of [host.address, host.address6]) {
    const published = async () => (await connects(outside, address, 8080)) || undefined;
    t.ok(
      await eventually('the port is published', published, DEADLINE_MS),
      `outside:80 at ${address}`,
    );
    t.notOk(await connects(outside, address, 8432), 'another published port is not in the list');
  }
  t.notOk(await connects(host, '127.0.0.1', 8080), 'a client on loopback is one of the hosts');
  t.notOk(await connects(host, tasks.db[1].address, 5432), 'a host does not reach db');
  t.ok(
    await connects(host, tasks.cache[1].address, 5432),
    'a host reaches a service without rules',
  );
  await t.resolves(lab.exec(host, ['ping', '-c1', '-w60', tasks.proxy[1].address]), 'hosts:ping');
  const gateway = tasks.proxy[0].address.replace(/\d+$/, '1');
  const { stdout } = await lab.exec(tasks.proxy[0].netns, ['dig', '+short', `@${gateway}`, 'db']);
  t.equal(stdout.trim(), vips.db.fast[0], 'a closed service reaches DNS');
}

/** Returns the flows that the workers have refused by a rule, or would have refused. */
async function refusals({ lab, workers }: World, rule: string, mode: string): Promise<number> {
  const texts = await Promise.all(
    workers.map(({ host }) => lab.exec(host, ['curl', '-fsS', METRICS])),
  );
  const lines = texts.flatMap(({ stdout }) => stdout.split('\n'));
  const prefix = `weft_rule_refusals_total{rule="${rule}",mode="${mode}"} `;
  return lines.reduce(
    (sum, line) => sum + (line.startsWith(prefix) ? Number(line.slice(prefix.length)) : 0),
    0,
  );
}

async function checkDefault(t: Test, world: World): Promise<void> {
  const { manager, workers, tasks } = world;
  const { party } = tasks.web[0];
  const [cache, db] = [tasks.cache[1].on, tasks.db[1].on];
  const results = () =>
    party.probe(
      [cache.slow, cache.fast, db.slow].map(([address = '']) => probeOf(address, 'tcp80', true)),
    );
  const counted = (mode: string) =>
    eventually(
      `a refusal in mode ${mode}`,
      async () => (await refusals(world, 'slow/deny-by-default', mode)) || undefined,
    );
  await manager.weft('network', 'update', '--deny-by-default', '--trial', 'slow');
  t.strictSame(await results(), ['ok', 'ok', 'ok'], 'a trial refuses nothing');
  t.ok(await counted('trial'));
  await manager.weft('network', 'update', '--deny-by-default', 'slow');
  t.strictSame(
    await results(),
    ['reset', 'ok', 'ok'],
    'only a flow without a rule on that network is refused',
  );
  t.ok(await counted('enforced'));
  const listed = await manager.shows(/deny-by-default/, 'flows', '--refused', '--rule', 'slow/*');
  t.match(listed, /web.*cache.*slow\/deny-by-default/, 'flows name the rule');
  const check = await workers[0]
    .weft('rules', 'check', 'web', 'cache:80')
    .catch((error: unknown) => error);
  t.match(check, { code: 3, stdout: /slow\/deny-by-default refuses this traffic on network slow/ });
  await manager.weft('network', 'update', '--deny-by-default=false', 'slow');
  for (const { api } of world.workers)
    t.notMatch(JSON.stringify(await api.json('GET', '/weft/rules')), 'deny-by-default');
}

async function checkNewTasks(t: Test, world: World): Promise<void> {
  const { manager, vips } = world;
  await manager.weft('service', 'update', '--detach', '--allow-from-add', 'job:5432', 'web');
  const before = await refusals(world, 'web/not-in-allow-from', 'enforced');
  const script = `exec 3<>/dev/tcp/${vips.web.fast[0]}/5432 && echo x >&3 && read <&3 && echo connected; exec sleep infinity`;
  const create = [...createService('job'), '--replicas', '2', 'bash', '-c', script];
  const steps = [
    ['created', create, 2],
    ['scaled', ['service', 'scale', '--detach', 'job=4'], 4],
    [
      'updated',
      ['service', 'update', '--detach', '--force', '--update-parallelism', '2', 'job'],
      8,
    ],
    ['created again', create, 2],
  ] as const;
  for (const [step, command, connections] of steps) {
    if (step === 'created again') await manager.weft('service', 'rm', 'job');
    await manager.weft(...command);
    const outcome = new RegExp(`(connected.*){${connections}}|refused`, 's');
    const log = await manager.shows(outcome, 'service', 'logs', 'job');
    t.notMatch(log, /refused/, `the first connections of a service that is ${step} pass`);
  }
  t.equal(await refusals(world, 'web/not-in-allow-from', 'enforced'), before);
}

/** Counts the packets of iperf3 and of floods that have reached `receivers` from `sender`. */
async function bulkFrom({ on }: Task, receivers: readonly Task[]): Promise<Record<string, number>> {
  const counts: Record<string, number> = {};
  for (const { agent, party } of receivers) {
    for (const { kind, source, packets } of await party.arrivals()) {
      if (kind !== 'bulk' && kind !== 'stream') continue;
      if ([...on.fast, ...on.slow].includes(source))
        counts[`${kind} from ${source} on ${agent.host.name}`] = packets;
    }
  }
  return counts;
}

function total(counts: Record<string, number>): number {
  return Object.values(counts).reduce((sum, count) => sum + count, 0);
}

/** Waits until 20 more packets have arrived. The forbidden floods keep sending meanwhile. */
async function flows(sender: Task, receivers: readonly Task[]): Promise<void> {
  const wanted = total(await bulkFrom(sender, receivers)) + 20;
  const hasArrived = async () => total(await bulkFrom(sender, receivers)) > wanted || undefined;
  await eventually('packets arrive', hasArrived, DEADLINE_MS);
}

async function startIperf(
  { lab }: World,
  client: Task,
  server: Task,
  address: string,
  args: readonly string[],
) {
  const listener = new Lines(
    lab.spawn(server.netns, ['iperf3', '-s', '--forceflush', ...args.slice(0, 2)]),
  );
  await listener.until(/listening/);
  const family = isIPv6(address) ? '-6' : '-4';
  const child = lab.spawn(client.netns, [
    'iperf3',
    family,
    '-c',
    address,
    '-t0',
    '-b20M',
    '--forceflush',
    ...args,
  ]);
  const exit = once(child, 'exit');
  await new Lines(child).until(/bits\/sec/);
  return { child, exit };
}

async function fastPathPackets(agent: LabAgent): Promise<number> {
  return (await statusOf(agent)).dataPlane?.packets['fast-path-packets'] ?? 0;
}

async function checkOpenFlows(t: Test, world: World) {
  const { manager, workers, tasks } = world;
  const [[web], [db], [near, far]] = [tasks.web, tasks.db, tasks.cache];
  for (const { on } of [near, far])
    for (const address of [...on.fast, ...on.slow]) await web.party.flood(address);
  await db.party.flood(far.address);
  const fastBefore = await fastPathPackets(workers[0]);
  const [survivor, ...runs] = await Promise.all([
    startIperf(world, db, far, far.on.slow[0] ?? '', ['-p', '5201', '-b1M']),
    startIperf(world, web, far, far.address, ['-p', '5202']),
    startIperf(world, web, far, far.on.slow[1] ?? '', ['-p', '5203']),
    startIperf(world, web, near, near.address6, ['-p', '5204']),
    startIperf(world, web, far, far.address6, ['-p', '5205', '-u', '-b2M']),
  ]);
  await eventually(
    'the flows use the fast path',
    async () => (await fastPathPackets(workers[0])) > fastBefore + 1_000 || undefined,
    DEADLINE_MS,
  );
  await manager.weft(
    'service',
    'update',
    '--detach',
    '--deny-from',
    'web:9,web:5201-5209',
    'cache',
  );
  await enforced(world, /cache\/deny-from=web/);
  const passed = await bulkFrom(web, tasks.cache);
  t.equal(Object.keys(passed).length, 12, `${total(passed)} packets passed before the rule`);
  await Promise.all(runs.map(({ exit }) => exit));
  await flows(db, [far]);
  t.strictSame(
    await bulkFrom(web, tasks.cache),
    passed,
    'iperf3 has ended, and no packet passed after the rule',
  );
  return { passed, survivor: survivor.child };
}

/** Forbids a flood within one node, while that node's agent is paused. */
async function checkPausedNode(t: Test, { manager, workers, tasks }: World): Promise<void> {
  const [[proxy], [db], [near]] = [tasks.proxy, tasks.db, tasks.cache];
  const deny = ['service', 'update', '--deny-from-add', 'proxy:9', 'cache'];
  await proxy.party.flood(near.address);
  await flows(proxy, [near]);
  process.kill(workers[0].pid, 'SIGSTOP');
  const refusal = await manager
    .refused(...deny, '--wait-timeout', '1s')
    .finally(() => process.kill(workers[0].pid, 'SIGCONT'));
  t.match(refusal, `node ${workers[0].host.name} has not confirmed the rules`);
  await manager.weft('service', 'update', 'cache');
  const passed = await bulkFrom(proxy, [near]);
  await flows(db, [tasks.cache[1]]);
  t.strictSame(await bulkFrom(proxy, [near]), passed, 'no packet passed after the success');
}

/** Adds a rule while a FIFO blocks a node's write. Writes then fail, as on a broken disk. */
async function checkSlowDisk(t: Test, world: World): Promise<void> {
  const { manager, workers } = world;
  const path = `${workers[0].stateDirectory}/assignments.json.new`;
  const deny = ['service', 'update', '--wait-timeout', '2s', '--deny-from', 'proxy:7', 'web'];
  execFileSync('mkfifo', [path]);
  t.match(await manager.refused(...deny), `node ${workers[0].host.name} has not confirmed`);
  await workers[1].shows(/proxy:7/, 'rules', 'ls', 'web');
  t.notMatch(JSON.stringify(await workers[0].api.json('GET', '/weft/rules')), /proxy:7/);
  await rename(path, `${path}.moved`);
  await mkdir(path); // Each wait makes the node write again.
  await readFile(`${path}.moved`);
  await enforced(world, /deny-from=proxy:7/);
  await manager.shows(/cannot save them/, ...deny);
  await rmdir(path);
  await manager.weft('service', 'update', '--deny-from', '', 'web');
}

/** Adds a rule that the client's node does not receive. */
async function checkStaleNode(t: Test, world: World): Promise<void> {
  const { lab, manager, workers, tasks } = world;
  const [[batch], [db], [, far]] = [tasks.batch, tasks.db, tasks.cache];
  await batch.party.flood(far.address);
  await flows(batch, [far]);
  const chain = 'add chain inet cut in { type filter hook input priority 0; }';
  await lab.exec(workers[0].host, [
    'nft',
    `add table inet cut; ${chain}; add rule inet cut in tcp sport 2377 drop`,
  ]);
  await manager.weft('service', 'update', '--detach', '--deny-from-add', 'batch:9', 'cache');
  await enforced(world, /deny-from=batch:9/, [workers[1]]);
  const passed = await bulkFrom(batch, [far]);
  await flows(db, [far]);
  t.notMatch(JSON.stringify(await workers[0].api.json('GET', '/weft/rules')), /batch:9/);
  t.strictSame(await bulkFrom(batch, [far]), passed, "the server's node refuses the flow");
}

test('traffic rules', { skip: !canMakeLab() && 'needs root', timeout: 900_000 }, async (t) => {
  const world = await startWorld(
    await takeCluster(t, { hosts: 3, flags: { 'packet-threads': '2' } }),
  );
  const { manager, workers, tasks } = world;

  await t.test('all pairs match the table', (t) => checkPairs(t, world, 0, SERVICES));
  await t.test('published ports and hosts follow the rules', (t) => checkOutside(t, world));
  await t.test('a network denies by default, first on trial', (t) => checkDefault(t, world));
  await t.test('a new task is never refused by mistake', (t) => checkNewTasks(t, world));
  const { passed, survivor } = await checkOpenFlows(t, world);
  await t.test('a command fails until a paused node has its rule', (t) =>
    checkPausedNode(t, world),
  );
  await t.test('a node tries to save a rule before applying it', (t) => checkSlowDisk(t, world));
  await t.test('a node with outdated rules passes nothing', (t) => checkStaleNode(t, world));

  await t.test('agents restart without a manager', async (t) => {
    await manager.kill();
    await Promise.all(workers.map((worker) => worker.kill()));
    await rm(`${workers[1].runDirectory}/endpoints.jsonl`);
    await Promise.all(workers.map((worker) => worker.start({ 'packet-threads': '2' })));
    await flows(tasks.db[0], tasks.cache);
    await checkPairs(t, world, 1, ['web', 'db']);
    t.strictSame(
      await bulkFrom(tasks.web[0], tasks.cache),
      passed,
      'no packet of the forbidden floods passed',
    );
    t.equal(survivor.exitCode, null, 'the allowed iperf3 still runs');
  });
});
