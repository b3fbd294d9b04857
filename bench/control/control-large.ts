import { readFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { eventually, LabAgent } from '../../test/support/lab/cluster.ts';
import { Lab } from '../../test/support/lab/lab.ts';
import { join, leaderOf } from '../../test/support/lab/manager-hosts.ts';
import { buildPackage } from '../package.ts';
import { type BenchOptions, median, type Row, row } from '../rows.ts';
import { quantile } from './quantile.ts';
import { createService, SimulatedNodes, startTasks } from './simulated-nodes.ts';

const NODES = 1_000;
/** Replicas of each service. The cluster has as many services as nodes. */
const REPLICAS = 30;
const MANAGERS = 3;
/** Number of requests whose time to an assignment is measured. */
const REQUESTS = 100;
/** Time in which a leader notices missing heartbeats. */
const VERDICT_MS = 20_000;
/** Time for which a new leader of this many nodes waits for their sessions. */
const FIRST_CONTACT_S = 60;
const WAIT_MS = 120_000;
const GOAL = 'goal';
const MEDIAN = 'median';
const LISTING = 'listing';

/** Names of the rows that {@link controlLargeRows} yields. */
export const controlLargeRowNames: readonly string[] = [
  'large-join',
  'large-start',
  'large-assignment-p99',
  'large-listing-stall',
  'large-failover',
  'large-not-ready',
  'large-elections',
  'large-memory',
];

/** Names of the baselines that {@link controlLargeRows} compares with. */
export const controlLargePeers: readonly string[] = [GOAL, MEDIAN, LISTING];

interface ListedNode {
  readonly ID: string;
  readonly Spec: { readonly Role: string };
  readonly Status: { readonly State: string; readonly Message?: string };
}

/** Measures three managers on managed etcd with {@link NODES} simulated nodes. */
export async function* controlLargeRows({ only }: BenchOptions): AsyncGenerator<Row> {
  const lab = new Lab();
  try {
    const managers = await startManagers(lab, await buildPackage());
    for await (const made of measure(lab, managers, NODES)) {
      if (only?.includes(made.name) ?? true) yield made;
    }
  } finally {
    await lab.close();
  }
}

async function startManagers(lab: Lab, program: string): Promise<readonly LabAgent[]> {
  const agents = Array.from(
    { length: MANAGERS },
    (_, index) => new LabAgent(lab, lab.addHost(`host${index + 1}`), program),
  );
  await Promise.all(agents.map((agent) => agent.start()));
  const [first, ...others] = agents as [LabAgent, ...LabAgent[]];
  // Each node has an address on the ingress network, whose default size holds 253.
  const pool = { DefaultAddrPool: ['10.0.0.0/8'], SubnetSize: 20 };
  await first.api.json('POST', '/swarm/init', {
    body: { ...pool, State: { HighlyAvailable: true } },
  });
  for (const other of others) await join(first, other, 'manager');
  return agents;
}

/** Joins all nodes at once, starts their tasks, uses the API, and cuts the leader's host off. */
async function* measure(
  lab: Lab,
  managers: readonly LabAgent[],
  count: number,
): AsyncGenerator<Row> {
  const leader = await leaderOf(managers);
  const followers = managers.filter((manager) => manager !== leader);
  const logged = watchLogs(managers);
  let sinceMs = performance.now();
  const seconds = (): number[] => [(performance.now() - sinceMs) / 1_000];
  const nodes = await SimulatedNodes.join(lab, managers, count);
  yield row('large-join', 's', seconds(), GOAL, [60]);
  await untilUnheard(leader);

  sinceMs = performance.now();
  await startTasks(leader.api, nodes, { services: count, replicas: REPLICAS });
  yield row('large-start', 's', seconds(), GOAL, [120]);
  const timesMs = await assignmentTimesMs(leader, nodes);
  yield row('large-assignment-p99', 'ms', [quantile(timesMs, 0.99)], MEDIAN, [median(timesMs)]);
  yield await listingStall(leader);

  const peaksMb = [peakMegabytes(leader)];
  const reopened = nodes.opened + count;
  sinceMs = performance.now();
  lab.setLink(leader.host, false);
  await leader.kill();
  await nodes.until(() => nodes.opened >= reopened && nodes.sessions === count);
  yield row('large-failover', 's', seconds(), GOAL, [FIRST_CONTACT_S]);
  const successor = await leaderOf(followers);
  await nodes.assignedMs(await createService(successor.api, 'after', 1));
  await delay(VERDICT_MS);
  peaksMb.push(peakMegabytes(successor));

  const notReady = (await listWorkers(successor)).filter(
    ({ ID, Status }) => Status.State !== 'ready' || logged.judged.has(ID),
  );
  yield row('large-not-ready', 'nodes', [notReady.length], GOAL, [0]);
  yield row('large-elections', 'leaders', [logged.elections], GOAL, [1]);
  yield row('large-memory', 'MB', [Math.max(...peaksMb)], GOAL, [1_000]);
}

/** Counts the new leaders, and collects the nodes whose heartbeats a leader has missed. */
function watchLogs(managers: readonly LabAgent[]): { elections: number; judged: Set<string> } {
  const logged = { elections: 0, judged: new Set<string>() };
  for (const manager of managers) {
    manager.onLog = (line) => {
      if (line.includes('"this manager leads"')) logged.elections += 1;
      if (/"node (is down|sends no heartbeats)/.test(line))
        logged.judged.add(JSON.parse(line).nodeId);
    };
  }
  return logged;
}

async function listWorkers({ api }: LabAgent): Promise<readonly ListedNode[]> {
  const nodes = (await api.json('GET', '/nodes')) as readonly ListedNode[];
  return nodes.filter(({ Spec }) => Spec.Role === 'worker');
}

/**
 * Waits until the leader knows that its gossip reaches no simulated node. While it knows that of
 * only some, it moves their tasks away.
 */
async function untilUnheard(leader: LabAgent): Promise<void> {
  const areUnheard = async (): Promise<true | undefined> => {
    await delay(1_000);
    const workers = await listWorkers(leader);
    return workers.every(({ Status }) => Status.Message?.includes('gossip')) || undefined;
  };
  await eventually('the leader misses all simulated nodes in gossip', areUnheard, WAIT_MS);
}

/** Measures the time from each request for a service to the arrival of its task at a node. */
async function assignmentTimesMs({ api }: LabAgent, nodes: SimulatedNodes): Promise<number[]> {
  const timesMs: number[] = [];
  for (let index = 0; index < REQUESTS; index += 1) {
    const sentMs = performance.now();
    const id = await createService(api, `one${index}`, 1);
    timesMs.push((await nodes.assignedMs(id)) - sentMs);
  }
  return timesMs;
}

/** Compares the longest wait for a small request during the first `GET /tasks` with its duration. */
async function listingStall({ api }: LabAgent): Promise<Row> {
  const startMs = performance.now();
  let tookMs: number | undefined;
  const listing = (async () => {
    for await (const _ of await api.stream('GET', '/tasks'));
  })().finally(() => {
    tookMs = performance.now() - startMs;
  });
  const waitsMs: number[] = [];
  const pings = async (): Promise<void> => {
    while (tookMs === undefined) {
      const sentMs = performance.now();
      await api.json('HEAD', '/_ping');
      waitsMs.push(performance.now() - sentMs);
    }
  };
  await Promise.all([listing, pings()]);
  return row('large-listing-stall', 'ms', [Math.max(...waitsMs)], LISTING, [tookMs ?? 0]);
}

/** Reads the highest resident memory that an agent has had, in MB of 1,000,000 bytes. */
function peakMegabytes({ pid }: LabAgent): number {
  const status = readFileSync(`/proc/${pid}/status`, 'utf8');
  return (Number(/^VmHWM:\s+(\d+) kB/m.exec(status)?.[1]) * 1_024) / 1e6;
}
