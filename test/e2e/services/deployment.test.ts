// Tests the exit codes and reports of deployments. The commands run as processes, with the real
// time of the verification. The cases run together, because they mostly wait.
import { mkdirSync, writeFileSync } from 'node:fs';
import { type Test, test } from 'tap';
import { eventually, WEFT } from '../../support/lab/cluster.ts';
import { canMakeLab, type Output } from '../../support/lab/lab.ts';
import { borrowCluster, type ClusterWithClient } from '../../support/lab/shared-cluster.ts';

type Result = Output & { readonly code: number };

const CREATE = ['service', 'create', '--runtime', 'process', '--name'];
const QUICK = { update_config: { monitor: '1s' }, rollback_config: { monitor: '1s' } };

const shell = (script: string, rest: object = {}) => ({ command: ['sh', '-c', script], ...rest });

function weft({ lab, manager }: ClusterWithClient, ...args: string[]): Promise<Result> {
  const command = [process.execPath, WEFT, '-H', `unix://${manager.socket}`, ...args];
  return lab.exec(manager.host, command, 180_000).then(
    (output) => ({ ...output, code: 0 }),
    ({ code, stdout, stderr }: Result) => ({ code, stdout, stderr }),
  );
}

/** Deploys a stack of processes. `data` is the content of the file `data`. */
function deploy(
  cluster: ClusterWithClient,
  name: string,
  { data = '', ...stack }: Readonly<Record<string, unknown>>,
  ...flags: string[]
): Promise<Result> {
  const folder = `${cluster.lab.folder}/deployment-${name}`;
  mkdirSync(folder, { recursive: true });
  writeFileSync(`${folder}/data`, String(data));
  writeFileSync(`${folder}/stack.yml`, JSON.stringify({ 'x-weft-runtime': 'process', ...stack }));
  return weft(cluster, 'stack', 'deploy', '-c', `${folder}/stack.yml`, ...flags, name);
}

async function brokenStack(t: Test, cluster: ClusterWithClient): Promise<void> {
  const startMs = Date.now();
  const { code, stdout, stderr } = await deploy(cluster, 'five', {
    services: {
      api: shell('echo "ImportError: no module named flask" >&2; exit 3'),
      cache: shell('exec sleep infinity'),
      db: shell('echo "FATAL: no password is set"; sleep 1; exit 1'),
      web: shell('exec sleep infinity'),
      worker: { command: '/no/such/program' },
    },
  });
  t.comment(`failed after ${(Date.now() - startMs) / 1_000} s\n${stderr}${stdout}`);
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
}

async function crashes(t: Test, cluster: ClusterWithClient): Promise<void> {
  const job = ['--mode', 'replicated-job', '--restart-condition', 'none', '--quiet'];
  const [late, failed] = await Promise.all([
    weft(cluster, ...CREATE, 'late', 'sh', '-c', 'sleep 3; exit 1'),
    weft(cluster, ...CREATE, 'job', ...job, 'sh', '-c', 'seq 100; exit 4'),
  ]);
  t.match(late, { code: 1, stderr: /late.1 exits after every start.*weft service logs late'/s });
  t.notMatch(late.stdout, 'Service converged');
  t.match(failed, { code: 1, stderr: /exit \(4\)\n.*task:\n.* 91\n(.*\n){8}.* 100\n/ });
}

async function automaticRollback(t: Test, cluster: ClusterWithClient): Promise<void> {
  const config = { ...QUICK, update_config: { failure_action: 'rollback' } };
  const version = (script: string) => ({ services: { web: shell(script, { deploy: config }) } });
  t.match(await deploy(cluster, 'back', version('exec sleep infinity')), { code: 0 });
  t.match(await deploy(cluster, 'back', version('echo "bad setting"; exit 2')), {
    code: 1,
    stdout: /verify: Service back_web was rolled back: .*exit \(2\)\n$/,
    stderr: 'bad setting',
  });
}

async function changedFiles(t: Test, cluster: ClusterWithClient): Promise<void> {
  const { manager } = cluster;
  const web = shell('echo $$(cat /run/secrets/pw /etc/web.conf); exec sleep infinity', {
    secrets: ['pw'],
    configs: [{ source: 'conf', target: '/etc/web.conf' }],
    deploy: QUICK,
  });
  const stack = {
    services: { web },
    secrets: { pw: { file: 'data' } },
    configs: { conf: { file: 'data' } },
  };
  const seen = async (): Promise<string> => {
    const running = ['-q', '--filter', 'desired-state=running', 'files_web'];
    return await eventually('the task has read its files', async () => {
      const id = (await manager.weft('service', 'ps', ...running)).stdout.trim();
      return (await manager.weft('service', 'logs', '--raw', id)).stdout || undefined;
    });
  };
  t.match(await deploy(cluster, 'files', { ...stack, data: 'old\n' }), { code: 0 });
  t.match(await deploy(cluster, 'files', { ...stack, data: 'new\n' }), {
    code: 0,
    stdout: /secret files_pw-2.*config files_conf-2.*files_web converged\n$/s,
  });
  t.equal(await seen(), 'new new\n');
  t.match(await weft(cluster, 'service', 'rollback', 'files_web'), { code: 0, stderr: /^$/ });
  t.equal(await seen(), 'old old\n');
}

async function canaryDecisions(t: Test, cluster: ClusterWithClient): Promise<void> {
  const { manager } = cluster;
  const monitors = ['--update-monitor', '1s', '--rollback-monitor', '1s'];
  await manager.weft(...CREATE, 'tried', ...monitors, '--canary', '10%', 'sleep', 'infinity');
  const decide = async (version: string, decision: string): Promise<Result> => {
    const change = ['--wait-canary', '--env-add', `VERSION=${version}`, 'tried'];
    const waiting = weft(cluster, 'service', 'update', ...change);
    await manager.shows(/canary with .* 1 of 1 task running/, 'service', 'inspect', 'tried');
    await manager.weft('service', 'update', '--detach', decision, 'tried');
    return await waiting;
  };
  t.match(await decide('2', '--continue'), { code: 0, stdout: /Service converged\n$/ });
  t.match(await decide('3', '--rollback'), { code: 1, stderr: 'Service was rolled back' });
}

test('a deployment tells whether the new version runs', {
  skip: !canMakeLab() && 'needs root',
  timeout: 300_000,
}, async (t) => {
  const cluster = await borrowCluster(t);
  const cases = {
    'a stack with three broken services of five shows the three reasons': brokenStack,
    'a task that exits after 3 s, and a failed job, give exit code 1': crashes,
    'an automatic rollback gives exit code 1': automaticRollback,
    'a changed secret and config are deployed and rolled back': changedFiles,
    '--wait-canary returns the decision': canaryDecisions,
  };
  t.jobs = Object.keys(cases).length;
  await Promise.all(
    Object.entries(cases).map(([name, check]) => t.test(name, (t) => check(t, cluster))),
  );
});
