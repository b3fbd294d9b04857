// Tests the images and logs of tasks on an engine with a small disk.
import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, rmSync, statfsSync } from 'node:fs';
import { type Test, test } from 'tap';
import { spawnDocker } from '../../support/docker/docker-command.ts';
import { BUSYBOX_IMAGE } from '../../support/docker/docker-images.ts';
import {
  type EngineHost,
  startEngineCluster,
  stopEngines,
} from '../../support/docker/engine-hosts.ts';
import { eventually, startScript } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';

const DISK_BYTES = 128 * 2 ** 20;
const CREATE = ['service', 'create', '-d', '--no-resolve-image', '--stop-grace-period=0s'];

test("an engine's disk does not fill", {
  skip: !canMakeLab() && 'needs root',
  timeout: 300_000,
}, async (t) => {
  const lab = new Lab();
  const hosts: EngineHost[] = [];
  t.teardown(() => stopEngines(hosts).finally(() => lab.close()));
  const disk = `${lab.folder}/engine-host1/data`;
  mkdirSync(disk, { recursive: true });
  execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${DISK_BYTES}`, 'tmpfs', disk]);
  const agentFlags = { 'metrics-addr': '127.0.0.1:9400' };
  hosts.push(...(await startEngineCluster(lab, 1, { agentFlags })).hosts);
  await t.test("only weft's unneeded images go", (t) => checkImages(t, lab, hosts[0]!, disk));
  await t.test('a log rotates, unless the engine configures it', (t) => checkLogs(t, hosts[0]!));
});

async function checkImages(t: Test, lab: Lab, { host, agent, engine }: EngineHost, disk: string) {
  const curl = (url: string) => lab.exec(host, ['curl', '-sf', '--noproxy', '*', url]);
  const registry = await startScript(lab, host, 'registry-server.ts', ['--public']);
  const address = await registry.next();
  await registry.next();
  const app = `${address}/team/app`;
  const push = () => curl(`${address}/push`).then(() => registry.next());
  const idOf = (image: string) =>
    engine.get<{ Id: string }>(`/images/${image}/json`).then(
      ({ Id }) => Id,
      () => undefined,
    );
  // The engine refuses the mount, so a task ends after its pull, and leaves no container.
  const doomed = ['--restart-condition=none', '--mount=type=bind,source=/absent,target=/a'];
  let count = 0;
  const pull = async (image: string) => {
    const name = `pull${count++}`;
    await agent.weft(...CREATE, ...doomed, '--name', name, image);
    await agent.shows(/Rejected.*absent/, 'service', 'ps', '--no-trunc', name);
    await agent.weft('service', 'rm', name);
    return await idOf(image);
  };
  const ids: Record<string, string | undefined> = { imported: await idOf(BUSYBOX_IMAGE) };
  await engine.docker(['pull', `${app}:before`]);
  for (const tag of ['before', 'after', 'tagged', 'used', 'previous', 'current', 'moved']) {
    ids[tag] = await pull(`${app}:${tag}`);
    if (tag === 'after') await engine.docker(['pull', `${app}:after`]);
    await push();
  }
  await pull(`${app}:moved`);
  ids.twoTags = await pull(`${app}:second`);
  ids.pinned = await pull(`${app}:1@${await push()}`);
  await engine.docker(['create', `${app}:used`]);
  await agent.weft(...CREATE, '--name=idle', '--replicas=0', `${app}:previous`);
  await agent.weft('service', 'update', '--no-resolve-image', `--image=${app}:current`, 'idle');
  const remaining = async () => {
    const images = await engine.get<{ Id: string }[]>('/images/json');
    return Object.keys(ids).filter((name) => images.some(({ Id }) => Id === ids[name]));
  };
  t.same(await remaining(), Object.keys(ids));

  await agent.stop();
  await engine.docker(['tag', `${app}:tagged`, `${app}:mine`]);
  const { bavail, bsize } = statfsSync(disk);
  execFileSync('fallocate', ['-l', String(bavail * bsize - DISK_BYTES / 16), `${disk}/filler`]);
  await agent.start();
  const isDone = async () => !(await remaining()).includes('pinned') || undefined;
  await eventually('the newest image is gone', isDone, 60_000);
  t.same(await remaining(), [
    'imported',
    'before',
    'after',
    'tagged',
    'used',
    'previous',
    'current',
  ]);
  const { stdout } = await curl('127.0.0.1:9400/metrics');
  t.match(stdout, `weft_directory_size_bytes{directory="engine"} ${DISK_BYTES}\n`);
  execFileSync('fallocate', [
    '-l',
    String(statfsSync(disk).bavail * bsize - 2 ** 20),
    `${disk}/rest`,
  ]);
  t.ok(await agent.shows(/Ready, sick: engine-disk/, 'node', 'ls'), 'a full disk is a condition');
  for (const name of ['filler', 'rest']) rmSync(`${disk}/${name}`);
  await agent.shows(/Ready +Active/, 'node', 'ls');
  const { files, ffree } = statfsSync(disk);
  execFileSync('mount', ['-o', `remount,nr_inodes=${files - ffree + 20}`, disk]);
  t.ok(await agent.shows(/sick: engine-disk/, 'node', 'ls'), 'so is a lack of inodes');
  execFileSync('mount', ['-o', `remount,nr_inodes=${files}`, disk]);
}

async function checkLogs(t: Test, { agent, engine }: EngineHost) {
  const start = async (name: string, script: string) => {
    await agent.weft(
      ...CREATE,
      '--name',
      name,
      '127.0.0.1:5000/team/app:current',
      'sh',
      '-c',
      script,
    );
    await agent.shows(/Running +Running/, 'service', 'ps', name);
    const [container] = await engine.containers({ name: [name] });
    return await engine.get<{ Id: string; LogPath: string; HostConfig: { LogConfig: object } }>(
      `/containers/${container?.Id}/json`,
    );
  };
  // JSON takes six bytes for each `<`, so these 2 MB exceed one file of the log.
  const flood = `for i in $(seq 200); do echo "$i ${'<'.repeat(10_000)}"; done`;
  const wait = (file: string) => `until [ -e ${file} ]; do sleep 0.1; done`;
  const script = `echo 0; ${wait('/go')}; ${flood}; ${wait('/end')}; echo 201 end; exec sleep 600`;
  const { Id, LogPath, HostConfig } = await start('loud', script);
  t.same(HostConfig.LogConfig, {
    Type: 'json-file',
    Config: { 'max-size': '10m', 'max-file': '5' },
  });
  const follower = spawnDocker(agent.socket, ['service', 'logs', '--raw', '--follow', 'loud']);
  t.teardown(() => follower.kill());
  const lines = new Lines(follower);
  const followed = [await lines.next()];
  // Docker before 23 repeats the new file once the follower has reached its end.
  for (const [file, last] of Object.entries({ '/go': '200 ', '/end': '201 ' })) {
    await engine.runScripts(Id, [`: >${file}`]);
    while (!followed.at(-1)?.startsWith(last)) followed.push(await lines.next());
  }
  const numbers = (texts: string[]) => texts.map((text) => Number.parseInt(text, 10));
  const all = [...Array(202).keys()];
  t.ok(existsSync(`${LogPath}.1`), 'the log has rotated');
  t.same(numbers(followed), all);
  const { stdout } = await agent.weft('service', 'logs', '--raw', '--tail=80', 'loud');
  t.same(numbers(stdout.trim().split('\n')), all.slice(-80));
  await agent.weft('service', 'rm', 'loud');

  const Config = { 'max-size': '1g' };
  engine.settings = { 'log-opts': Config };
  await engine.restart({ live: false });
  t.same((await start('quiet', 'exec sleep 600')).HostConfig.LogConfig, {
    Type: 'json-file',
    Config,
  });
  t.same(await engine.containers({ name: ['weft-probe'] }, { all: true }), []);
  const { stdout: events } = await agent.weft('events', '--since', '1', '--until', '0s');
  t.match(
    events,
    /container create \w+ \(image=\*\*\*, name=weft-probe/,
    "a task's image may be secret",
  );
}
