// Runs test files and prints TAP: `node scripts/run-pool.mjs POOL`. Unlike the `tap` command, this
// script loads no coverage or mock modules, and can run several files in one process.
//
// POOL is the JSON object `{ concurrency, jobs, stages?, isQuiet? }`. A job is one process:
// `{ files, env?, timeoutSeconds? }`. Stages run one after another. A stage is `{ concurrency,
// lanes, jobs }`: at most `concurrency` of its jobs run at a time. The pool's own jobs fill the rest
// of its `lanes`, and those that remain run after the last stage.
//
// TAP lists the jobs in the order of their start. Unless `isQuiet` is set, standard error therefore
// also gets each job's result and duration at the moment of its end.
import { t } from 'tap';
import { failuresIn } from './failures.mjs';

/** Timeout of one test process, in seconds. Only a hanging test reaches this limit. */
const { TAP_TIMEOUT = '900' } = process.env;

const { concurrency, jobs, stages = [], isQuiet = false } = JSON.parse(process.argv[2]);
const allStages = [...stages, { concurrency, lanes: concurrency, jobs }];
const total = allStages.flatMap((stage) => stage.jobs).length;
const buffered = total > 1 && allStages.some(({ lanes }) => lanes > 1);
const running = new Set();
let ended = 0;

async function runJob({ files, env = {}, timeoutSeconds = Number(TAP_TIMEOUT) }) {
  const isSingle = files.length === 1;
  const variables = Object.entries(env).map(([name, value]) => `${name}=${value}`);
  const program = isSingle ? files[0] : 'scripts/import-tests.mjs';
  const name = isSingle ? [...variables, program].join(' ') : `${files[0]} to ${files.at(-1)}`;
  const options = {
    buffered,
    timeout: timeoutSeconds * 1_000,
    env: { ...process.env, TAP_TIMEOUT: String(timeoutSeconds), TEST_FILES: files.join(' ') },
  };
  // Unset NODE_OPTIONS, because tap uses that variable to inject its own modules.
  const command = ['-u', 'NODE_OPTIONS', ...variables, process.execPath, program];
  const startMs = performance.now();
  const spawned = t.spawn('env', command, options, name);
  const results = await spawned;
  // tap counts a file as skipped if the file exits with code 0 before it has printed a plan.
  const ok = results.ok && results.plan?.skipReason !== 'no tests found';
  ended += 1;
  if (isQuiet) return;
  const seconds = ((performance.now() - startMs) / 1_000).toFixed(1);
  const line = `weft: [${ended}/${total}] ${ok ? 'passed' : 'FAILED'} in ${seconds} s: ${name}`;
  // One write keeps the output of running jobs out of the report.
  console.error([line, ...(ok ? [] : failuresIn(spawned.subtest.output))].join('\n'));
}

/** Starts a job, and keeps its promise in each of `sets` until the job ends. */
function start(job, ...sets) {
  const promise = runJob(job).then(() => {
    for (const set of sets) set.delete(promise);
  });
  for (const set of sets) set.add(promise);
}

t.jobs = total;
t.setTimeout(0);
for (const stage of allStages) {
  const own = new Set();
  while (stage.jobs.length > 0 || own.size > 0) {
    const mayStartOwn = stage.jobs.length > 0 && own.size < stage.concurrency;
    const queue = mayStartOwn ? stage.jobs : jobs;
    if (running.size >= stage.lanes || queue.length === 0) await Promise.race(running);
    else if (mayStartOwn) start(queue.shift(), running, own);
    else start(queue.shift(), running);
  }
}
await Promise.all(running);
t.end();
