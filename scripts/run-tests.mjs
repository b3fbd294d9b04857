// Implements `npm test`, and the tests of `npm run ok`. This file loads before any package is
// installed.
import { randomInt } from 'node:crypto';
import { relative } from 'node:path';
import { bundleWeft } from './bundle.mjs';
import { keepMeasured, recordedDurations, recordMeasured } from './durations.mjs';
import { CORE_PROGRAMS, installMissing, PROGRAMS, say } from './setup.mjs';
import { assignFiles, listTests, planPool, testsOfChanges } from './test-plan.mjs';

/** Values of a suite's `runs` that each flag selects. */
const GROUPS = { '--all': ['always', 'ci'], '--matrix': ['always', 'ci'], '--rest': ['ci'] };
const SEED_MAX = 2 ** 31 - 1;

/** Runs `npm test` with its arguments, and returns the exit status. */
export async function runTests(args) {
  if (args.includes('--record')) {
    recordMeasured();
    return 0;
  }
  const isRoot = process.geteuid?.() === 0;
  const { suites, rest } = selectSuites(applySeed(args), isRoot);
  const common = suites.every(({ runs }) => runs === 'always') ? CORE_PROGRAMS : PROGRAMS;
  const complete = installMissing(Object.assign({}, common, ...suites.map((one) => one.programs)));
  if (!isRoot) say('not root: tests that need network namespaces are skipped');
  else if (!complete) return 1;
  const ready = suites.filter(install);
  if (ready.some(({ name }) => name !== 'quick' && name !== 'slow')) {
    process.env.WEFT_PROGRAM = await bundleWeft();
  }
  const custom = ready.find(({ run }) => run !== undefined);
  if (custom !== undefined) return custom.run(custom.files, rest);
  const missing = suites.filter((suite) => !ready.includes(suite));
  return summarize([
    ...(await runSuites(ready)),
    ...missing.map(({ name }) => ({
      passed: 0,
      failed: 1,
      failures: [`suite ${name} did not run`],
    })),
  ]);
}

/** Runs the quick tests. Those of changed files run first, and their failure ends the run. */
export async function runQuickTests() {
  const quick = assignFiles(listTests()).find(({ name }) => name === 'quick');
  const first = testsOfChanges(quick.files);
  const reports = await runSuites([{ ...quick, files: first }]);
  if (reports.some(({ failed }) => failed > 0)) return summarize(reports);
  const rest = quick.files.filter((file) => !first.includes(file));
  return summarize([...reports, ...(await runSuites([{ ...quick, files: rest }]))]);
}

/** Passes the value of `--seed` to the tests, and returns the other arguments. */
function applySeed(args) {
  const at = args.indexOf('--seed');
  if (at < 0) return args;
  const given = args[at + 1] ?? '';
  const seed = given === 'new' ? String(randomInt(SEED_MAX)) : given;
  if (!/^\d+$/.test(seed) || Number(seed) > SEED_MAX) {
    throw new Error(
      `Cannot use --seed "${given}": expected an integer from 0 to ${SEED_MAX}, or new`,
    );
  }
  process.env.WEFT_TEST_SEED = seed;
  say(`seed ${seed}`);
  return args.toSpliced(at, 2);
}

/**
 * Selects suites by `--suite NAME` and {@link GROUPS}. Named files narrow the selection. Without
 * `--suite`, a named file runs in the suite that owns it.
 *
 * @returns the suites, and the arguments for a suite with its own `run`
 */
export function selectSuites(args, isRoot) {
  const names = args.flatMap((arg, index) => (arg === '--suite' ? [args[index + 1]] : []));
  const rest = args.filter(
    (arg, index) =>
      arg !== '--suite' && !Object.hasOwn(GROUPS, arg) && args[index - 1] !== '--suite',
  );
  const all = assignFiles(listTests());
  const named = names.map((name) => {
    const suite = all.find((one) => one.name === name);
    if (suite !== undefined) return suite;
    const expected = all.map((one) => one.name).join(', ');
    throw new Error(`Cannot use --suite "${name ?? ''}": expected one of ${expected}`);
  });
  if (named.length === 1 && named[0].run !== undefined) return { suites: named, rest };

  const flag = rest.find((arg) => arg.startsWith('-'));
  if (flag !== undefined) {
    throw new Error(
      `Cannot use ${flag}: expected --all, --rest, --suite NAME, --seed N, --record or test files`,
    );
  }
  const files = rest.map((file) => relative('.', file));
  const groups = Object.entries(GROUPS).flatMap(([arg, runs]) => (args.includes(arg) ? runs : []));
  const isSelected = ({ name, runs, own, install }) => {
    // Only root can install into the cache, and the tests of such suites need root too.
    if (groups.includes(runs) && (isRoot || install === undefined)) return true;
    if (names.length > 0) return names.includes(name);
    return (groups.length === 0 && runs === 'always') || own.some((file) => files.includes(file));
  };
  const suites = assignFiles(
    listTests().filter((file) => rest.length === 0 || files.includes(file)),
  )
    .filter(isSelected)
    .filter((suite) => suite.files.length > 0 || names.includes(suite.name));
  const unknown = files.find((file) => !suites.some((suite) => suite.files.includes(file)));
  if (unknown !== undefined) {
    throw new Error(`Cannot run ${unknown}: expected a test file of the selected suites`);
  }
  const custom = suites.find(({ run }) => run !== undefined);
  if (custom !== undefined && suites.length > 1) {
    throw new Error(`Cannot run the suite ${custom.name} with others: expected it alone`);
  }
  return { suites, rest: [] };
}

/** Installs what a suite needs. After a failure, the other suites can still run. */
function install(suite) {
  try {
    suite.install?.();
    return true;
  } catch (error) {
    say(`${error.message}: the suite ${suite.name} counts as failed`);
    return false;
  }
}

async function runSuites(suites) {
  // The pool needs npm packages, which a fresh checkout lacks when this file loads.
  const { runPool } = await import('./run-pool.mjs');
  const reports = await runPool(planPool(suites, recordedDurations()));
  const passed = reports.filter(({ failed }) => failed === 0);
  keepMeasured(Object.assign({}, ...passed.map(({ durations }) => durations)));
  return reports;
}

/** Repeats the failures and prints the closing line. Returns the exit status. */
export function summarize(reports) {
  const sum = (field) => reports.reduce((total, report) => total + report[field], 0);
  for (const { failures, evidence } of reports) {
    for (const failure of failures) console.log(`\nfailed: ${failure}`);
    if (evidence !== undefined) console.log(evidence);
  }
  console.log(`${sum('passed')} passed, ${sum('failed')} failed`);
  return sum('failed') > 0 || sum('passed') === 0 ? 1 : 0;
}
