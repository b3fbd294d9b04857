import { setTimeout as delay } from 'node:timers/promises';
import { type LabAgent, startCluster } from '../../test/support/lab/cluster.ts';
import { Lab } from '../../test/support/lab/lab.ts';
import { cpuMs } from '../cluster/process-usage.ts';
import { BASELINE, buildCommit, buildPackage } from '../package.ts';
import { type BenchOptions, median, type Row, row } from '../rows.ts';
import { createService, SimulatedNodes, startTasks } from './simulated-nodes.ts';

const NODES = 100;
const REPLICAS = 10;
const TASKS = 10_000;
const TENTH = 'tenth';
/** Time in which a leader finishes the work of a small change. */
const CHANGE_MS = 600;
/** Number of times that one run creates and removes a service. */
const ROUNDS = 3;
/** Duration of an idle period: one heartbeat of each node. */
const IDLE_MS = 5_000;

/** Names of the rows that {@link controlSizeRows} yields. */
export const controlSizeRowNames: readonly string[] = [
  'leader-change',
  'leader-start',
  'leader-idle',
];

/** Names of the baselines that {@link controlSizeRows} compares with. */
export const controlSizePeers: readonly string[] = [TENTH, BASELINE];

/** Cluster of one manager with simulated nodes, and its CPU times in milliseconds. */
interface Side {
  readonly manager: LabAgent;
  readonly nodes: SimulatedNodes;
  readonly startMs: number;
  /** Time per second, for each run. */
  readonly idleMs: number[];
  /** Time above idle, for each run. */
  readonly changeMs: number[];
}

/**
 * Measures the leader's CPU time to start {@link TASKS} tasks, when idle with them, and for one
 * small change beside them. The peers are a tenth of the tasks, and the commit of `--baseline`.
 */
export async function* controlSizeRows(options: BenchOptions): AsyncGenerator<Row> {
  const { runs, only, peers, baseline } = options;
  const labs: Lab[] = [];
  const start = async (program: string, tasks: number): Promise<Side> => {
    const lab = new Lab();
    labs.push(lab);
    return await startSide(lab, program, tasks);
  };
  try {
    const program = await buildPackage();
    const others = new Map<string, Side>();
    if (baseline !== undefined && (peers?.includes(BASELINE) ?? true)) {
      others.set(BASELINE, await start(await buildCommit(baseline), TASKS));
    }
    if (peers?.includes(TENTH) ?? true) others.set(TENTH, await start(program, TASKS / 10));
    const ours = await start(program, TASKS);
    const sides = [ours, ...others.values()];
    await delay(IDLE_MS);
    for (let run = 0; run < runs; run += 1) {
      await Promise.all(sides.map(measureIdle));
      for (const side of sides) await measureChange(side);
    }
    for (const [peer, theirs] of others) {
      yield* [
        row('leader-change', 'ms', ours.changeMs, peer, theirs.changeMs),
        row('leader-start', 's', [ours.startMs / 1_000], peer, [theirs.startMs / 1_000]),
        row('leader-idle', 'ms/s', ours.idleMs, peer, theirs.idleMs),
      ].filter(({ name }) => only?.includes(name) ?? true);
    }
  } finally {
    for (const lab of labs) await lab.close();
  }
}

async function startSide(lab: Lab, program: string, tasks: number): Promise<Side> {
  const { manager } = await startCluster(lab, 1, [], program);
  const nodes = await SimulatedNodes.join(lab, [manager], NODES);
  const beforeMs = cpuMs(manager.pid);
  await startTasks(manager.api, nodes, { services: tasks / REPLICAS, replicas: REPLICAS });
  return { manager, nodes, startMs: cpuMs(manager.pid) - beforeMs, idleMs: [], changeMs: [] };
}

async function measureIdle({ manager, idleMs }: Side): Promise<void> {
  const beforeMs = cpuMs(manager.pid);
  await delay(IDLE_MS);
  idleMs.push((cpuMs(manager.pid) - beforeMs) / (IDLE_MS / 1_000));
}

/**
 * Creates and removes a service of one task. Each of the two counts as a change. The median leaves
 * out a round with periodic work, such as a backup, which costs as much as dozens of changes.
 */
async function measureChange({ manager, nodes, idleMs, changeMs }: Side): Promise<void> {
  const rounds: number[] = [];
  for (let round = 0; round < ROUNDS; round += 1) {
    const [beforeMs, sinceMs] = [cpuMs(manager.pid), performance.now()];
    const id = await createService(manager.api, 'one', 1);
    await nodes.assignedMs(id);
    await delay(CHANGE_MS);
    await manager.api.json('DELETE', `/services/${id}`);
    await delay(CHANGE_MS);
    const restMs = (median(idleMs) * (performance.now() - sinceMs)) / 1_000;
    rounds.push((cpuMs(manager.pid) - beforeMs - restMs) / 2);
  }
  changeMs.push(median(rounds));
}
