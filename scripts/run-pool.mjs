// Runs test files in parallel processes. Unlike the `tap` command, it loads no coverage or mock
// modules, and can run several files in one process.

import { once } from 'node:events';
import { availableParallelism, cpus } from 'node:os';
import { setTimeout as delay } from 'node:timers/promises';
import { JobRecord } from './job-record.mjs';
import { PRELOAD, precompile } from './precompile.mjs';
import { environment, PINNED_NODE, say } from './setup.mjs';
import { readReport } from './tap-report.mjs';
import { bundleTestLibraries } from './test-libraries.mjs';
import { startTestProcess } from './test-process.mjs';

/** Timeout of one test process, in seconds. Only a hanging test reaches this limit. */
const { TAP_TIMEOUT = '900' } = process.env;
/** Time in which a process that timed out may print its state and remove its lab. */
const GRACE_MS = 30_000;
const IDLE_WINDOW_MS = 1_000;
/** Unused capacity from which a second counts as idle. */
const IDLE_CORES_MIN = 0.25;
/** Number of characters of a failed job's comments, and of its standard error, in its report. */
const TAIL_CHARS = 8_000;
/** Number of jobs from which {@link precompile} saves more time than it takes. */
const PRECOMPILED_JOBS_MIN = 50;

/**
 * Runs stages in turn. A job is one process: `{ files, suite?, env?, timeoutSeconds?, isPreferred? }`.
 *
 * A stage `{ jobs, lanes, spareLanes?, concurrency?, fillers? }` runs at most `concurrency` of its
 * jobs at a time, and ends with the last one. Its `fillers` are jobs of later stages that may start
 * early in free lanes. `spareLanes` has a number for each further lane: the idle seconds in a row
 * after which a job starts there.
 *
 * @returns the report of each job
 */
export async function runPool(stages) {
  await bundleTestLibraries();
  const waiting = new Set(stages.flatMap(({ jobs }) => jobs));
  const files = [...waiting].flatMap((job) => job.files);
  if (waiting.size >= PRECOMPILED_JOBS_MIN) precompile(files);
  const reports = [];
  const running = new Map();
  let ended = 0;
  const run = async (job) => {
    const report = await runJob(job, files.length === 1);
    reports.push(report);
    for (const line of report.lines) say(`[${++ended}/${files.length}] ${line}`);
    if (report.failed > 0) console.error([...report.failures, report.evidence].join('\n'));
    running.delete(job);
  };
  for (const { jobs, lanes, spareLanes = [], concurrency = Infinity, fillers = [] } of stages) {
    let idleSeconds = 0;
    while (jobs.some((job) => waiting.has(job) || running.has(job))) {
      const mayStartOwn = jobs.filter((job) => running.has(job)).length < concurrency;
      const next = [...(mayStartOwn ? jobs : []), ...fillers].find((job) => waiting.has(job));
      const spare = spareLanes.filter((seconds) => seconds <= idleSeconds).length;
      if (next !== undefined && running.size < lanes + spare) {
        idleSeconds = 0;
        waiting.delete(next);
        running.set(next, run(next));
      } else {
        const isIdle = await Promise.race([...running.values(), hasIdleCores()]);
        idleSeconds = isIdle ? idleSeconds + 1 : 0;
      }
    }
  }
  return reports;
}

/** Watches the cores for a while. Returns true if they have room for another job. */
async function hasIdleCores() {
  const idleMs = () => cpus().reduce((sum, { times }) => sum + times.idle, 0);
  const beforeMs = idleMs();
  await delay(IDLE_WINDOW_MS, undefined, { ref: false });
  const idleCores = (idleMs() - beforeMs) / IDLE_WINDOW_MS;
  // In a container, the idle cores may belong to others.
  return idleCores >= IDLE_CORES_MIN && cpus().length === availableParallelism();
}

/** @param isLive - True to print the output as it arrives. */
async function runJob(job, isLive) {
  const { files, suite, env = {} } = job;
  const variables = Object.entries(env).map(([name, value]) => `${name}=${value}`);
  const nameOf = (file) => [...variables, file].join(' ');
  const record = new JobRecord();
  const { stdout, stderr, ending, seconds } = await runProcess(job, record, isLive);
  const { passed, failed, failures, files: announced } = readReport(stdout, ending);
  const results = files.length === 1 ? { [files[0]]: { seconds, ok: failed === 0 } } : announced;
  const lines = files.map((file) => `${describe(results[file])}: ${nameOf(file)}`);
  if (failed === 0) {
    record.discard();
    const measured = variables.length === 0 ? Object.entries(results) : [];
    const durations = Object.fromEntries(measured.map(([file, one]) => [file, one.seconds]));
    return { passed, failed, failures, lines, durations };
  }
  const culprits = files.filter((file) => !results[file]?.ok);
  const named = culprits.length > 0 ? culprits : files;
  const name = nameOf(named.length === 1 ? named[0] : `${named[0]} to ${named.at(-1)}`);
  const flags = `${suite ? `--suite ${suite} ` : ''}--seed ${process.env.WEFT_TEST_SEED ?? 1}`;
  const summary = record.keep(`npm test -- ${flags} ${named.join(' ')}`);
  // A CI machine keeps only the printed text.
  const comments = stdout.match(/^ *# (?!Subtest|file: ).*/gm)?.join('\n') ?? '';
  const tails = isLive ? [] : [comments, stderr].map((text) => text.slice(-TAIL_CHARS).trimEnd());
  const evidence = [...tails.filter(Boolean), summary].join('\n');
  return {
    passed,
    failed,
    lines,
    evidence,
    failures: failures.map((text) => `${name} > ${text}`),
  };
}

function describe(result) {
  if (result === undefined) return 'NO RESULT';
  return `${result.ok ? 'passed' : 'FAILED'} in ${result.seconds.toFixed(1)} s`;
}

async function runProcess(job, record, isLive) {
  const { files, env, isPreferred, timeoutSeconds = Number(TAP_TIMEOUT) } = job;
  // tap injects its own modules through NODE_OPTIONS.
  const { NODE_OPTIONS: _, ...inherited } = environment();
  const tap = { TAP: '1', TAP_CHILD_ID: '1', TAP_TIMEOUT: String(timeoutSeconds) };
  const own = { TEST_FILES: files.join(' '), WEFT_TEST_RECORD: record.folder };
  const script = files.length === 1 ? files[0] : 'scripts/import-tests.mjs';
  const variables = { ...inherited, ...tap, ...own, ...env };
  const startMs = performance.now();
  const child = startTestProcess([PINNED_NODE, PRELOAD, script], variables, isPreferred);
  const output = { stdout: '', stderr: '' };
  for (const stream of Object.keys(output)) {
    child[stream].setEncoding('utf8').on('data', (chunk) => {
      output[stream] += chunk;
      record.append(`${stream}.txt`, chunk);
      if (isLive) process[stream].write(chunk);
    });
  }
  const ending = await endOf(child, timeoutSeconds);
  return { ...output, ending, seconds: (performance.now() - startMs) / 1_000 };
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
  // A process that the test left behind may hold its standard error open.
  child.once('exit', () => setTimeout(() => child.stderr.destroy(), GRACE_MS).unref());
  const [code, signal] = await once(child, 'close');
  clearTimeout(timer);
  return timeout ?? (code === 0 ? undefined : (signal ?? `exit code ${code}`));
}
