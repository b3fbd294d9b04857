// Selects test files and groups them into pools. The folder and suffix of a file determine how the
// file runs.
import { spawnSync } from 'node:child_process';
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { dirname, join } from 'node:path';

/** Test that repeats the packet path tests under another kernel, in a VM with two cores. */
export const KERNELS_TEST = 'test/e2e/kernels.test.ts';
/** Timeout of {@link KERNELS_TEST}. */
const KERNELS_TIMEOUT_SECONDS = 3_600;
/** Pattern of the unit tests that use the CPU time which that VM leaves idle, one at a time. */
const BESIDE_KERNELS = /^test\/(gossip|manager|node)\//;
/**
 * Maximum number of quick test files in one process. Most of these files take less time than
 * starting a process.
 */
const FILES_PER_PROCESS = 20;
/** Maximum number of cores in use. Each system test runs several agents, which need memory. */
const CORES_MAX = 8;

export const isSystemTest = (file) => file.startsWith('test/e2e/');
export const isQuickTest = (file) => !isSystemTest(file) && !file.endsWith('.slow.test.ts');
const isSerialTest = (file) => file.endsWith('.serial.test.ts');

/** Lists all test files. */
export function listTests() {
  return readdirSync('test', { recursive: true, encoding: 'utf8' })
    .map((file) => join('test', file))
    .filter((file) => file.endsWith('.test.ts'))
    .sort();
}

/** Selects the tests that changed or that import a changed file directly. */
export function testsOfChanges(tests) {
  const changed = new Set(changedFiles());
  const importsOf = (test) =>
    [...readFileSync(test, 'utf8').matchAll(/from '(\.[^']+)'/g)].map(([, path]) =>
      join(dirname(test), path),
    );
  return tests.filter((test) => [test, ...importsOf(test)].some((file) => changed.has(file)));
}

/** Lists the uncommitted files, or the files of the last commit if the checkout is clean. */
function changedFiles() {
  const git = (...args) =>
    (spawnSync('git', args, { encoding: 'utf8' }).stdout ?? '').split('\n').filter(Boolean);
  const uncommitted = [
    ...git('diff', '--name-only', 'HEAD'),
    ...git('ls-files', '--others', '--exclude-standard'),
  ];
  return uncommitted.length > 0 ? uncommitted : git('show', '--name-only', '--format=', 'HEAD');
}

/**
 * Groups test files into pools that run one after another. `run-pool.mjs` documents the format of a
 * pool.
 *
 * @param secondEngine - Path of a `dockerd` for a second run of the `.engines.test.ts` files.
 */
export function planPools(files, secondEngine) {
  const cores = Math.min(availableParallelism(), CORES_MAX);
  const units = files.filter((file) => !isSystemTest(file));
  const system = files.filter((file) => isSystemTest(file) && file !== KERNELS_TEST);
  const serial = system.filter(isSerialTest).map(jobOf);
  const parallel = largestFirst(system.filter((file) => !isSerialTest(file))).flatMap((file) =>
    secondEngine !== undefined && file.endsWith('.engines.test.ts')
      ? [jobOf(file), { files: [file], env: { WEFT_TEST_DOCKERD: secondEngine } }]
      : [jobOf(file)],
  );
  const kernels = files
    .filter((file) => file === KERNELS_TEST)
    .map((file) => ({ files: [file], timeoutSeconds: KERNELS_TIMEOUT_SECONDS }));
  const besideKernels = kernels.length > 0 ? units.filter((file) => BESIDE_KERNELS.test(file)) : [];
  const pools = [
    {
      // A serial test shares the host with unit tests, but never with another system test.
      concurrency: cores,
      jobs: [
        ...(serial.length > 0 ? [{ name: 'serial system tests', sequence: serial }] : []),
        ...unitJobs(units.filter((file) => !besideKernels.includes(file))),
      ],
    },
    // Run more jobs than cores, because system tests spend a third of their time waiting for
    // agents. Still more jobs take longer, because waiting agents and tests use CPU time too.
    { concurrency: Math.ceil(cores * 1.5), jobs: parallel },
    { concurrency: 2, jobs: [...kernels, ...unitJobs(besideKernels)] },
  ];
  return pools.filter(({ jobs }) => jobs.length > 0);
}

function jobOf(file) {
  return { files: [file] };
}

function unitJobs(files) {
  const slow = files.filter((file) => !isQuickTest(file));
  return [...slow.map(jobOf), ...sharedJobs(files.filter(isQuickTest))];
}

function sharedJobs(files) {
  return Array.from({ length: Math.ceil(files.length / FILES_PER_PROCESS) }, (_, index) => ({
    files: files.slice(index * FILES_PER_PROCESS, (index + 1) * FILES_PER_PROCESS),
  }));
}

/**
 * Sorts files by descending size, as an estimate of their duration, so that a pool ends with short
 * jobs.
 */
function largestFirst(files) {
  return files.toSorted((a, b) => statSync(b).size - statSync(a).size);
}
