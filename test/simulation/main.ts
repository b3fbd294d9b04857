// Runs the seeds of `npm test -- --suite simulation`, and prints one line for each.
// test/README.md describes the flags.
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import { join } from 'node:path';
import { countOf, DEFAULT_SEEDS, parseSeeds, readFlags } from '../faults/flags.ts';
import { explain, summarize } from '../faults/report.ts';
import type { Simulated } from './simulate.ts';

interface Result {
  readonly seed: number;
  readonly nodes: number;
  readonly isOk: boolean;
  readonly simulatedMs: number;
  readonly cpuMs: number;
}

/** A simulation has much garbage, and much code that runs too seldom for V8's optimizer. */
const V8_FLAGS = [
  '--min-semi-space-size=64',
  '--max-semi-space-size=64',
  '--initial-old-space-size=1024',
  '--single-threaded-gc',
  '--no-flush-bytecode',
  '--sparkplug-plus',
];

const flags = readFlags({
  seeds: { type: 'string', default: DEFAULT_SEEDS },
  seconds: { type: 'string', default: '600' },
  jobs: { type: 'string', default: `${availableParallelism()}` },
  keep: { type: 'boolean', default: false },
});
const seconds = countOf('seconds', flags.seconds, 1);

function saveEvidence(seed: number, { history, log }: Simulated): string {
  const folder = join(tmpdir(), 'weft-simulation', `seed-${seed}`);
  const events = history.map((event) => JSON.stringify(event));
  mkdirSync(folder, { recursive: true });
  writeFileSync(join(folder, 'history.jsonl'), `${events.join('\n')}\n`);
  writeFileSync(join(folder, 'agents.log'), `${log.join('\n')}\n`);
  return folder;
}

async function runSeed(seed: number): Promise<Result> {
  const { digestOf, drawSimulatedPlan, simulate } = await import('./simulate.ts');
  const plan = drawSimulatedPlan(seed, seconds);
  const before = process.cpuUsage();
  const run = await simulate(plan);
  const { user, system } = process.cpuUsage(before);
  const { history, violations } = run;
  const isOk = violations.length === 0;
  const lines = [`${summarize(history, violations)}, digest ${digestOf(run)}`];
  if (!isOk) lines.push(explain(history, violations));
  if (!isOk || flags.keep) lines.push(`History and logs: ${saveEvidence(seed, run)}`);
  console.log(lines.join('\n'));
  const simulatedMs = history.at(-1)!.atMs - history[0]!.atMs;
  return { seed, nodes: plan.nodes.length, isOk, simulatedMs, cpuMs: (user + system) / 1_000 };
}

/** Keeps each process for many seeds, because V8 needs some runs to optimize the code. */
async function runInProcesses(seeds: number[], jobs: number): Promise<void> {
  const results: Result[] = [];
  const work = async () => {
    const child = fork(import.meta.filename, process.argv.slice(2), {
      execArgv: [...process.execArgv, ...V8_FLAGS],
    });
    child.once('exit', (status) => status === 0 || process.exit(1));
    for (let seed = seeds.shift(); seed !== undefined; seed = seeds.shift()) {
      child.send(seed);
      results.push((await once(child, 'message'))[0]);
    }
    child.disconnect();
  };
  await Promise.all(Array.from({ length: Math.min(jobs, seeds.length) }, work));
  results.sort((a, b) => a.nodes - b.nodes || a.seed - b.seed);
  for (const [nodes, runs] of Map.groupBy(results, (one) => one.nodes)) {
    const sum = (key: 'simulatedMs' | 'cpuMs') => runs.reduce((all, one) => all + one[key], 0);
    const speed = Math.round(sum('simulatedMs') / sum('cpuMs'));
    console.log(`${speed} simulated seconds per CPU second with ${nodes} nodes`);
  }
  const failed = results.filter(({ isOk }) => !isOk).map(({ seed }) => seed);
  console.log(`${results.length - failed.length} passed, ${failed.length} failed ${failed}`.trim());
  process.exitCode = failed.length === 0 ? 0 : 1;
}

if (process.send === undefined)
  await runInProcesses(parseSeeds(flags.seeds), countOf('jobs', flags.jobs, 1));
else process.on('message', async (seed: number) => process.send!(await runSeed(seed)));
