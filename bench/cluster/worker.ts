import { setTimeout as delay } from 'node:timers/promises';
import {
  type Cluster,
  eventually,
  type LabAgent,
  startCluster,
} from '../../test/support/lab/cluster.ts';
import { Lab } from '../../test/support/lab/lab.ts';
import { BASELINE, buildCommit, buildPackage } from '../package.ts';
import { type BenchOptions, type Row, row } from '../rows.ts';
import {
  createCrowd,
  NETWORK,
  runningTasks,
  SERVICE_CHANGES,
  type ServiceChange,
} from './cluster-changes.ts';
import { cpuMs, megabytes } from './process-usage.ts';
import { restartPause, startEcho } from './restart-pause.ts';

/** A manager, the host of the changing service, and the measured workers. */
const NODES = 5;
const FEW_SERVICES = 10;
const MANY_SERVICES = 1_000;
const FEW = `${FEW_SERVICES} services`;
/** Time in which a new agent ends its start, and saves its compiled code. */
const SETTLE_MS = 5_000;

const CHANGE_ROWS = ['change', ...SERVICE_CHANGES.map(({ name }) => `change-${name}`)];
const CROWDED_ROW = `change-${MANY_SERVICES}`;
const RESTART_ROWS = ['restart-pause', 'restart-pause-manager', 'restart-rss'];

type Complain = (text: string, isFailure: boolean) => void;

/** Cluster to measure, which has a lab of its own. */
interface Side {
  readonly program: string;
  readonly services: number;
}

/** Lists the rows of the worker benchmark, in output order. */
export function workerRows(): string[] {
  return [...CHANGE_ROWS, CROWDED_ROW, ...RESTART_ROWS];
}

export function workerPeers(): string[] {
  return [BASELINE, FEW];
}

/** Measures a worker's CPU time per change and the pause of a restart, against another commit. */
export async function* benchWorker(options: BenchOptions, complain: Complain): AsyncGenerator<Row> {
  const { baseline, only, peers } = options;
  const isWanted = (name: string): boolean => only?.includes(name) ?? true;
  const program = await buildPackage();
  const ours = { program, services: FEW_SERVICES };
  if (isWanted(CROWDED_ROW) && (peers?.includes(FEW) ?? true)) {
    const sides = [{ program, services: MANY_SERVICES }, ours];
    const [many = [], few = []] = await changeCostsMs(sides, options);
    yield row(CROWDED_ROW, 'ms', many.map(mean), FEW, few.map(mean));
  }
  if (peers?.includes(BASELINE) === false) return;
  if (baseline === undefined) {
    complain('the other rows need --baseline COMMIT', false);
    return;
  }
  const sides = [ours, { ...ours, program: await buildCommit(baseline) }];
  if (CHANGE_ROWS.some(isWanted)) {
    const costs = await changeCostsMs(sides, options);
    const withMeans = costs.map((runs) => runs.map((run) => [mean(run), ...run]));
    yield* rowsOf(CHANGE_ROWS, withMeans).filter(({ name }) => isWanted(name));
  }
  if (RESTART_ROWS.some(isWanted))
    yield* rowsOf(RESTART_ROWS, await restarts(sides, options, complain)).filter(({ name }) =>
      isWanted(name),
    );
}

/** Figures by side, run and row. */
type Figures = readonly (readonly (readonly number[])[])[];

function rowsOf(names: readonly string[], [ours = [], theirs = []]: Figures): Row[] {
  return names.map((name, index) => {
    const samples = (runs: Figures[number]): number[] => runs.flatMap((run) => run[index] ?? []);
    return row(name, name.endsWith('rss') ? 'MB' : 'ms', samples(ours), BASELINE, samples(theirs));
  });
}

/**
 * Returns a worker's CPU time above idle for each of {@link SERVICE_CHANGES}. The two sides take
 * turns, and each measures its idle load during the other's change.
 */
async function changeCostsMs(sides: readonly Side[], options: BenchOptions): Promise<Figures> {
  return await withClusters(sides, NODES, async (clusters) => {
    await delay(SETTLE_MS);
    const figures = clusters.map((): number[][] => []);
    // The first run compiles the code of a change, and does not count.
    for (let run = 0; run <= options.runs; run++) {
      for (const runs of figures) runs.push([]);
      for (const change of SERVICE_CHANGES) {
        const turns: Turn[] = [];
        for (const cluster of clusters)
          turns.push(await takeTurn(clusters, () => makeChange(cluster, change, options.seconds)));
        for (const [side, { loads, elapsedMs }] of turns.entries()) {
          const idleLoad = turns.at(side - 1)?.loads[side] ?? 0;
          figures[side]?.at(-1)?.push(((loads[side] ?? 0) - idleLoad) * elapsedMs);
        }
      }
    }
    return figures.map((runs) => runs.slice(1));
  });
}

interface Turn {
  readonly elapsedMs: number;
  /** CPU time of a worker divided by the elapsed time, for each cluster. */
  readonly loads: readonly number[];
}

async function takeTurn(clusters: readonly Cluster[], work: () => Promise<void>): Promise<Turn> {
  const [startMs, before] = [performance.now(), clusters.map(workerCpuMs)];
  await work();
  const elapsedMs = performance.now() - startMs;
  const loads = clusters.map((one, side) => (workerCpuMs(one) - (before[side] ?? 0)) / elapsedMs);
  return { elapsedMs, loads };
}

/** Makes a change, and waits for `seconds` and for its tasks. */
async function makeChange(
  { manager }: Cluster,
  { name, tasks, make }: ServiceChange,
  seconds: number,
): Promise<void> {
  await Promise.all([make(manager.api), delay(seconds * 1_000)]);
  const hasTasks = async () => (await runningTasks(manager.api)) === tasks || undefined;
  await eventually(`${tasks} tasks run after ${name}`, hasTasks);
}

/** Returns the mean CPU time of the workers that run no task, including their child processes. */
function workerCpuMs({ agents }: Cluster): number {
  return mean(agents.slice(2).map(({ pid }) => cpuMs(pid)));
}

/** Returns the figures of {@link RESTART_ROWS}. The tasks run on the worker. */
async function restarts(
  sides: readonly Side[],
  options: BenchOptions,
  complain: Complain,
): Promise<Figures> {
  return await withClusters(sides, 2, async (clusters) => {
    const workerOf = ({ agents, manager }: Cluster): LabAgent => agents[1] ?? manager;
    for (const cluster of clusters) await startEcho(cluster, workerOf(cluster));
    const pauses = clusters.map((cluster) => {
      const client = cluster.lab.addHost('client');
      const measure = (agent: LabAgent) => restartPause(cluster, agent, client);
      return { cluster, measure, runs: [] as number[][] };
    });
    await delay(SETTLE_MS);
    for (let run = 0; run < options.runs; run++) {
      for (const { cluster, measure, runs } of pauses) {
        const ofWorker = await measure(workerOf(cluster));
        await delay(options.seconds * 500);
        const ofManager = await measure(cluster.manager);
        runs.push([ofWorker.longestMs, ofManager.longestMs]);
        const side = cluster === clusters[0] ? 'weft' : BASELINE;
        if (ofWorker.lost + ofManager.lost > 0) {
          const counts = `${ofWorker.lost} datagrams on the worker, ${ofManager.lost} on the manager`;
          complain(`${side} has lost ${counts}`, side !== BASELINE);
        }
        await delay(options.seconds * 500);
      }
    }
    if (options.only?.includes('restart-rss') ?? true) await delay(options.longSeconds * 1_000);
    for (const { cluster, runs } of pauses)
      runs.at(-1)?.push(megabytes(workerOf(cluster).pid, 'Rss'));
    return pauses.map(({ runs }) => runs);
  });
}

async function withClusters<Result>(
  sides: readonly Side[],
  nodes: number,
  measure: (clusters: readonly Cluster[]) => Promise<Result>,
): Promise<Result> {
  await using labs = new AsyncDisposableStack();
  const clusters: Cluster[] = [];
  for (const { program, services } of sides) {
    const lab = labs.adopt(new Lab(), (one) => one.close());
    const cluster = await startCluster(lab, nodes, [], program);
    await cluster.manager.weft('network', 'create', NETWORK);
    await createCrowd(cluster.manager.api, services);
    clusters.push(cluster);
  }
  return await measure(clusters);
}

function mean(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length;
}
