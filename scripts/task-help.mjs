// Prints the help of the `npm run` tasks, and installs nothing. This file loads before any package
// is installed.
import { readFileSync } from 'node:fs';
import { hasPackages, runNode } from './setup.mjs';
import { SUITES } from './suites.mjs';

/** Arguments of the tasks that take any. */
const ARGUMENTS = {
  demo: '[--keep] [--json]',
  bench: 'AREA [FLAG…]',
  test: '[--all | --rest] [--suite NAME]… [--seed N|new] [FILE…] | --record',
  package: '[--arch NAME…] [--format NAME…] [--output DIR] [--fast]',
};
/** Programs of the tasks that have a longer help. The programs need the npm packages. */
const OWN_HELP = { bench: 'bench/bench.ts', package: 'scripts/package/main.ts' };

/** Prints the help of a task, and returns the exit status. */
export function printHelp(task) {
  if (task in OWN_HELP && hasPackages()) return runNode(OWN_HELP[task], '--help');
  const { scripts } = JSON.parse(readFileSync('package.json', 'utf8'));
  const script = Object.keys(scripts).find((name) => scripts[name].endsWith(`run.mjs ${task}`));
  console.log(`Usage: npm run ${script}${task in ARGUMENTS ? ` -- ${ARGUMENTS[task]}` : ''}`);
  if (task === 'test') printSuites();
  console.log('README.md and CONTRIBUTING.md describe the tasks.');
  return 0;
}

function printSuites() {
  const groups = [
    ['always', 'Suites of npm test:'],
    ['ci', 'Suites that --all (or --matrix) adds, and that --rest runs:'],
    [undefined, 'Suites that run only with --suite:'],
  ];
  for (const [when, heading] of groups) {
    console.log(heading);
    for (const [name, { runs, about }] of Object.entries(SUITES)) {
      if (runs === when) console.log(`  ${name.padEnd(16)}${about}`);
    }
  }
  console.log('--seed sets the seed of generated input, which is 1 by default.');
  console.log('--record copies the durations of the last runs to test/durations.json.');
}
