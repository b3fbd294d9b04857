// Tests the exit codes and reports of deployments, with the full time of the verification.
import { test } from 'tap';
import { createService, untilShown } from '../scripts.ts';
import type { SimBed } from '../sim-bed.ts';
import { EXITING, IDLE, MISSING } from '../sim-programs.ts';
import { withCluster } from '../simulate.ts';

const CREATE = ['service', 'create', '--runtime', 'process', '--name'];

function deploy({ manager }: SimBed, name: string, services: object) {
  manager.files.set('/stack.yml', JSON.stringify({ 'x-weft-runtime': 'process', services }));
  return manager.run('stack', 'deploy', '-c', '/stack.yml', name);
}

test('a stack with three broken services of five shows the three reasons', (t) =>
  withCluster(2, async (bed) => {
    const { code, stdout, stderr } = await deploy(bed, 'five', {
      api: { command: [EXITING, '5', '3', 'ImportError: no module named flask'] },
      cache: { command: IDLE },
      db: { command: [EXITING, '1000', '1', 'FATAL: no password is set'] },
      web: { command: IDLE },
      worker: { command: MISSING },
    });
    t.equal(code, 1);
    t.match(stderr, /five_api did not converge: .*exit \(3\)\n.*\n.*ImportError: no module named/);
    t.match(stderr, /five_db did not converge: .*exit \(1\)\n.*\n.*FATAL: no password is set/);
    t.match(stderr, /five_worker did not converge: .*\/no\/such\/program/);
    t.match(stdout.trimEnd().split('\n').slice(-5), [
      'five_api did not converge',
      'five_cache converged',
      'five_db did not converge',
      'five_web converged',
      'five_worker did not converge',
    ]);
  }));

test('a task that exits after 3 s, and a failed job, give exit code 1', (t) =>
  withCluster(2, async ({ manager }) => {
    const job = ['--mode', 'replicated-job', '--restart-condition', 'none', '--quiet'];
    const lines = Array.from({ length: 100 }, (_, index) => `${index + 1}`);
    const [late, failed] = await Promise.all([
      manager.run(...CREATE, 'late', EXITING, '3000', '1'),
      manager.run(...CREATE, 'job', ...job, EXITING, '5', '4', ...lines),
    ]);
    t.match(late, { code: 1, stderr: /late.1 exits after every start.*weft service logs late'/s });
    t.notMatch(late.stdout, 'Service converged');
    t.match(failed, { code: 1, stderr: /exit \(4\)\n.*task:\n.* 91\n(.*\n){8}.* 100\n/ });
  }));

test('an automatic rollback gives exit code 1', (t) =>
  withCluster(2, async (bed) => {
    const config = {
      update_config: { failure_action: 'rollback' },
      rollback_config: { monitor: '1s' },
    };
    const run = (...command: string[]) => deploy(bed, 'back', { web: { command, deploy: config } });
    t.match(await run(IDLE), { code: 0 });
    t.match(await run(EXITING, '5', '2', 'bad setting'), {
      code: 1,
      stdout: /verify: Service back_web was rolled back: .*exit \(2\)\n$/,
      stderr: 'bad setting',
    });
  }));

test('--wait-canary returns the decision', (t) =>
  withCluster(2, async (bed) => {
    const { manager } = bed;
    const monitors = ['--update-monitor', '1s', '--rollback-monitor', '1s'];
    await createService(bed, 'tried', ...monitors, '--canary', '10%', IDLE);
    const decide = async (version: string, decision: string) => {
      const change = ['--wait-canary', '--env-add', `VERSION=${version}`, 'tried'];
      const waiting = manager.run('service', 'update', ...change);
      await untilShown(bed, /canary with .* 1 of 1 task running/, 'service', 'inspect', 'tried');
      await manager.agent.weft('service', 'update', '--detach', decision, 'tried');
      return await waiting;
    };
    t.match(await decide('2', '--continue'), { code: 0, stdout: /Service converged\n$/ });
    t.match(await decide('3', '--rollback'), { code: 1, stderr: 'Service was rolled back' });
  }));
