// Runs test files in parallel processes. Unlike the `tap` command, it loads no coverage or mock
// modules, and can run several files in one process.
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { availableParallelism, cpus } from 'node:os';
import { setTimeout as delay } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import { environment, PINNED_NODE, say } from './setup.mjs';
import { readReport } from './tap-report.mjs';
import { bundleTestLibraries } from './test-libraries.mjs';

/** Timeout of one test process, in seconds. Only a hanging test reaches this limit. */
const { TAP_TIMEOUT = '900' } = process.env;
/** Time in which a process that timed out may print its state and remove its lab. */
const GRACE_MS = 30_000;
/** Time over which the cores must be partly idle before a job starts on the spare lane. */
const IDLE_WINDOW_MS = 3_000;
const IDLE_CORES_MIN = 0.5;
/** Number of jobs from which {@link precompile} saves more time than it takes. */
const PRECOMPILED_JOBS_MIN = 50;
const NODE_FLAGS = [`--import=${import.meta.resolve('./test-preload.mjs')}`];

/**
 * Runs a pool `{ lanes, jobs, stages }`. A job is one process: `{ files, env?, timeoutSeconds? }`.
 *
 * Stages run in turn. A stage `{ lanes, concurrency?, jobs }` runs at most `concurrency` of its
 * jobs at a time. The pool's own jobs fill the rest of its `lanes`, and those that remain run last.
 * Each stage has one spare lane, in which a job starts only while cores are idle.
 *
 * @returns the report of each job
 */
export async function runPool({ lanes, jobs, stages }) {
  await bundleTestLibraries();
  const fillers = [...jobs];
  const all = [...stages.flatMap((stage) => stage.jobs), ...jobs];
  const total = all.length;
  if (total >= PRECOMPILED_JOBS_MIN) precompile(all.flatMap(({ files }) => files));
  const reports = [];
  const running = new Set();
  const start = (job, ...sets) => {
    const promise = runJob(job, total === 1).then((report) => {
      reports.push(report);
      printProgress(report, `${reports.length}/${total}`);
      for (const set of sets) set.delete(promise);
    });
    for (const set of sets) set.add(promise);
  };
  for (const stage of [...stages, { lanes, jobs: fillers }]) {
    const waiting = stage.jobs === fillers ? fillers : [...stage.jobs];
    const own = new Set();
    let spare = 0;
    while (waiting.length > 0 || own.size > 0) {
      const mayStartOwn = waiting.length > 0 && own.size < (stage.concurrency ?? Infinity);
      const queue = mayStartOwn ? waiting : fillers;
      if (running.size >= stage.lanes + spare || queue.length === 0) {
        spare = await Promise.race([...running, spareLanes()]).then((count) => count ?? 0);
      } else if (mayStartOwn) start(queue.shift(), running, own);
      else start(queue.shift(), running);
    }
  }
  await Promise.all(running);
  return reports;
}

/**
 * Fills the compile cache, so that no job of a fresh checkout must load Node's type stripper. The
 * import of a missing name makes Node stop after it has compiled all modules, and before it runs any.
 */
function precompile(files) {
  const imports = files.map((file) => `import '${pathToFileURL(file)}';`);
  spawnSync(PINNED_NODE, [...NODE_FLAGS, '--input-type=module'], {
    input: ["import { missing } from 'node:os';", ...imports].join('\n'),
    env: environment(),
  });
}

/** Watches the cores for a while. Returns 1 if they have room for another job, and otherwise 0. */
async function spareLanes() {
  const idleMs = () => cpus().reduce((sum, { times }) => sum + times.idle, 0);
  const beforeMs = idleMs();
  await delay(IDLE_WINDOW_MS, undefined, { ref: false });
  const idleCores = (idleMs() - beforeMs) / IDLE_WINDOW_MS;
  // In a container, the idle cores may belong to others.
  return idleCores >= IDLE_CORES_MIN && cpus().length === availableParallelism() ? 1 : 0;
}

/** @param isLive - True to print the output as it arrives. */
async function runJob({ files, env = {}, timeoutSeconds = Number(TAP_TIMEOUT) }, isLive) {
  const isSingle = files.length === 1;
  const variables = Object.entries(env).map(([name, value]) => `${name}=${value}`);
  const name = isSingle ? [...variables, ...files].join(' ') : `${files[0]} to ${files.at(-1)}`;
  // tap injects its own modules through NODE_OPTIONS.
  const { NODE_OPTIONS: _, ...inherited } = environment();
  const tap = { TAP: '1', TAP_CHILD_ID: '1', TAP_TIMEOUT: String(timeoutSeconds) };
  const startMs = performance.now();
  const script = isSingle ? files[0] : 'scripts/import-tests.mjs';
  const child = spawn(PINNED_NODE, [...NODE_FLAGS, script], {
    env: { ...inherited, ...tap, TEST_FILES: files.join(' '), ...env },
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  let text = '';
  child.stdout.setEncoding('utf8').on('data', (chunk) => {
    text += chunk;
    if (isLive) process.stdout.write(chunk);
  });
  const ending = await endOf(child, timeoutSeconds);
  const seconds = (performance.now() - startMs) / 1_000;
  if (!isLive && !process.stdout.isTTY) process.stdout.write(`# ${name}\n${text}\n`);
  const { failures, ...report } = readReport(text, ending);
  if (isSingle && variables.length === 0) report.durations = { [files[0]]: seconds };
  return { ...report, name, seconds, failures: failures.map((text) => `${name} > ${text}`) };
}

/** Waits until a process has ended. Returns the description of an abnormal end. */
async function endOf(child, timeoutSeconds) {
  let timer;
  let timeout;
  if (timeoutSeconds > 0) {
    timer = setTimeout(() => {
      timeout = `timed out after ${timeoutSeconds} s`;
      // On SIGALRM, tap reports the running test and the open handles.
      child.kill('SIGALRM');
      timer = setTimeout(() => {
        child.kill('SIGKILL');
        child.stdout.destroy();
      }, GRACE_MS);
    }, timeoutSeconds * 1_000);
  }
  const [code, signal] = await once(child, 'close');
  clearTimeout(timer);
  return timeout ?? (code === 0 ? undefined : (signal ?? `exit code ${code}`));
}

function printProgress({ name, seconds, failed, failures }, position) {
  const result = failed > 0 ? 'FAILED' : 'passed';
  const line = `[${position}] ${result} in ${seconds.toFixed(1)} s: ${name}`;
  // One write keeps the output of running jobs out of the report.
  say([line, ...failures].join('\n'));
}
