import { setTimeout as delay } from 'node:timers/promises';
import type { Cluster } from '../../test/support/lab/cluster.ts';
import { Lab } from '../../test/support/lab/lab.ts';
import { buildCheckout } from '../package.ts';
import { type BenchOptions, median, type Row, row } from '../rows.ts';
import {
  createSteadyService,
  runningTasks,
  SERVICE_CHANGES,
  TASK_HOST,
} from './cluster-changes.ts';
import { joinAll, nodesNotReady, startAgents } from './cluster-lab.ts';
import { cpuMs, megabytes, wakeUps, wakeUpsSince } from './process-usage.ts';

/** Interval between two changes of a service. */
const CHANGE_INTERVAL_MS = 10_000;
/** Delay after the joins, so that the agents can stop their helper threads and collect garbage. */
const SETTLE_MS = 30_000;
/** Minimum number of nodes: a manager, a worker with tasks, and a worker without. */
const NODES_MIN = 3;
/** Maximum number of nodes: the lab's underlay is a /24. */
const NODES_MAX = 250;
const GOAL = 'goal';

/** Unit and upper limit of each row. */
const GOALS = new Map<string, readonly [unit: string, limit: number]>([
  ['join', ['s', 60]],
  ['not-ready', ['nodes', 0]],
  ['change', ['ms', 5]],
  ...SERVICE_CHANGES.map(({ name }) => [`change-${name}`, ['ms', 5]] as const),
  ['changing-cpu', ['s/min', 0.53]],
  ['idle-wake-ups', ['/s', 30]],
  ['idle-cpu-before', ['s/min', 0.5]],
  ['idle-cpu', ['s/min', 0.5]],
  ['idle-cpu-manager', ['s/min', 3]],
  ['idle-rss', ['MB', 90]],
  ['idle-pss', ['MB', 60]],
]);

type Complain = (text: string, isFailure: boolean) => void;

/**
 * Resource usage during one period. Worker figures are means over the workers that run no task of
 * the changing service.
 */
interface Usage {
  readonly elapsedMs: number;
  /** CPU time of a worker divided by the elapsed time. */
  readonly workerLoad: number;
  readonly managerLoad: number;
  readonly wakeUpsPerSecond: number;
}

/** Lists the rows of the cluster benchmark, in output order. */
export function clusterRows(): string[] {
  return [...GOALS.keys()];
}

/** Lists the baselines that the cluster benchmark compares its rows with. */
export function clusterPeers(): string[] {
  return [GOAL];
}

/** Measures the cost of joining, of changing services and of idling in a cluster of real agents. */
export async function* benchCluster(
  options: BenchOptions,
  complain: Complain,
): AsyncGenerator<Row> {
  const { nodes, checkout, only } = options;
  if (nodes < NODES_MIN || nodes > NODES_MAX) {
    complain(`Cannot use --nodes ${nodes}: expected ${NODES_MIN} to ${NODES_MAX}`, true);
    return;
  }
  const lab = new Lab();
  try {
    const cluster = await startAgents(lab, nodes, await buildCheckout(checkout));
    for await (const [name, value] of figures(cluster, options, complain)) {
      const [unit = '', limit = 0] = GOALS.get(name) ?? [];
      if (only?.includes(name) ?? true) yield row(name, unit, [value], GOAL, [limit]);
    }
  } catch (error) {
    complain(String(error), true);
  } finally {
    await lab.close();
  }
}

async function* figures(
  cluster: Cluster,
  { joins, durationSeconds, longSeconds, only, withTasks }: BenchOptions,
  complain: Complain,
): AsyncGenerator<readonly [name: string, value: number]> {
  const { manager } = cluster;
  yield ['join', await joinAll(cluster, joins)];
  if (only?.every((name) => name === 'join')) return;
  manager.log = ''; // Ignore "node is down" messages from the join phase.
  const steadyTasks = withTasks ? cluster.agents.length : 0;
  if (withTasks) await createSteadyService(manager.api);
  await delay(SETTLE_MS);
  const before = await usageDuring(cluster, () => delay(longSeconds * 1_000));
  const notReady = new Set<string>();
  const changes: { readonly name: string; readonly busy: Usage; readonly rest: Usage }[] = [];
  while (changes.length * CHANGE_INTERVAL_MS < durationSeconds * 1_000) {
    for (const { name, tasks, make } of SERVICE_CHANGES) {
      // The idle load falls for minutes while V8 optimizes, so each change has its own baseline.
      const half = (): Promise<void> => delay(CHANGE_INTERVAL_MS / 2);
      const busy = await usageDuring(cluster, () => Promise.all([make(manager.api), half()]));
      changes.push({ name, busy, rest: await usageDuring(cluster, half) });
      const running = (await runningTasks(manager.api)) - steadyTasks;
      if (running !== tasks)
        complain(`${running} tasks run after ${name}: expected ${tasks}`, true);
      for (const id of await nodesNotReady(manager)) notReady.add(id);
    }
  }
  const after = await usageDuring(cluster, () => delay(longSeconds * 1_000));
  const costMs = ({ busy, rest }: (typeof changes)[number]): number =>
    (busy.workerLoad - rest.workerLoad) * busy.elapsedMs;
  yield ['not-ready', notReady.size];
  yield ['change', mean(changes.map(costMs))];
  for (const [name, ofKind] of Map.groupBy(changes, (change) => change.name)) {
    yield [`change-${name}`, mean(ofKind.map(costMs))];
  }
  yield [
    'changing-cpu',
    60 * mean(changes.flatMap(({ busy, rest }) => [busy.workerLoad, rest.workerLoad])),
  ];
  yield ['idle-wake-ups', after.wakeUpsPerSecond];
  yield ['idle-cpu-before', before.workerLoad * 60];
  yield ['idle-cpu', after.workerLoad * 60];
  yield ['idle-cpu-manager', after.managerLoad * 60];
  yield ['idle-rss', median(uninvolved(cluster).map((pid) => megabytes(pid, 'Rss')))];
  yield ['idle-pss', median(uninvolved(cluster).map((pid) => megabytes(pid, 'Pss')))];
}

async function usageDuring(cluster: Cluster, period: () => Promise<unknown>): Promise<Usage> {
  const startMs = performance.now();
  const managerMs = cpuMs(cluster.manager.pid);
  const workers = uninvolved(cluster).map((pid) => ({ pid, ms: cpuMs(pid), woken: wakeUps(pid) }));
  await period();
  const elapsedMs = performance.now() - startMs;
  const managerLoad = (cpuMs(cluster.manager.pid) - managerMs) / elapsedMs;
  const used = workers.map(({ pid, ms, woken }) => ({
    ms: cpuMs(pid) - ms,
    woken: wakeUpsSince(pid, woken),
  }));
  return {
    elapsedMs,
    managerLoad,
    workerLoad: mean(used.map(({ ms }) => ms)) / elapsedMs,
    wakeUpsPerSecond: (1_000 * mean(used.map(({ woken }) => woken))) / elapsedMs,
  };
}

/** Lists the process ids of the workers that never run a task of the changing service. */
function uninvolved({ agents, manager }: Cluster): readonly number[] {
  return agents
    .filter((agent) => agent !== manager && agent.host.name !== TASK_HOST)
    .map(({ pid }) => pid);
}

function mean(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length;
}
