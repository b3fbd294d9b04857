import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { dirname } from 'node:path';
import { test } from 'tap';

/** Test that logs its start and its end. In between, the test waits for a line in the log. */
const JOB = `
  import { appendFileSync, readFileSync } from 'node:fs';
  import { setTimeout as delay } from 'node:timers/promises';
  const { LOG, NAME, UNTIL = '' } = process.env;
  appendFileSync(LOG, NAME + '-starts\\n');
  while (!readFileSync(LOG, 'utf8').includes(UNTIL)) await delay(20);
  const ok = NAME === 'bad' ? 'not ok' : 'ok';
  console.log(\`TAP version 14\\n# Subtest: it\\n    \${ok} 1 - its claim\\n    1..1\\n\${ok} 1 - it\\n1..1\`);
  appendFileSync(LOG, NAME + '-ends\\n');
`;

const RUN = `
  import { runPool } from './scripts/run-pool.mjs';
  import { summarize } from './scripts/run-tests.mjs';
  const stages = JSON.parse(process.argv[1]);
  for (const stage of stages) if (stage.isFilled) stage.fillers = stages.at(-1).jobs;
  process.exitCode = summarize(await runPool(stages));
`;

/** Runs a pool, and appends its standard error to `log`. Returns its status and its last line. */
function run(pool: object, log: string) {
  const command = [process.execPath, '--input-type=module', '-e', RUN, JSON.stringify(pool)];
  const { status, stdout } = spawnSync('sh', ['-c', 'exec "$@" 2>>"$0"', log, ...command], {
    encoding: 'utf8',
    env: { ...process.env, TMPDIR: dirname(log), WEFT_TEST_SEED: '7' },
  });
  return [status, stdout.trimEnd().split('\n').at(-1)];
}

test('stages run in turn, other jobs fill their lanes, and a failure shows at once', async (t) => {
  const folder = t.testdir({ 'job.mjs': JOB });
  const LOG = `${folder}/log`;
  const job = (NAME: string, UNTIL = '') => ({
    files: [`${folder}/job.mjs`],
    env: { LOG, UNTIL, NAME },
    timeoutSeconds: 120,
  });
  const serial = [job('first', 'FAILED'), job('second', 'filler-starts')];
  const pool = [
    { concurrency: 1, lanes: 2, jobs: serial, isFilled: true },
    { lanes: 2, jobs: [job('last')] },
    { lanes: 2, jobs: [job('bad'), job('filler', 'last-ends')] },
  ];
  t.strictSame(run(pool, LOG), [1, '4 passed, 1 failed']);
  const log = readFileSync(LOG, 'utf8');
  t.match(log, /\[1\/5\] FAILED in [\d.]+ s: .*NAME=bad .*job\.mjs\n.*its claim/);
  t.strictSame(
    log.match(/^(first|second|last)-\w+$/gm),
    ['first', 'second', 'last'].flatMap((name) => [`${name}-starts`, `${name}-ends`]),
  );
  t.match(log, /\[5\/5\] passed in [\d.]+ s: /);
});

test('the closing line counts tests, and every other failure of a file', async (t) => {
  const good = "await t.test('a', async (t) => { t.pass(); t.pass(); });";
  const cases = [
    ['assertions', good, 1, 0],
    ['a subtest', "t.test('a', (t) => t.test('b', async (t) => t.pass()));", 2, 0],
    ['a skipped test', `${good} t.test('b', { skip: true }, () => {});`, 1, 0],
    ['two failed assertions', "t.test('a', async (t) => { t.fail(); t.fail(); });", 0, 1],
    ['a failure outside a test', `${good} t.fail();`, 1, 1],
    ['an exception outside a test', `${good} throw new Error();`, 1, 1],
    ['an exit code', `${good} process.on('exit', () => process.reallyExit(3));`, 1, 1],
    ['a signal', `${good} process.kill(process.pid, 'SIGKILL');`, 1, 1],
    ['an early exit', `${good} process.reallyExit(0);`, 1, 1],
    ['no test', '', 0, 1],
    ['a syntax error', '(', 0, 1],
  ] as const;
  for (const [name, code, passed, failed] of cases) {
    const folder = t.testdir({ 'job.mjs': `import { t } from 'tap'; ${code}` });
    const pool = [{ lanes: 1, jobs: [{ files: [`${folder}/job.mjs`] }] }];
    t.strictSame(run(pool, `${folder}/log`), [failed, `${passed} passed, ${failed} failed`], name);
  }
});

test('an uncaught error fails the test that caused it, and the next test still runs', async (t) => {
  const causes = {
    timer: 'setTimeout(fail)',
    file: "readFile('package.json', fail)",
    rejection: 'void delay(0).then(fail)',
  };
  for (const [name, cause] of Object.entries(causes)) {
    const folder = t.testdir({
      'job.mjs': `
        import { readFile } from 'node:fs';
        import { setTimeout as delay } from 'node:timers/promises';
        import { t } from 'tap';
        const fail = () => { throw new Error('stray'); };
        t.test('bad', (t) => { delay(0).then(() => { ${cause}; }); });
        t.test('good', async (t) => t.pass());
      `,
    });
    const pool = [{ lanes: 1, jobs: [{ files: [`${folder}/job.mjs`] }] }];
    t.strictSame(run(pool, `${folder}/log`), [1, '1 passed, 1 failed'], name);
    t.match(readFileSync(`${folder}/log`, 'utf8'), /job\.mjs > bad > stray\n/, name);
  }
});

test('a job has its own session, and ends with an interrupted runner', async (t) => {
  const folder = t.testdir({
    'job.mjs': `
      import { connect } from 'node:net';
      const socket = connect(Number(process.env.PORT), '127.0.0.1');
      socket.write(String(process.pid));
      process.on('SIGTERM', () => socket.end('cleaned up'));
    `,
  });
  const server = createServer().listen(0, '127.0.0.1');
  t.teardown(() => server.close());
  await once(server, 'listening');
  const pool = JSON.stringify([{ lanes: 1, jobs: [{ files: [`${folder}/job.mjs`] }] }]);
  const env = { ...process.env, TMPDIR: folder, PORT: `${(server.address() as AddressInfo).port}` };
  for (const signal of ['SIGINT', 'SIGHUP'] as const) {
    const runner = spawn(process.execPath, ['--input-type=module', '-e', RUN, pool], { env });
    const [job] = await once(server, 'connection');
    const [pid] = await once(job.setEncoding('utf8'), 'data');
    const [, , , session] = readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ')[1]!.split(' ');
    t.equal(session, pid);
    runner.kill(signal);
    const ends = await Promise.all([once(runner, 'exit'), once(job, 'data')]);
    t.strictSame(ends.flat(), [null, signal, 'cleaned up']);
  }
});

test('a file that hangs fails at its timeout', async (t) => {
  const folder = t.testdir({ 'job.mjs': 'setInterval(() => {}, 1_000);' });
  const jobs = [{ files: [`${folder}/job.mjs`], timeoutSeconds: 0.1 }];
  t.strictSame(run([{ lanes: 1, jobs }], `${folder}/log`), [1, '0 passed, 1 failed']);
  t.match(readFileSync(`${folder}/log`, 'utf8'), /timed out after 0.1 s/);
});

test('each file of a shared process gets its own line', async (t) => {
  const file = (code: string) =>
    `import { t } from 'tap'; await t.test('a', async (t) => ${code});`;
  const sources = {
    'a.mjs': file('t.fail()'),
    'b.mjs': file('t.pass()'),
    'c.mjs': file('t.pass() && new Promise(() => setTimeout(process.reallyExit))'),
    'd.mjs': file('t.pass()'),
  };
  const folder = t.testdir({ ...sources });
  const files = Object.keys(sources).map((name) => `${folder}/${name}`);
  t.strictSame(run([{ lanes: 1, jobs: [{ files }] }], `${folder}/log`), [1, '1 passed, 2 failed']);
  t.strictSame(readFileSync(`${folder}/log`, 'utf8').match(/(?<=\/4\] )(NO RESULT|\w+)/g), [
    'FAILED',
    'passed',
    'NO RESULT',
    'NO RESULT',
  ]);
});

test('only a failure keeps its seed, logs, the CPU pressure and the longest stalls', async (t) => {
  const folder = t.testdir({
    'agent.mjs': `
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1_300);
      setTimeout(() => {}, 1);
    `,
    'good.mjs': "import { t } from 'tap'; t.test('a', async (t) => t.pass());",
    'bad.mjs': `
      import { execFileSync } from 'node:child_process';
      import { recordLog, withStallProbe } from '${import.meta.resolve('../support/lab/agent-record.ts')}';
      const agent = [process.execPath, import.meta.dirname + '/agent.mjs'];
      execFileSync('env', withStallProbe('host1', agent));
      withStallProbe('host2', agent);
      recordLog('host1', 'ready');
      throw new Error('broken');
    `,
  });
  const jobs = ['good', 'bad'].map((name) => ({ files: [`${folder}/${name}.mjs`] }));
  run([{ lanes: 1, jobs }], `${folder}/log`);
  const kept = readdirSync(folder).filter((name) => name.startsWith('weft-test-'));
  t.equal(kept.length, 1);
  const read = (name: string) => readFileSync(`${folder}/${kept[0]}/${name}`, 'utf8');
  t.match(read('summary.txt').split('\n'), [
    `repeat: npm test -- --seed 7 ${folder}/bad.mjs`,
    /^CPU pressure: (\d+ %|unknown), load up to \d/,
    /^longest stall of host1: \d{4,} ms/,
    'longest stall of host2: none',
  ]);
  t.equal(read('host1.log'), 'ready');
  t.match(read('stderr.txt'), 'Error: broken');
  t.match(readFileSync(`${folder}/log`, 'utf8'), read('summary.txt'));
});
