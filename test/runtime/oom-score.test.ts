import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { test } from 'tap';
import { runCommand } from '../../src/io/process.ts';
import { systemLog } from '../../src/io/system.ts';
import { confinedLaunch } from '../../src/runtime/supervisor.ts';
import { Confiner } from '../../src/runtime/task-confinement.ts';
import { findSupervisorTools } from '../../src/runtime/task-environment.ts';

const SCORE = '/proc/self/oom_score_adj';

const OPTIONS = { skip: process.geteuid?.() !== 0 && 'needs root' };

test("a task does not inherit the agent's protection from the OOM killer", OPTIONS, async (t) => {
  // A negative score needs CAP_SYS_RESOURCE, which containers lack. Any score shows the reset.
  writeFileSync(SCORE, '500');
  const confiner = new Confiner({
    log: systemLog('warn'),
    content: () => undefined,
    resolver: async () => undefined,
    run: runCommand,
  });
  t.teardown(() => confiner.close());
  const { argv, env } = confinedLaunch(await findSupervisorTools(), {
    argv: ['/bin/cat', SCORE],
    env: {},
    directory: '/',
    credentials: undefined,
    netnsPath: '/proc/self/ns/net',
    resourceLimits: [],
    groupFiles: await confiner.groupFiles('weft-none', -900),
    mountNamespace: undefined,
  });
  t.equal(execFileSync(argv[0]!, argv.slice(1), { env, encoding: 'utf8' }), '0\n');
  t.equal(readFileSync(SCORE, 'utf8'), '500\n');
});
