import { test } from 'tap';
import type { WeftResult } from '../fake-agent.ts';
import { startRealManager } from '../real-manager.ts';

const STACK = `
services:
  web:
    x-weft-runtime: process
    x-weft-canary: 25%
    command: [/bin/old]
`;

test('the commands show a canary, return with the next steps, and end the canary', async (t) => {
  const { lab, agent, run } = await startRealManager(t);
  agent.behaviour = ({ argv }) => (argv.includes('bad') ? ['starting', 'failed'] : ['running']);
  /** Runs a command while the manager's time passes. */
  const weft = async (line: string, stack?: string): Promise<WeftResult> => {
    let isDone = false;
    const result = run(line, stack).finally(() => {
      isDone = true;
    });
    while (!isDone) await lab.time.advance(100);
    return await result;
  };
  await weft('stack deploy -c stack.yml app', STACK);
  const deployed = await weft(
    'stack deploy --detach=false -c stack.yml app',
    STACK.replace('old', 'new'),
  );
  t.match(deployed, {
    code: 0,
    stdout:
      /2 out of 2 tasks\n.*\napp_web: verify: Canary is running: 1 task with 25% .*\n.*your decision/,
  });
  t.match((await weft('service ls')).stdout, /2\/1 \(canary 25%\)/);
  t.match((await weft('service ps app_web')).stdout, /app_web\.1 \(canary\) .*\n\w+ +app_web\.1 /);
  t.match((await weft('service inspect --pretty app_web')).stdout, /Message:\tcanary with 25%/);
  t.match(await weft('service scale app_web=5'), { code: 0, stdout: /7 out of 7 tasks/ });
  t.match(await weft('service update --canary none app_web'), { stderr: /runs a canary/ });
  t.match(await weft('service update --continue --replicas 1 app_web'), {
    stderr: /Cannot use --replicas with --continue/,
  });
  t.match(await weft('service update --continue app_web'), {
    code: 0,
    stdout: /5 out of 5 tasks\n.*\nverify: Service converged/,
  });
  t.match(await weft('service update --continue app_web'), { code: 1, stderr: /has no canary/ });

  t.match(await weft('service update --args bad app_web'), {
    code: 1,
    stderr: /Task app_web\.1 \(canary\) has failed.*The old tasks keep running/s,
  });
  t.match(await weft('service update --rollback app_web'), { code: 0 });
  t.match(await weft('service update --args bad --canary-time 1h app_web'), {
    stdout: /rollback: .*canary failed: \d tasks? failed/,
    code: 1,
    stderr: /Service was rolled back: .*canary failed/,
  });
});
