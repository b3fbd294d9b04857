// Runs `npm test -- --suite soak`. test/README.md describes the run and its figures.
import { setTimeout as delay } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { BUSYBOX_IMAGE } from '../support/docker/docker-images.ts';
import {
  type EngineCluster,
  startEngineCluster,
  stopEngines,
} from '../support/docker/engine-hosts.ts';
import { allowLongRestarts } from '../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../support/lab/lab.ts';
import { PROBED_WEFT, sampleOf } from './sample.ts';
import { FIGURES, GROWTH_MAX, judgeSlopes, type Sample } from './slopes.ts';
import { INIT_FLAGS, Workload } from './workload.ts';

/** Pause before a sample, in which the threads that start tasks exit. */
const REST_MS = 5_000;

function refuse(message: string): never {
  console.error(message);
  process.exit(2);
}

function printRow(...cells: readonly (string | number)[]): void {
  const texts = cells.map((cell) => `${typeof cell === 'number' ? +cell.toFixed(2) : cell}`);
  console.log(texts.map((text) => text.padStart(12)).join(''));
}

/** @returns the failures */
async function soak(cluster: EngineCluster, minutes: number): Promise<readonly string[]> {
  await allowLongRestarts(cluster.manager);
  const workload = await Workload.start(cluster);
  const series = cluster.agents.map((agent) => ({ agent, samples: [] as Sample[] }));
  const startMs = performance.now();
  const minute = () => (performance.now() - startMs) / 60_000;
  printRow('host', 'minute', ...FIGURES);
  while (minute() < minutes) {
    await workload.round();
    await delay(REST_MS);
    for (const { agent, samples } of series) {
      const sample = await sampleOf(agent, minute());
      samples.push(sample);
      printRow(agent.host.name, sample.minute, ...FIGURES.map((figure) => sample[figure]));
    }
  }
  const { cycles, requests, failedRequests } = workload.counts;
  console.log(`\n${cycles} cycles, ${requests} requests. Growth in the second half:`);
  const failures = failedRequests === 0 ? [] : [`${failedRequests} requests failed`];
  for (const { agent, samples } of series) {
    const slopes = judgeSlopes(samples);
    printRow(agent.host.name, 'per hour', ...slopes.map(({ perHour }) => perHour));
    const failed = slopes.filter(({ passes }) => !passes);
    if (failed.some(({ perHour }) => Number.isNaN(perHour))) {
      failures.push(`too few samples of ${agent.host.name}`);
    } else failures.push(...failed.map(({ figure }) => `${figure} of ${agent.host.name}`));
  }
  printRow('at most', 'per hour', ...Object.values(GROWTH_MAX));
  return failures;
}

const { minutes } = parseArgs({ options: { minutes: { type: 'string', default: '120' } } }).values;
if (!/^[1-9]\d*$/.test(minutes)) {
  refuse(`Cannot use --minutes "${minutes}": expected a whole number of at least 1`);
}
if (!canMakeLab()) refuse('Cannot start a soak: expected root');

const lab = new Lab({ tunesV8: false, separatesAgents: true });
const options = { program: PROBED_WEFT, init: INIT_FLAGS, images: [BUSYBOX_IMAGE] };
const cluster = await startEngineCluster(lab, 2, options);
try {
  const failures = await soak(cluster, Number(minutes));
  console.log(failures.length === 0 ? 'passed' : `FAILED: ${failures.join(', ')}`);
  process.exitCode = failures.length === 0 ? 0 : 1;
} catch (error) {
  for (const { host, log } of cluster.agents) console.error(`${host.name}:\n${log.slice(-4_000)}`);
  throw error;
} finally {
  await stopEngines(cluster.hosts).finally(() => lab.close());
}
