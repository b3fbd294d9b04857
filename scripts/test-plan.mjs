// Selects test files and groups them into pools. The folder and suffix of a file determine how the
// file runs.
import { spawnSync } from 'node:child_process';
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { dirname, join } from 'node:path';

/** Test that repeats the packet path tests under another kernel, in a VM with two cores. */
export const KERNELS_TEST = 'test/e2e/network/kernels.test.ts';
/** Timeout of {@link KERNELS_TEST}. */
const KERNELS_TIMEOUT_SECONDS = 3_600;
/** Pattern of the system tests that run much longer than the size of their files suggests. */
const LONG_FOR_THEIR_SIZE =
  /\/(address-(change|renumbering)|docker-(api|cli|plugin)\b|doctor|fault-run|host-replacement)/;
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

/** Tests that only `npm run test:NAME` runs, by NAME. Each task takes its files from here. */
export const TASK_TESTS = {
  ansible: ['test/clients/ansible.test.ts'],
  balancing: readdirSync('test/balancing').map((file) => join('test/balancing', file)),
  doctor: ['test/doctor/fresh-clusters.test.ts', 'test/doctor/further-faults.test.ts'],
  kubernetes: ['test/kubernetes/helm-release.test.ts'],
  migration: ['test/e2e/docker/swarm-ingress-migration.test.ts'],
  nomad: ['test/nomad/job.test.ts'],
  packages: ['test/packages/debian-package.test.ts', 'test/packages/daemon-set.test.ts'],
};

/** Lists the test files of `npm test -- --matrix`. */
export function listTests() {
  return readdirSync('test', { recursive: true, encoding: 'utf8' })
    .map((file) => join('test', file))
    .filter((file) => file.endsWith('.test.ts'))
    .sort();
}

/** Selects the tests that changed or that import a changed file directly. */
export function testsOfChanges(tests) {
  const changed = new Set(changedFiles());
  return tests.filter((test) => [test, ...importsOf(test)].some((file) => changed.has(file)));
}

/** Lists the files that a file imports by a relative path, for more than their types. */
export function importsOf(file) {
  const imports = readFileSync(file, 'utf8').matchAll(/^import (?!type )[^']*'(\.[^']+)'/gm);
  return Array.from(imports, ([, path]) => join(dirname(file), path));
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
 * Plans the run of test files as a list of at most one pool, whose format `run-pool.mjs` documents.
 * The system tests form the stages, and the unit tests fill the lanes that those leave idle.
 *
 * @param secondEngine - Path of a `dockerd` for a second run of the `.engines.test.ts` files.
 */
export function planPools(files, secondEngine) {
  const cores = Math.min(availableParallelism(), CORES_MAX);
  // Run more jobs than cores, because system tests spend a third of their time waiting for agents.
  // Still more jobs take longer, because waiting agents and tests use CPU time too.
  const systemLanes = Math.ceil(cores * 1.5);
  const units = files.filter((file) => !isSystemTest(file));
  const system = files.filter((file) => isSystemTest(file) && file !== KERNELS_TEST);
  const serial = system.filter(isSerialTest).map(jobOf);
  const parallel = longestFirst(system.filter((file) => !isSerialTest(file))).flatMap((file) =>
    secondEngine !== undefined && file.endsWith('.engines.test.ts')
      ? [jobOf(file), { files: [file], env: { WEFT_TEST_DOCKERD: secondEngine } }]
      : [jobOf(file)],
  );
  const kernels = files
    .filter((file) => file === KERNELS_TEST)
    .map((file) => ({ files: [file], timeoutSeconds: KERNELS_TIMEOUT_SECONDS }));
  const stages = [
    // A serial test shares the host with unit tests, but never with another system test.
    { concurrency: 1, lanes: cores, jobs: serial },
    { concurrency: systemLanes, lanes: systemLanes, jobs: parallel },
    // The VM leaves much of a core idle.
    { concurrency: 1, lanes: 2, jobs: kernels },
  ];
  return files.length > 0 ? [{ concurrency: cores, jobs: unitJobs(units), stages }] : [];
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

/** Sorts files by their estimated duration, so that a stage ends with short jobs. */
function longestFirst(files) {
  const estimate = (file) => statSync(file).size * (LONG_FOR_THEIR_SIZE.test(file) ? 10 : 1);
  return files.toSorted((a, b) => estimate(b) - estimate(a));
}
