// Runs the fault runs of `npm test -- --suite faults`, and prints one line per seed.
// test/README.md describes the flags.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { canMakeLab } from '../support/lab/lab.ts';
import { run } from './driver.ts';
import { countOf, DEFAULT_SEEDS, parseSeeds, readFlags, refuse } from './flags.ts';
import type { Violation } from './guarantees.ts';
import type { Event } from './history.ts';
import { Journal } from './journal.ts';
import { judge } from './judge.ts';
import { drawPlan } from './plan.ts';
import { explain, summarize } from './report.ts';

const flags = readFlags({
  seeds: { type: 'string', default: DEFAULT_SEEDS },
  seconds: { type: 'string', default: '180' },
  'busy-loops': { type: 'string', default: '0' },
  jobs: { type: 'string', default: '1' },
  sites: { type: 'boolean', default: false },
  keep: { type: 'boolean', default: false },
  judge: { type: 'string' },
});

/** Prints a result in one write, so that concurrent runs do not mix their lines. */
function print(history: readonly Event[], violations: readonly Violation[], evidence?: string) {
  const load = flags['busy-loops'] === '0' ? '' : ` --busy-loops ${flags['busy-loops']}`;
  const details = violations.length === 0 ? [] : [explain(history, violations, load)];
  const place = evidence === undefined ? [] : [`History and logs: ${evidence}`];
  console.log([summarize(history, violations), ...details, ...place].join('\n'));
  process.exitCode = violations.length === 0 ? 0 : 1;
}

/** Gives each seed a process, because a lab blocks its process while it runs `ip`. */
async function runInProcesses(seeds: readonly number[], seconds: number, jobs: number) {
  const waiting = [...seeds];
  const failed: number[] = [];
  const work = async () => {
    for (let seed = waiting.shift(); seed !== undefined; seed = waiting.shift()) {
      const args = [import.meta.filename, '--seeds', `${seed}`, '--seconds', `${seconds}`];
      args.push('--busy-loops', flags['busy-loops']);
      if (flags.keep) args.push('--keep');
      if (flags.sites) args.push('--sites');
      const [status] = await once(spawn(process.execPath, args, { stdio: 'inherit' }), 'exit');
      if (status !== 0) failed.push(seed);
    }
  };
  await Promise.all(Array.from({ length: jobs }, work));
  console.log(`${seeds.length - failed.length} passed, ${failed.length} failed ${failed}`.trim());
  process.exitCode = failed.length === 0 ? 0 : 1;
}

if (flags.judge !== undefined) {
  if (!existsSync(flags.judge)) refuse(`Cannot use --judge "${flags.judge}": expected a history`);
  const history = new Journal(flags.judge).read();
  print(history, judge(history));
} else {
  const seeds = parseSeeds(flags.seeds);
  const [seconds, jobs, loops] = [
    countOf('seconds', flags.seconds, 1),
    countOf('jobs', flags.jobs, 1),
    countOf('busy-loops', flags['busy-loops'], 0),
  ];
  if (!canMakeLab()) refuse('Cannot start a fault run: expected root');
  if (seeds.length > 1) await runInProcesses(seeds, seconds, jobs);
  else {
    const plan = drawPlan(seeds[0]!, seconds, flags.sites);
    const { history, violations, evidence } = await run(plan, flags.keep, loops);
    print(history, violations, evidence);
  }
}
