// Tests `weft service run` with processes on a worker. docker-tasks.test.ts covers containers.
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { test } from 'tap';
import { eventually, WEFT } from '../../support/lab/cluster.ts';
import { canMakeLab, type Output } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';
import { SERVER_COMMAND, statusOf, TestClient, tasksOf } from '../../support/lab/services.ts';
import { borrowCluster } from '../../support/lab/shared-cluster.ts';

const LINES = Number(process.env.RUN_LINES ?? 20_000);
const CURL = 'curl -fsS --noproxy "*" --max-time 20';

test('service run starts one task with the settings of a service', {
  skip: !canMakeLab() && 'needs root',
  timeout: 400_000,
}, async (t) => {
  const cluster = await borrowCluster(t);
  const { lab, manager, agents, outside } = cluster;
  const create = (name: string, flags: string, ...command: readonly string[]) =>
    manager.weft(
      ...`service create --runtime process --network app --name ${name} ${flags}`.split(' '),
      ...command,
    );
  const weft = [process.execPath, WEFT, '-H', `unix://${manager.socket}`];
  const shell = (line: string, args: readonly string[]): Promise<Output & { code?: number }> =>
    lab.exec(manager.host, ['sh', '-c', line, 'sh', ...weft, ...args], 120_000).catch((e) => e);
  const run = (service: string, script: string) =>
    shell('"$@" </dev/null', ['service', 'run', service, 'sh', '-c', script]);
  const start = (service: string, ...command: readonly string[]) => {
    const child = lab.spawn(manager.host, [...weft, 'service', 'run', service, ...command]);
    return { child, lines: new Lines(child), closed: once(child, 'close') };
  };
  const nothingIsLeft = () =>
    eventually('the nodes have only the tasks of api and db', async () => {
      const statuses = await Promise.all(agents.map(statusOf));
      return statuses.flatMap(({ tasks = [] }) => tasks).length === 2 || undefined;
    });
  writeFileSync(`${lab.folder}/password`, 'hunter2');
  await manager.weft('secret', 'create', 'password', `${lab.folder}/password`);
  await manager.weft('network', 'create', 'app');
  const onWorker = '--constraint node.role==worker --replicas-max-per-node 1';
  await Promise.all([
    create('db', '-d --allow-from api', ...SERVER_COMMAND),
    create(
      'api',
      `-d ${onWorker} --env COLOR=blue --secret password --publish 8080:80 --deny-from idle`,
      ...SERVER_COMMAND,
    ),
    create('idle', '-d --replicas 0 --health-cmd false --health-interval 10ms', 'false'),
  ]);
  await manager.shows(/api\s+replicated\s+1\/1[\s\S]*db\s+replicated\s+1\/1/, 'service', 'ls');

  await t.test('the output is complete, and the exit code is that of the command', async (t) => {
    const script = `echo $COLOR; cat /run/secrets/password >&2; seq ${LINES}; printf %040000d 0; exit 7`;
    const { stdout, stderr, code } = await run('api', script);
    const numbers = Array.from({ length: LINES }, (_, index) => `${index + 1}\n`).join('');
    t.ok(stdout === `blue\n${numbers}${'0'.repeat(40_000)}`, `${stdout.length} characters`);
    t.same([stderr, code], ['hunter2', 7]);
    await nothingIsLeft();
  });

  await t.test('neither input nor binary output is lost silently', async (t) => {
    const args = ['service', 'run', 'idle', 'printf', '\\377'];
    t.match(await shell('echo rows | "$@"', args), {
      code: 1,
      stderr: /The task gets no input.*\n.*exited with 0, but bytes of its output were replaced/,
    });
    t.match(await shell(`"$@" <${lab.folder}/password`, args), {
      code: 1,
      stderr: 'Cannot run printf with service idle: the task gets no input',
    });
    const endless = ['service', 'run', 'idle', 'sh', '-c', 'while echo; do sleep 0.1; done'];
    const { stderr } = await shell('{ "$@" </dev/null; echo $? >&2; } | true', endless);
    t.equal(stderr, '141\n', 'a closed output stops the task, which is no success');
    await nothingIsLeft();
  });

  await t.test('the task has the rules of its service, and gets no traffic', async (t) => {
    const script = `${CURL} db; echo; hostname -I; exec ${SERVER_COMMAND.join(' ')}`;
    const { child, lines, closed } = start('api', 'sh', '-c', script);
    t.match(await lines.next(), /"task":"db\.1\./, 'reaches a service that allows only api');
    const [address = ''] = (await lines.next()).split(' ');
    await lines.until(/^serving/);
    const [replica] = await tasksOf(cluster, 'api');
    const client = await TestClient.start(lab, outside);
    const urls = agents.map(({ host }) => `http://${host.address}:8080/`);
    const replies = await client.get(urls, 40);
    t.same(new Set(replies.map(({ task }) => task)), new Set([`api.1.${replica?.id}`]));
    const { stdout } = await run(
      'idle',
      `dig +short tasks.api; for to in db ${address}; do ${CURL} $to; echo $?; done`,
    );
    t.equal(stdout, `${replica?.address}\n7\n7\n`, 'it has no name, and opens nothing');
    t.match(await run('db', `${CURL} ${address}`), { stdout: /"task":"api\.run\./ });
    child.kill('SIGKILL');
    await closed;
    await nothingIsLeft();
  });

  await t.test('Ctrl-C stops the task, and shows its last output', async (t) => {
    const script = 'trap "echo bye; exit 0" TERM; echo up; while :; do sleep 0.1; done';
    const { child, lines, closed } = start('idle', 'sh', '-c', script);
    await lines.until(/^up$/);
    child.kill('SIGINT');
    t.equal(await lines.next(), 'bye');
    t.same(await closed, [130, null]);
    await nothingIsLeft();
  });

  await t.test('a command that cannot start or find a node gives the reason', async (t) => {
    t.match(await manager.refused('service', 'run', 'idle', 'no-such-program'), /no-such-program/);
    await manager.weft('service', 'update', '-d', '--constraint-add', 'node.hostname==x', 'idle');
    t.equal(
      (await shell('"$@" </dev/null', ['service', 'run', 'idle', '--', 'true'])).stderr,
      'weft: Cannot run true with service idle: no suitable node (scheduling constraints not satisfied on 2 nodes)\n',
    );
    await nothingIsLeft();
  });
});
