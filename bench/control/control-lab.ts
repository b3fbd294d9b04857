import { setTimeout as delay } from 'node:timers/promises';
import type { DockerEngine } from '../../test/support/docker/docker-engine.ts';
import { startCluster } from '../../test/support/lab/cluster.ts';
import { Lab, type LabHost } from '../../test/support/lab/lab.ts';
import { buildPackage } from '../package.ts';
import { DOCKER_SWARM, startSwarm } from '../peers/docker-swarm.ts';
import { type BenchOptions, type Row, row } from '../rows.ts';
import {
  type ControlSide,
  createNetwork,
  createService,
  nodeIds,
  removeService,
  residentMegabytes,
  scaleService,
  untilReady,
  untilRunning,
} from './control-side.ts';

/** Number of nodes in each cluster. The first node is the manager. */
const NODES = 3;
const REPLICAS = 6;
const REPLICAS_SCALED = 12;
/** Delay before the memory measurement, so that both clusters are idle. */
const REST_MS = 30_000;

const MEMORY_ROWS = ['node-memory', 'node-memory-manager', 'node-memory-worker'] as const;
const SCALE_ROWS = [`create${REPLICAS}`, `scale${REPLICAS}-${REPLICAS_SCALED}`] as const;
/** Names of the rows that {@link controlLabRows} yields. */
export const controlLabRowNames: readonly string[] = [...MEMORY_ROWS, ...SCALE_ROWS, 'node-cut'];

/** The weft cluster and the Docker Swarm, which share one lab. */
type Sides = readonly [weft: ControlSide, swarm: ControlSide];

type Measure = (sides: Sides, runs: number) => Promise<Row[]>;

/**
 * Measurements in execution order. Memory comes first, while the clusters have not run any task
 * yet.
 */
const MEASURES: readonly { readonly rows: readonly string[]; readonly measure: Measure }[] = [
  { rows: MEMORY_ROWS, measure: nodeMemory },
  { rows: SCALE_ROWS, measure: createAndScale },
  { rows: ['node-cut'], measure: nodeCut },
];

/**
 * Compares three weft agents with a Docker Swarm of three engines, both with default settings.
 *
 * Both clusters share one underlay of network namespaces and run the same services on an overlay
 * network. Swarm runs each task in a container. weft runs each task as a process in a network
 * namespace.
 */
export async function* controlLabRows(
  { only, runs }: BenchOptions,
  complain: (text: string, isFailure: boolean) => void,
): AsyncGenerator<Row> {
  const lab = new Lab();
  let engines: readonly DockerEngine[] = [];
  try {
    const swarm = await startSwarm(
      lab,
      Array.from({ length: NODES }, (_, index) => lab.addHost(`engine${index + 1}`)),
    );
    engines = swarm.engines;
    const sides = [await startWeft(lab), swarm] as const;
    for (const side of sides) {
      await untilReady(side);
      await createNetwork(side);
    }
    for (const { rows, measure } of MEASURES) {
      if (only !== undefined && !rows.some((name) => only.includes(name))) continue;
      try {
        for (const made of await measure(sides, runs)) {
          if (only?.includes(made.name) ?? true) yield made;
        }
      } catch (error) {
        complain(`${rows.join(', ')}: ${error instanceof Error ? error.message : error}`, true);
      }
    }
  } finally {
    await Promise.all(engines.map((engine) => engine.stop()));
    await lab.close();
  }
}

async function startWeft(lab: Lab): Promise<ControlSide> {
  const { agents, manager } = await startCluster(lab, NODES, [], await buildPackage());
  return { name: 'weft', lab, hosts: agents.map(({ host }) => host), api: manager.api };
}

/**
 * Measures the resident memory of idle nodes: the mean of all nodes, the manager, and the mean of
 * the workers.
 */
async function nodeMemory(sides: Sides): Promise<Row[]> {
  await delay(REST_MS);
  const [ours, theirs] = sides.map((side) =>
    side.hosts.map((host) => residentMegabytes(side, host)),
  );
  const rowOf = (name: string, from: number, to: number): Row =>
    row(name, 'MB', [mean((ours ?? []).slice(from, to))], DOCKER_SWARM, [
      mean((theirs ?? []).slice(from, to)),
    ]);
  const [all, manager, worker] = MEMORY_ROWS;
  return [rowOf(all, 0, NODES), rowOf(manager, 0, 1), rowOf(worker, 1, NODES)];
}

function mean(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length;
}

/**
 * Measures the time to create a service and to scale it up, alternating between the two clusters.
 */
async function createAndScale(sides: Sides, runs: number): Promise<Row[]> {
  const created: [number[], number[]] = [[], []];
  const scaled: [number[], number[]] = [[], []];
  for (let run = 0; run < runs; run += 1) {
    for (const [index, side] of sides.entries()) {
      let id = '';
      const createdMs = await timed(async () => {
        id = await createService(side, `run${run}`, REPLICAS);
        await untilRunning(side, id, REPLICAS);
      });
      created[index]?.push(createdMs);
      const scaledMs = await timed(async () => {
        await scaleService(side, id, REPLICAS_SCALED);
        await untilRunning(side, id, REPLICAS_SCALED);
      });
      scaled[index]?.push(scaledMs);
      await removeService(side, id);
    }
  }
  return [
    row(`create${REPLICAS}`, 'ms', created[0], DOCKER_SWARM, created[1]),
    row(`scale${REPLICAS}-${REPLICAS_SCALED}`, 'ms', scaled[0], DOCKER_SWARM, scaled[1]),
  ];
}

async function nodeCut(sides: Sides, runs: number): Promise<Row[]> {
  const times: [number[], number[]] = [[], []];
  for (let run = 0; run < runs; run += 1) {
    // Each run cuts off the next worker. Both clusters run concurrently, because they mostly wait.
    const victim = 1 + (run % (NODES - 1));
    const both = await Promise.all(sides.map((side) => cutNode(side, victim, `cut${run}`)));
    for (const [index, ms] of both.entries()) times[index]?.push(ms / 1_000);
  }
  return [row('node-cut', 's', times[0], DOCKER_SWARM, times[1])];
}

/**
 * Takes a node's link down and measures the milliseconds until all replicas run on the other nodes.
 */
async function cutNode(side: ControlSide, victim: number, service: string): Promise<number> {
  const id = await createService(side, service, REPLICAS);
  await untilRunning(side, id, REPLICAS);
  const host: LabHost = member(side.hosts, victim);
  const ids = await nodeIds(side);
  const others = new Set([...ids].flatMap(([name, node]) => (name === host.name ? [] : [node])));
  const tookMs = await timed(async () => {
    side.lab.setLink(host, false);
    await untilRunning(side, id, REPLICAS, others);
  });
  side.lab.setLink(host, true);
  await untilReady(side);
  await removeService(side, id);
  return tookMs;
}

async function timed(work: () => Promise<void>): Promise<number> {
  const startMs = performance.now();
  await work();
  return performance.now() - startMs;
}

function member<Member>(members: readonly Member[], index: number): Member {
  const found = members[index];
  if (found === undefined) throw new RangeError(`there is no member ${index}`);
  return found;
}
