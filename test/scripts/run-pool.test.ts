import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { test } from 'tap';

/** Test that logs its start and its end. In between, the test waits for a line in the log. */
const JOB = `
  import { appendFileSync, readFileSync } from 'node:fs';
  import { setTimeout as delay } from 'node:timers/promises';
  const { LOG, NAME, UNTIL = '' } = process.env;
  appendFileSync(LOG, NAME + '-starts\\n');
  while (!readFileSync(LOG, 'utf8').includes(UNTIL)) await delay(20);
  console.log('TAP version 14\\n' + (NAME === 'bad' ? 'not ok' : 'ok') + ' 1 - its claim\\n1..1');
  appendFileSync(LOG, NAME + '-ends\\n');
`;

test('stages run in turn, other jobs fill their lanes, and a failure shows at once', async (t) => {
  const folder = t.testdir({ 'job.mjs': JOB });
  const LOG = `${folder}/log`;
  const job = (NAME: string, UNTIL = '') => ({
    files: [`${folder}/job.mjs`],
    env: { LOG, UNTIL, NAME },
    timeoutSeconds: 120,
  });
  const pool = {
    concurrency: 2,
    jobs: [job('bad'), job('filler', 'last-ends')],
    stages: [
      { concurrency: 1, lanes: 2, jobs: [job('first', 'FAILED'), job('second', 'filler-starts')] },
      { concurrency: 2, lanes: 2, jobs: [job('last')] },
    ],
  };
  // tap omits the summary if these variables show that another tap has started the process.
  const unset = ['NODE_OPTIONS', 'TAP', 'TAP_CHILD_ID'].flatMap((name) => ['-u', name]);
  const command = [...unset, process.execPath, 'scripts/run-pool.mjs'];
  const { status, stdout } = spawnSync(
    'sh',
    ['-c', 'exec env "$@" 2>>"$0"', LOG, ...command, JSON.stringify(pool)],
    { encoding: 'utf8' },
  );
  const log = readFileSync(LOG, 'utf8');
  t.equal(status, 1);
  t.match(stdout, /^# \{ total: \d+, pass: 4, fail: \d+/m);
  t.match(log, /\[1\/5\] FAILED in [\d.]+ s: .*NAME=bad .*job\.mjs\n.*its claim/);
  t.strictSame(
    log.match(/^(first|second|last)-\w+$/gm),
    ['first', 'second', 'last'].flatMap((name) => [`${name}-starts`, `${name}-ends`]),
  );
  t.match(log, /\[5\/5\] passed in [\d.]+ s: /);
});
