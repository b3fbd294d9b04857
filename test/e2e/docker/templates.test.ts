// Tests templates in containers and processes. The worker runs the first release, which knows no
// template functions and no template drivers.
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';
import { FIRST_RELEASE, releaseProgram } from '../../releases/release.ts';
import { docker } from '../../support/docker/docker-command.ts';
import { BUSYBOX_IMAGE } from '../../support/docker/docker-images.ts';
import { startEngineCluster, stopEngines } from '../../support/docker/engine-hosts.ts';
import { allReady, eventually, LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { runningTasks } from '../../support/lab/services.ts';

const SECRET = 'correct\xff\x00horse';
const CONFIG = '\xfe{{.Node.Hostname}} {{env "ROLE"}} {{secret "key"}}';
const FLAGS = [
  ...['--detach', '--no-resolve-image', '--hostname', '{{join "-" .Service.Name .Task.Slot}}'],
  ...['--env', 'ROLE={{if eq .Task.Slot "1"}}primary{{else}}replica{{end}}'],
  ...['--secret', 'source=password,target=key', '--secret', 'url'],
  ...['--config', 'source=settings,target=/run/settings'],
];

/** Returns the data of each file below a folder, with one character for each byte. */
function filesIn(folder: string): string[] {
  return readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => readFileSync(join(entry.parentPath, entry.name), 'latin1'));
}

test('containers and processes get their templates filled', {
  skip: !canMakeLab() && 'needs root',
  timeout: 180_000,
}, async (t) => {
  const lab = new Lab();
  const started = await startEngineCluster(lab, 1);
  t.teardown(() => stopEngines(started.hosts).finally(() => lab.close()));
  const { manager } = started;
  const worker = new LabAgent(lab, lab.addHost('host2'), releaseProgram(FIRST_RELEASE));
  await worker.start();
  const token = (await manager.weft('join-token', '-q', 'worker')).stdout.trim();
  await worker.weft('join', '--token', token, `${manager.host.address}:2377`);
  await allReady(manager, 2);
  const cluster = { ...started, agents: [manager, worker] };

  const run = (args: readonly string[], text = '') =>
    docker(manager.socket, args, { input: Buffer.from(text, 'latin1') });
  const templated = ['create', '--template-driver', 'golang'];
  await run(['secret', 'create', 'password', '-'], SECRET);
  await run(['secret', ...templated, 'url', '-'], 'db://{{secret "key" | urlquery}}');
  await run(['config', ...templated, 'settings', '-'], CONFIG);
  const volume = 'source={{printf `data-%02s` .Task.Slot}},target=/data';
  await run([
    'service',
    'create',
    '--name',
    'box',
    ...FLAGS,
    '--mount',
    volume,
    BUSYBOX_IMAGE,
    'serve',
  ]);
  await run([
    ...['service', 'create', '--name', 'bare', ...FLAGS, '--label', 'weft.runtime=process'],
    ...['--constraint', 'node.hostname==host2', '--entrypoint', 'sleep 1000', 'none'],
  ]);

  const [box] = await runningTasks(cluster, 'box', 1);
  const [bare] = await runningTasks(cluster, 'bare', 1);
  const script = 'cat /run/secrets/url; echo; base64 /run/settings';
  const expected = (host: string) =>
    `db://correct%FF%00horse\n${btoa(`\xfe${host} primary ${SECRET}`)}\n`;
  const readBare = async () =>
    (await lab.exec(worker.host, ['nsenter', '-t', `${bare?.pid}`, '-m', 'sh', '-c', script]))
      .stdout;
  t.equal((await run(['exec', `box.1.${box?.id}`, 'sh', '-c', script])).stdout, expected('host1'));
  t.equal((await run(['exec', `box.1.${box?.id}`, 'hostname'])).stdout, 'box-1\n');
  t.equal((await run(['volume', 'ls', '--quiet'])).stdout, 'data-01\n');
  t.equal(await readBare(), expected('host2'));

  await manager.kill();
  await worker.stop();
  const upgraded = new LabAgent(lab, worker.host);
  await upgraded.start();
  await eventually(
    'the agent adopts the task',
    async () => /"state":"running"/.test(upgraded.log) || undefined,
  );
  t.equal(await readBare(), expected('host2'), 'the task runs on without a manager');
  t.ok(
    filesIn(join(worker.runDirectory, 'contents')).includes(`\xfehost2 primary ${SECRET}`),
    'the node keeps the result in memory',
  );
  t.notMatch(filesIn(worker.stateDirectory).join(), /horse/, 'no result is on disk');
  await upgraded.weft('leave', '--force');
});
