// Selects the files of suites, and plans their run as a pool of `run-pool.mjs`.
import { spawnSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { dirname, join } from 'node:path';
import { CLUSTER_GROUPS, SUITES } from './suites.mjs';

/** Assumed duration of a file without a record. A new system test thus starts early. */
const UNRECORDED_SECONDS = { shared: 0.5, other: 120 };
/** Timeout of the process in which several files share a cluster. */
const GROUP_TIMEOUT_SECONDS = Number(process.env.TAP_TIMEOUT ?? 1_800);
/** Maximum number of cores in use. Each system test runs several agents, which need memory. */
const CORES_MAX = 8;
/** Idle seconds in a row that show that the running tests mostly wait. */
const QUIET_SECONDS = 3;
/** Idle seconds in a row after which a preferred test gets its last neighbor. */
const STILL_SECONDS = 5;
/** Duration up to which a system test is kept for the end of a run, where it fills the last gaps. */
const BRIEF_SECONDS = 20;

export function listTests() {
  return readdirSync('test', { recursive: true, encoding: 'utf8' })
    .map((file) => join('test', file))
    .filter((file) => file.endsWith('.test.ts'))
    .sort();
}

/** Expands each `{a,b}` of a suite's patterns. */
export function expand(patterns = []) {
  return patterns.flatMap((pattern) => {
    const [braces, names] = /\{(.*?)\}/.exec(pattern) ?? [];
    if (braces === undefined) return [pattern];
    return expand(names.split(',').map((name) => pattern.replace(braces, name)));
  });
}

/** Selects the files that match one of a suite's patterns. */
export function matching(files, patterns) {
  const names = expand(patterns).join('|').replaceAll('*', '.*');
  const expression = new RegExp(`^test/(${names})\\.test\\.ts$`);
  return files.filter((file) => expression.test(file));
}

/** Returns each suite with its `name`, and with those of `files` that it owns and that it runs. */
export function assignFiles(files) {
  let free = files;
  return Object.entries(SUITES).map(([name, suite]) => {
    const own = matching(free, suite.files);
    free = free.filter((file) => !own.includes(file));
    return { ...suite, name, own, files: [...matching(files, suite.repeats), ...own] };
  });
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
export function changedFiles() {
  const git = (...args) =>
    (spawnSync('git', args, { encoding: 'utf8' }).stdout ?? '').split('\n').filter(Boolean);
  const uncommitted = [
    ...git('diff', '--name-only', 'HEAD'),
    ...git('ls-files', '--others', '--exclude-standard'),
  ];
  return uncommitted.length > 0 ? uncommitted : git('show', '--name-only', '--format=', 'HEAD');
}

/**
 * Plans the stages of suites, with one lane per core. Long jobs start first, so that each stage ends
 * with short ones.
 *
 * @param durations - Seconds by file.
 */
export function planPool(suites, durations, cores = availableParallelism()) {
  const lanes = Math.min(cores, CORES_MAX);
  const half = Math.ceil(lanes / 2);
  const jobsOf = (stage) =>
    suites
      .filter((suite) => suite.stage === stage)
      .flatMap((suite) => [...ownJobs(suite, durations), ...sharedJobs(suite, durations)])
      .sort((a, b) => b.seconds - a.seconds);
  const [fillers, parallel] = [jobsOf('filler'), jobsOf('parallel')];
  const [ifIdle, ifQuiet, ifStill] = [1, QUIET_SECONDS, STILL_SECONDS].map((seconds) =>
    Array(half).fill(seconds),
  );
  // The shortest system tests have the smallest clusters.
  const light = [
    ...fillers,
    ...parallel.filter(({ seconds }) => seconds > BRIEF_SECONDS).reverse(),
  ];
  const preferred = (stage) => ({
    jobs: jobsOf(stage).map((job) => ({ ...job, isPreferred: true })),
    concurrency: half,
    fillers: light,
  });
  return [
    { jobs: jobsOf(undefined), lanes: 1 },
    // No share of the CPU protects the agents of earlier releases against real-time agents.
    { ...preferred('releases'), lanes, fillers },
    // A test with heavy traffic needs more than a core, so further lanes open only while it waits.
    { ...preferred('heavy'), lanes, spareLanes: [...ifQuiet, ...ifStill] },
    // Other system tests spend a third of their time waiting for agents.
    { ...preferred('preferred'), lanes, spareLanes: [...ifIdle, ...ifQuiet, ...ifStill] },
    { jobs: parallel, lanes, spareLanes: [...ifIdle, ...ifQuiet, ...ifQuiet], fillers },
    // Many unit tests are short or wait for timers, and each start in a spare lane costs an idle second.
    { jobs: fillers, lanes: lanes + half, spareLanes: ifIdle },
  ];
}

function ownJobs({ name, files, shares, variants = [{}], timeoutSeconds }, durations) {
  const shared = matching(files, shares);
  const own = files.filter((file) => !shared.includes(file));
  const groupOf = (file) => CLUSTER_GROUPS.find((group) => matching([file], group).length > 0);
  const groups = new Set(own.map((file) => groupOf(file) ?? file));
  return [...groups].flatMap((key) => {
    const group = Array.isArray(key) ? matching(own, key) : [key];
    const seconds = group.reduce(
      (sum, file) => sum + (durations[file] ?? UNRECORDED_SECONDS.other),
      0,
    );
    const timeout = group.length > 1 ? GROUP_TIMEOUT_SECONDS : timeoutSeconds;
    return variants.map((env) => ({
      files: group,
      suite: name,
      env,
      timeoutSeconds: timeout,
      seconds,
    }));
  });
}

/** Groups neighboring files, because they load the same modules. */
function sharedJobs({ files, shares, sharedSeconds }, durations) {
  const jobs = [];
  for (const file of matching(files, shares)) {
    if (!(jobs.at(-1)?.seconds < sharedSeconds)) jobs.push({ files: [], seconds: 0 });
    jobs.at(-1).files.push(file);
    jobs.at(-1).seconds += durations[file] ?? UNRECORDED_SECONDS.shared;
  }
  return jobs;
}
