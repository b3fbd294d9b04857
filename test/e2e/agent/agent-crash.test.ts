// Tests that the lab turns the crash of an agent into a failure with a stack.
import { spawnSync } from 'node:child_process';
import { readFileSync, rmSync, statSync } from 'node:fs';
import { dirname } from 'node:path';
import { test } from 'tap';
import { reportCrash } from '../../support/lab/agent-crash.ts';
import { canMakeLab } from '../../support/lab/lab.ts';

/** Test whose assertions pass, although its agent is killed and then crashes. */
const CRASHING_TEST = `
  import tap from 'tap';
  import { eventually, LabAgent } from './test/support/lab/cluster.ts';
  import { Lab } from './test/support/lab/lab.ts';
  tap.test('the agent returns', { timeout: 0 }, async (t) => {
    const lab = new Lab();
    t.teardown(() => lab.close());
    const agent = new LabAgent(lab, lab.addHost('host1'));
    await agent.start();
    for (const signal of ['SIGKILL', 'SIGSEGV']) {
      process.kill(agent.pid, signal);
      await eventually('the agent has died', async () => !agent.isRunning || undefined, 120_000);
      await agent.start();
    }
    t.pass('the agent runs again');
  });
`;

const pattern = readFileSync('/proc/sys/kernel/core_pattern', 'utf8');
const hardLimit = spawnSync('sh', ['-c', 'ulimit -Hc'], { encoding: 'utf8' }).stdout.trim();
const writesCoreHere = /^[^|@/][^/]*$/.test(pattern) && hardLimit === 'unlimited';

test('a crash fails its test, even if the test restarts the agent', {
  skip: !canMakeLab() && 'needs root',
  timeout: 300_000,
}, async (t) => {
  const { status, stdout } = spawnSync(
    process.execPath,
    ['--input-type=module', '--eval', CRASHING_TEST],
    { encoding: 'utf8' },
  );
  const [, core] = /Core file: (\/\S+\/weft-core-\w+\/\S+)/.exec(stdout) ?? [];
  if (core !== undefined) t.teardown(() => rmSync(dirname(core), { recursive: true }));
  t.equal(status, 1);
  t.match(stdout, /^ +ok 1 - the agent runs again/m);
  t.same([...new Set(stdout.match(/host1 died of SIG\w+/g))], ['host1 died of SIGSEGV']);

  const skip = !writesCoreHere && 'this machine writes no core file into the working directory';
  await t.test('the failure has the stack, and the core file stays', { skip }, async (t) => {
    t.match(stdout, /^ +Thread 1 .*\n +#0 /m);
    t.match(stdout, /^ +#\d+ .* in node::/m, 'the frames have symbols');
    t.ok(statSync(core ?? '').size > 0);
  });
});

test('a crash without a core file names the settings that decide its place', async (t) => {
  const report = reportCrash({
    host: 'host1',
    signal: 'SIGBUS',
    directory: t.testdir(),
    log: 'bye',
  });
  t.match(report, /host1 died of SIGBUS.*bye.*no core file/s);
  t.match(report, `core_pattern "${pattern.trim()}"`);
});
