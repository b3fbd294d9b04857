import { existsSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import {
  type Cluster,
  eventually,
  type LabAgent,
  startCluster,
} from '../../test/support/lab/cluster.ts';
import { Lab, type LabHost } from '../../test/support/lab/lab.ts';
import { aliveMembers, runningTasks, statusOf } from '../../test/support/lab/services.ts';
import { buildPackage } from '../package.ts';
import { SERF, type SerfHost, startSerf, untilWhole } from '../peers/serf.ts';
import { type BenchOptions, type Row, row } from '../rows.ts';
import { eventsOf, failedMs } from './agent-events.ts';
import { visibleMs } from './endpoint-visible.ts';

/** Number of weft agents, and also of serf agents. */
const NODES = 5;
const CUT_SECONDS = 60;
const LOSS_PERCENT = 30;
/** Number of endpoint changes from which the benchmark computes percentiles. */
const CHANGES = 100;
const WAIT_MS = 300_000;
/**
 * Delay before each kill. After a member fails, Lifeguard adds one second to a node's probe
 * interval for each failed probe. The delay lets that penalty decay.
 */
const SETTLE_MS = 10_000;
/**
 * Interval for scanning the agents' logs for failed members. The lab keeps only the end of each
 * log, so a late scan would miss lines.
 */
const LOG_SCAN_INTERVAL_MS = 2_000;

/** UDP echo server on port 7. Perl starts within milliseconds, which hardly adds to a figure. */
const ECHO =
  'use Socket; socket S, AF_INET, SOCK_DGRAM, 0; bind S, sockaddr_in 7, INADDR_ANY; send S, "!", 0, $_ while $_ = recv S, $data, 9, 0';
const TASK_COMMANDS = { client: ['sleep', 'infinity'], probe: ['perl', '-e', ECHO] };

/** Names of the rows that {@link gossipLabRows} yields. */
export const gossipLabRowNames: readonly string[] = [
  'endpoint-visible-p50',
  'endpoint-visible-p99',
  `failed-everywhere-${NODES}`,
  `partition-heal-${NODES}`,
  `loss${LOSS_PERCENT}-false-deaths`,
];

/** The weft cluster and the serf cluster, which share one lab. */
export interface Sides {
  readonly lab: Lab;
  readonly weft: Cluster;
  readonly serf: readonly SerfHost[];
}

type Measure = (sides: Sides, options: BenchOptions) => Promise<Row[]>;

/**
 * Measurements in execution order. Endpoint visibility comes first, because the later node failures
 * move tasks off their nodes.
 */
const MEASURES: readonly { readonly rows: readonly string[]; readonly measure: Measure }[] = [
  { rows: gossipLabRowNames.slice(0, 2), measure: endpointVisible },
  { rows: gossipLabRowNames.slice(2, 3), measure: failedEverywhere },
  { rows: gossipLabRowNames.slice(3, 4), measure: partitionHeal },
  { rows: gossipLabRowNames.slice(4), measure: falseDeaths },
];

/**
 * Compares five weft agents with five serf agents on one underlay of network namespaces. Both
 * clusters suffer the same faults at the same time: a killed member, a partition, and packet loss.
 */
export async function* gossipLabRows(
  options: BenchOptions,
  complain: (text: string, isFailure: boolean) => void,
): AsyncGenerator<Row> {
  const { only } = options;
  const lab = new Lab();
  try {
    const sides = await build(lab);
    for (const { rows, measure } of MEASURES) {
      if (only !== undefined && !rows.some((name) => only.includes(name))) continue;
      try {
        for (const made of await measure(sides, options)) {
          if (only?.includes(made.name) ?? true) yield made;
        }
      } catch (error) {
        complain(`${rows.join(', ')}: ${error instanceof Error ? error.message : error}`, true);
      }
    }
  } finally {
    await lab.close();
  }
}

async function build(lab: Lab): Promise<Sides> {
  const hosts = Array.from({ length: NODES }, (_, index) => lab.addHost(`serf${index + 1}`));
  const weft = await startCluster(lab, NODES, [], await buildPackage());
  const serf = await startSerf(lab, hosts);
  await untilAlive(weft);
  await weft.manager.weft('network', 'create', 'app');
  for (const { host } of weft.agents) {
    for (const [kind, command] of Object.entries(TASK_COMMANDS)) {
      await weft.manager.weft(
        ...['service', 'create', '-d', '--name', `${kind}-${host.name}`, '--network', 'app'],
        ...['--runtime', 'process', '--restart-delay', '1s'],
        ...['--constraint', `node.hostname==${host.name}`, ...command],
      );
    }
  }
  return { lab, weft, serf };
}

async function untilAlive({ agents }: Cluster): Promise<void> {
  await eventually(
    'every agent lists all members as alive',
    async () => {
      const alive = await Promise.all(agents.map(aliveMembers));
      return alive.every((names) => names.length === agents.length) || undefined;
    },
    WAIT_MS,
  );
}

async function endpointVisible({ lab, weft, serf }: Sides): Promise<Row[]> {
  const ours = await visibleMs(lab, weft, CHANGES);
  const theirs: number[] = [];
  for (let turn = 0; turn < CHANGES; turn += 1) theirs.push(await eventMs(serf, turn));
  return [
    row('endpoint-visible-p50', 'ms', [at(ours, 0.5)], SERF, [at(theirs, 0.5)]),
    row('endpoint-visible-p99', 'ms', [at(ours, 0.99)], SERF, [at(theirs, 0.99)]),
  ];
}

/**
 * Sends a serf user event and returns the milliseconds between the first and the last agent that
 * receives it.
 */
async function eventMs(serf: readonly SerfHost[], turn: number): Promise<number> {
  const name = `event-${turn}`;
  const from = serf[turn % serf.length];
  await from?.command('event', '-coalesce=false', name);
  const arrivals = await eventually(`${name} reaches all agents`, async () => {
    const times = serf.map((agent) => agent.firstMs('user-event', name, 0));
    return times.every((atMs) => atMs !== undefined) ? times : undefined;
  });
  return Math.max(...arrivals) - Math.min(...arrivals);
}

async function failedEverywhere(sides: Sides, { runs }: BenchOptions): Promise<Row[]> {
  const ours: number[] = [];
  const theirs: number[] = [];
  for (let run = 0; run < runs; run += 1) {
    const [weft, serf] = await killBoth(sides, 1 + (run % (NODES - 1)));
    ours.push(weft);
    theirs.push(serf);
  }
  return [row(`failed-everywhere-${NODES}`, 'ms', ours, SERF, theirs)];
}

/**
 * Kills one weft agent and one serf agent, and restarts both after all other members have detected
 * the failure.
 *
 * @returns the detection times of weft and serf, in milliseconds
 */
async function killBoth({ weft, serf }: Sides, index: number): Promise<[number, number]> {
  const agent = member(weft.agents, index);
  const peer = member(serf, index);
  const nodeId = (await statusOf(agent)).node.id ?? '';
  const others = weft.agents.filter((other) => other !== agent);
  const peers = serf.filter((other) => other !== peer);
  await delay(SETTLE_MS);
  const killedMs = Date.now();
  await Promise.all([agent.kill(), peer.kill()]);
  const times = await Promise.all([
    lastMs('weft', () => others.map((other) => failedMs(other, nodeId, killedMs))),
    lastMs(SERF, () =>
      peers.map((other) => other.firstMs('EventMemberFailed', peer.host.name, killedMs)),
    ),
  ]);
  await Promise.all([agent.start(), peer.start(member(peers, 0).host)]);
  await Promise.all([untilAlive(weft), untilWhole(serf)]);
  return [times[0] - killedMs, times[1] - killedMs];
}

/** Waits until `times` returns no undefined value, and returns the latest time. */
async function lastMs(what: string, times: () => readonly (number | undefined)[]): Promise<number> {
  const all = await eventually(
    `all ${what} agents log the change`,
    async () => {
      const found = times().filter((atMs) => atMs !== undefined);
      return found.length === times().length ? found : undefined;
    },
    WAIT_MS,
  );
  return Math.max(...all);
}

async function partitionHeal(sides: Sides, { runs }: BenchOptions): Promise<Row[]> {
  const ours: number[] = [];
  const theirs: number[] = [];
  for (let run = 0; run < runs; run += 1) {
    const [weft, serf] = await cutBoth(sides);
    ours.push(weft);
    theirs.push(serf);
  }
  return [row(`partition-heal-${NODES}`, 'ms', ours, SERF, theirs)];
}

/** Waits for a node's probe task. The manager may still list the one that the last run killed. */
function probePid(weft: Cluster, index: number): Promise<number> {
  const service = `probe-${member(weft.agents, index).host.name}`;
  const probe = async () =>
    (await runningTasks(weft, service, 1, WAIT_MS))
      .map(({ pid }) => pid)
      .find((pid) => existsSync(`/proc/${pid}`));
  return eventually(`${service} runs`, probe, WAIT_MS);
}

/**
 * Partitions each cluster into two and three nodes, kills a weft task in each partition, and heals
 * the partition.
 *
 * @returns the milliseconds that weft and serf need to converge afterward
 */
async function cutBoth({ lab, weft, serf }: Sides): Promise<[number, number]> {
  const isFar = (_: unknown, index: number): boolean => index >= 2;
  const far = [...weft.agents.filter(isFar), ...serf.filter(isFar)];
  const probes = await Promise.all([0, NODES - 1].map((index) => probePid(weft, index)));
  lab.cut(far.map(({ host }) => host));
  await delay((CUT_SECONDS * 1_000) / 2);
  for (const pid of probes) process.kill(pid, 'SIGKILL');
  await delay((CUT_SECONDS * 1_000) / 2);
  await requireApart(weft);
  const mendedMs = Date.now();
  lab.mend();
  const [equalMs, joinedMs] = await Promise.all([
    digestsEqualMs(weft),
    lastMs(SERF, () =>
      serf.flatMap((agent, index) =>
        serf
          .filter((_, other) => index < 2 !== other < 2)
          .map(({ host }) => agent.firstMs('EventMemberJoin', host.name, mendedMs)),
      ),
    ),
  ]);
  await Promise.all([untilAlive(weft), untilWhole(serf)]);
  return [equalMs - mendedMs, joinedMs - mendedMs];
}

/**
 * Checks that the partition took effect.
 *
 * @throws {Error} if a node still lists endpoints of the other partition
 */
async function requireApart({ agents }: Cluster): Promise<void> {
  for (const [index, agent] of agents.entries()) {
    const nodes = (await agent.list('endpoints')).map(({ node }) => node);
    const others = agents.filter((_, other) => index < 2 !== other < 2);
    const shown = others.find(({ host }) => nodes.includes(host.name));
    if (shown === undefined) continue;
    throw new Error(
      `${agent.host.name} shows endpoints of ${shown.host.name} across the partition`,
    );
  }
}

/**
 * Waits until all nodes report the same endpoint digests, and returns that time. Each node is
 * authoritative for its own endpoints, so equal digests prove that no stale entry remains.
 */
async function digestsEqualMs({ agents }: Cluster): Promise<number> {
  return await eventually(
    'all digests are equal',
    async () => {
      const all = await Promise.all(
        agents.map(async ({ api }) =>
          JSON.stringify(await api.json('GET', '/weft/endpoints/digest')),
        ),
      );
      return new Set(all).size === 1 ? Date.now() : undefined;
    },
    WAIT_MS,
  );
}

/**
 * Counts how often live members are declared failed while one node of each cluster suffers packet
 * loss. The node loses {@link LOSS_PERCENT} percent of its packets at random, in both directions.
 */
async function falseDeaths(sides: Sides, { longSeconds }: BenchOptions): Promise<Row[]> {
  const { lab, weft, serf } = sides;
  const lossy: LabHost[] = [member(weft.agents, 2).host, member(serf, 2).host];
  const sinceMs = Date.now();
  for (const host of lossy) await lab.exec(host, ['nft', LOSS]);
  const ours = new Set<string>();
  while (Date.now() < sinceMs + longSeconds * 1_000) {
    await delay(LOG_SCAN_INTERVAL_MS);
    for (const agent of weft.agents) for (const death of deaths(agent, sinceMs)) ours.add(death);
  }
  const theirs = serf.flatMap(({ events }) =>
    events.filter(({ kind, atMs }) => kind === 'EventMemberFailed' && atMs >= sinceMs),
  );
  for (const host of lossy) await lab.exec(host, ['nft', 'delete', 'table', 'inet', 'weft-loss']);
  return [row(`loss${LOSS_PERCENT}-false-deaths`, '', [ours.size], SERF, [theirs.length])];
}

const LOSS = `table inet weft-loss {
  chain in {
    type filter hook input priority -300;
    iifname "eth0" numgen random mod 100 < ${LOSS_PERCENT} drop
  }
  chain out {
    type filter hook output priority -300;
    oifname "eth0" numgen random mod 100 < ${LOSS_PERCENT} drop
  }
}`;

function deaths(agent: LabAgent, sinceMs: number): readonly string[] {
  return eventsOf(agent, sinceMs)
    .filter(({ change }) => change === 'failed')
    .map(({ atMs, node }) => `${agent.host.name} ${atMs} ${node}`);
}

function member<Member>(members: readonly Member[], index: number): Member {
  const found = members[index];
  if (found === undefined) throw new RangeError(`there is no member ${index}`);
  return found;
}

/** Returns the nearest-rank quantile of the values. `share` ranges from 0 to 1. */
function at(values: readonly number[], share: number): number {
  const sorted = values.toSorted((a, b) => a - b);
  return sorted[Math.max(0, Math.ceil(sorted.length * share) - 1)] ?? Number.NaN;
}
