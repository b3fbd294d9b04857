// Runs test files and prints TAP: `node scripts/run-pool.mjs POOL`. Unlike the `tap` command, this
// script loads no coverage or mock modules, and can run several files in one process.
//
// POOL is the JSON object `{ concurrency, jobs }`. A job is either one process, `{ files, env?,
// timeoutSeconds? }`, or a series of such jobs, `{ name, sequence }`.
import { t } from 'tap';

/** Timeout of one test process, in seconds. Only a hanging test reaches this limit. */
const { TAP_TIMEOUT = '900' } = process.env;

const { concurrency, jobs } = JSON.parse(process.argv[2]);
const buffered = concurrency > 1 && jobs.length > 1;

function spawnJob(parent, { files, env = {}, timeoutSeconds = Number(TAP_TIMEOUT) }) {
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
  return parent.spawn('env', command, options, name);
}

t.jobs = concurrency;
t.setTimeout(0);
for (const job of jobs) {
  if (job.sequence === undefined) {
    void spawnJob(t, job);
  } else {
    void t.test(job.name, { buffered }, async (parent) => {
      parent.setTimeout(0);
      for (const step of job.sequence) await spawnJob(parent, step);
    });
  }
}
