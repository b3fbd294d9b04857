import { once } from 'node:events';
import { statSync } from 'node:fs';
import { createServer } from 'node:http';
import { dirname } from 'node:path';
import { type Test, test } from 'tap';
import { Engine, EngineError } from '../../../src/io/docker/engine.ts';
import { EngineClient } from '../../../src/io/docker/engine-client.ts';
import { RunClient } from '../../../src/io/docker/run-client.ts';
import type { TaskAssignment } from '../../../src/protocol/session-protocol.ts';
import type { DockerRuntime } from '../../../src/runtime/docker/docker-runtime.ts';
import { logRecords } from '../fixtures.ts';
import {
  type DockerWorld,
  dockerTask,
  dockerWorld,
  NEVER_ABORTED,
  OWNER_LABELS,
} from './docker-fixtures.ts';

const ATTACHMENTS = [
  { networkId: 'n1', address: '10.0.1.7' },
  { networkId: 'n2', address: '10.0.2.7' },
];

/** Creates a runtime without tasks on a running fake engine. */
async function fresh(t: Test): Promise<DockerWorld & { readonly tasks: DockerRuntime }> {
  const world = await dockerWorld(t);
  const tasks = world.runtime();
  t.same(await tasks.adopt([]), []);
  return { ...world, tasks };
}

async function started(tasks: DockerRuntime, task: TaskAssignment): Promise<number> {
  await tasks.prepare(task, NEVER_ABORTED);
  return await tasks.start(task);
}

test("preparing a task creates a container with the task's name, and removing the task deletes the container", async (t) => {
  const { docker, tasks, networks } = await fresh(t);
  const attachments = ATTACHMENTS;
  const task = dockerTask({}, { attachments });
  t.equal(await tasks.prepare(task, NEVER_ABORTED), undefined, 'the engine creates the namespace');
  const container = docker.named(task.name);
  t.match(container.request, { Image: 'busybox:latest', HostConfig: { NetworkMode: 'engine-n1' } });
  t.same(docker.pulls, ['busybox latest'], 'the image may have changed');
  t.equal(container.status, 'created');
  t.equal(await tasks.start(task), container.pid);
  t.equal(tasks.processDirectory(container.pid), `/proc/${container.pid}`);
  t.equal(tasks.watchHealth(task), undefined);
  docker.end(container, 3);
  t.same(await tasks.wait(task.id), { exitCode: 3, endedAtMs: Date.UTC(2026, 0, 2, 3, 4, 5, 678) });
  await tasks.release(task.id);
  t.same(networks, ['+n1', '+n2', '-n1', '-n2']);
  t.equal(docker.containers.size, 1, 'its log can still be read');
  await tasks.remove(task.id);
  t.equal(docker.containers.size, 0);
  await tasks.remove(task.id);
});

test('the Docker runtime sends MAC addresses in the form that the API version of the engine supports', async (t) => {
  const MacAddress = '02:42:0a:00:02:07';
  const { docker, tasks } = await fresh(t);
  const task = dockerTask({}, { attachments: ATTACHMENTS });
  await tasks.prepare(task, NEVER_ABORTED);
  const { request, connected } = docker.named(task.name);
  t.match(request, { NetworkingConfig: { EndpointsConfig: { 'engine-n2': { MacAddress } } } });
  t.same(connected, [], 'connect would ignore the address');
  t.notOk('MacAddress' in request, 'no container-wide MAC address is set');

  const old = await dockerWorld(t, '1.43');
  const runtime = old.runtime();
  await runtime.adopt([]);
  await runtime.prepare(task, NEVER_ABORTED);
  const made = old.docker.named(task.name);
  t.match(made.request, { MacAddress: '02:42:0a:00:01:07' });
  t.notMatch(made.request, { NetworkingConfig: { EndpointsConfig: { 'engine-n2': {} } } });
  t.match(made.connected, [{ request: 'POST /networks/engine-n2/connect' }]);
});

test('a failed image pull reports the registry error from either `error` or `errorDetail`', async (t) => {
  const { docker, client } = await dockerWorld(t);
  const options = { signal: NEVER_ABORTED, onProgress: () => {} };
  for (const line of [
    { error: 'no route to the registry' },
    { errorDetail: { message: 'no route to the registry' } },
    { error: 'failed', errorDetail: { code: 1, message: 'no route to the registry' } },
  ]) {
    docker.refuse = (request) => (request === 'POST /images/create' ? [200, line] : undefined);
    const pulled = client.pull({ name: 'busybox', tag: 'latest' }, undefined, options);
    await t.rejects(pulled, { name: 'EngineRefusal', message: 'no route to the registry' });
  }
  docker.refuse = (request) =>
    request === 'POST /images/create' ? [200, { status: 'Pull complete' }] : undefined;
  await t.resolves(client.pull({ name: 'busybox', tag: 'latest' }, undefined, options));
});

test('wait() reports the exit of an OOM-killed, removed or restarted container', async (t) => {
  const { docker, tasks } = await fresh(t);
  const [killed, dropped, again] = [dockerTask(), dockerTask(), dockerTask()];
  for (const task of [killed, dropped, again]) await started(tasks, task);
  const container = docker.named(killed.name);
  container.outOfMemory = true;
  docker.end(container, 137);
  t.match(await tasks.wait(killed.id), { exitCode: 137, outOfMemory: true });
  docker.drop(docker.named(dropped.name));
  t.match(await tasks.wait(dropped.id), { exitCode: 137 });
  // As after `docker restart`, the container is running again when the runtime inspects it.
  const restarted = docker.named(again.name);
  docker.happened('die', restarted, { exitCode: '0' });
  t.match(await tasks.wait(again.id), { exitCode: 0 });
  await tasks.release(again.id);
  t.equal(restarted.status, 'exited', 'release() kills the restarted container');
});

test('stop() rounds the grace period up, and ignores a task that is not running', async (t) => {
  const { docker, tasks } = await fresh(t);
  const task = dockerTask({ stopSignal: 'SIGQUIT' }, { stopGraceMs: 2_500 });
  await started(tasks, task);
  docker.exitCodeOfStop = 131;
  await tasks.stop(task);
  t.same(docker.stops, ['3'], '2.5 s is rounded up');
  t.match(await tasks.wait(task.id), { exitCode: 131 });
  await tasks.stop(task);
  await tasks.stop(dockerTask());
  t.equal(docker.stops.length, 1, 'an exited or unknown task is not stopped');
});

test("a failure to prepare or start a container task quotes the Docker engine's error verbatim", async (t) => {
  const { docker, tasks } = await fresh(t);
  const refused = (message: string | RegExp) => ({ name: 'RuntimeError', message });
  const missing = dockerTask({ image: 'nothing:1' });
  await t.rejects(
    tasks.prepare(missing, NEVER_ABORTED),
    refused('No such image: nothing:1 (the pull failed: no route to the registry)'),
  );
  const task = dockerTask();
  await tasks.prepare(task, NEVER_ABORTED);
  docker.refuse = (request) =>
    request.endsWith('/start') ? [400, { message: 'no such command' }] : undefined;
  await t.rejects(tasks.start(task), refused('starting container failed: no such command'));
  docker.refuse = () => undefined;
  await tasks.remove(task.id);
  await t.rejects(
    tasks.prepare({ ...task, container: undefined } as object as TaskAssignment, NEVER_ABORTED),
    /names no image/,
  );
  const file = {
    kind: 'secret',
    contentId: 'absent',
    name: 'pw',
    path: '/x',
    uid: 0,
    gid: 0,
    mode: 0,
  } as const;
  const withoutSecret = dockerTask({}, { files: [file] });
  await t.rejects(tasks.prepare(withoutSecret, NEVER_ABORTED), refused(/secret pw not found/));
});

test("a task's files follow the security options that the engine reports at that time", {
  skip: process.getuid?.() !== 0 && 'needs root',
}, async (t) => {
  const { docker, tasks } = await fresh(t);
  const file = { kind: 'secret', contentId: 'a', name: 'a', uid: 7, gid: 8, mode: 0o400 } as const;
  const files = ['/run/secrets/a', '/b:c', '/etc/d'].map((path) => ({ ...file, path }));
  const prepare = async (DockerRootDir: string, ...names: string[]) => {
    const options = ['seccomp,profile=default', ...names];
    docker.info = { DockerRootDir, SecurityOptions: options.map((name) => `name=${name}`) };
    const task = dockerTask({}, { files });
    try {
      await tasks.prepare(task, NEVER_ABORTED);
      const { Mounts, Binds = [] } = docker.named(task.name).request.HostConfig!;
      const folder = dirname(Mounts[0]!.Source!);
      const { uid, gid } = statSync(`${folder}/2`);
      const binds = Binds.map((bind) => bind.replace(folder, ''));
      return { owner: [uid, gid], mounts: Mounts.map(({ Target }) => Target), binds };
    } finally {
      await tasks.remove(task.id);
    }
  };
  const plain = { owner: [7, 8], mounts: files.map(({ path }) => path), binds: [] };
  t.same(await prepare('/data/1.2'), plain);
  t.same(await prepare('/data/2000.3000', 'userns'), { ...plain, owner: [2007, 3008] });
  await t.rejects(prepare('/data', 'userns'), /"\/data": expected one that ends in UID.GID/);
  t.same(await prepare('/data', 'selinux'), {
    owner: [7, 8],
    mounts: ['/b:c'],
    binds: ['/0:/run/secrets/a:ro,Z', '/2:/etc/d:ro,Z'],
  });
});

test('an image with a digest is pulled only if it is missing', async (t) => {
  const { docker, tasks } = await fresh(t);
  const image = `busybox@sha256:${'a'.repeat(64)}`;
  docker.images.add(image);
  await tasks.prepare(dockerTask({ image }), NEVER_ABORTED);
  t.same(docker.pulls, []);
  docker.images.delete(image);
  await t.rejects(tasks.prepare(dockerTask({ image }), NEVER_ABORTED), /No such image/);
  t.same(docker.pulls, [`busybox sha256:${'a'.repeat(64)}`]);
});

test('a volume that specifies a driver is created with the driver options', async (t) => {
  const { docker, tasks } = await fresh(t);
  const DriverConfig = { Name: 'local', Options: { type: 'tmpfs' } };
  const mounts = [
    { Type: 'volume', Source: 'plain', Target: '/a' },
    {
      Type: 'volume',
      Source: 'own',
      Target: '/b',
      VolumeOptions: { DriverConfig, Labels: { a: 'b' } },
    },
    { Type: 'bind', Source: '/', Target: '/c' },
  ] as const;
  await tasks.prepare(dockerTask({ mounts }), NEVER_ABORTED);
  t.same(docker.volumes, [
    { Name: 'own', Driver: 'local', DriverOpts: { type: 'tmpfs' }, Labels: { a: 'b' } },
  ]);
});

test('the Docker runtime never creates a second container for a task, and never touches a foreign container', async (t) => {
  const { docker, tasks } = await fresh(t);
  const task = dockerTask();
  docker.add(task.name, { Image: 'busybox', Labels: {} }, 'running');
  await t.rejects(tasks.prepare(task, NEVER_ABORTED), /already in use/);
  await tasks.release(task.id);
  await tasks.remove(task.id);
  t.equal(docker.named(task.name).status, 'running', 'the foreign container still runs');

  const lost = dockerTask();
  let isFirst = true;
  const create = 'POST /containers/create';
  docker.refuse = (request) => {
    if (request !== create || !isFirst) return undefined;
    isFirst = false;
    // The engine creates the container, but the response is lost.
    docker.add(lost.name, { Image: 'busybox', Labels: { ...OWNER_LABELS, 'weft.task': lost.id } });
    void docker.stop().then(() => docker.start());
    return [500, undefined];
  };
  await started(tasks, lost);
  const made = [...docker.containers.values()].filter(({ name }) => name === lost.name);
  t.equal(made.length, 1);
  t.equal(made[0]?.status, 'running');
});

test('watchHealth() follows the health status that the engine reports', async (t) => {
  const { docker, tasks } = await fresh(t);
  const task = dockerTask({ healthCheck: { Test: ['CMD', 'check'] } });
  await started(tasks, task);
  const container = docker.named(task.name);
  const health = tasks.watchHealth(task);
  docker.setHealth(container, 'healthy');
  await health?.healthy;
  docker.setHealth(container, 'unhealthy', 'no answer');
  t.same(await health?.unhealthy, {
    output: 'no answer',
    results: [{ exitCode: 1, output: 'no answer' }],
  });
  health?.close();
});

test('task states are refreshed from the engine after an outage', async (t) => {
  const { docker, tasks } = await fresh(t);
  const [runs, ended, gone] = [dockerTask(), dockerTask(), dockerTask()];
  for (const task of [runs, ended, gone]) await started(tasks, task);
  let hasEnded = false;
  void tasks.wait(runs.id).then(() => {
    hasEnded = true;
  });
  await docker.stop();
  Object.assign(docker.named(ended.name), { status: 'exited', exitCode: 2, pid: 0 });
  docker.containers.delete(docker.named(gone.name).id);
  const stopping = tasks.stop(runs);
  await docker.start();
  t.match(await tasks.wait(ended.id), { exitCode: 2 });
  t.match(await tasks.wait(gone.id), {
    exitCode: undefined,
    reason: `No such container: ${gone.name}`,
  });
  await stopping;
  t.equal(hasEnded, true, 'a stop waits for the engine');
});

test('prepare() waits for an unreachable engine to return', async (t) => {
  const { docker, tasks } = await fresh(t);
  await docker.stop();
  const task = dockerTask();
  const running = started(tasks, task);
  await docker.start();
  t.equal(await running, docker.named(task.name).pid);
});

test('a restarted agent adopts its containers and removes the containers of unknown tasks', async (t) => {
  const world = await fresh(t);
  const { docker, tasks } = world;
  const [runs, ended, made, gone, unknown] = Array.from({ length: 5 }, () => dockerTask());
  if (!(runs && ended && made && gone && unknown)) throw new Error('five tasks');
  for (const task of [runs, ended, gone, unknown]) await started(tasks, task);
  await tasks.prepare(made, NEVER_ABORTED);
  const foreign = docker.add('other', {
    Image: 'busybox',
    Labels: { ...OWNER_LABELS, 'weft.cluster': 'cluster2', 'weft.task': 'x' },
  });
  await tasks.close();
  docker.end(docker.named(ended.name), 5);
  docker.containers.delete(docker.named(gone.name).id);

  const next = world.runtime();
  const { pid } = docker.named(runs.name);
  const remembered = [runs, ended, gone].map((task) => ({ task, pid: 7 }));
  const adopted = await next.adopt([...remembered, { task: made, pid: undefined }]);
  t.match(adopted, [
    { taskId: runs.id, state: 'running', pid },
    { taskId: ended.id, state: 'ended', exit: { exitCode: 5 } },
    { taskId: gone.id, state: 'ended', exit: { reason: /^No such container/ } },
    { taskId: made.id, state: 'prepared' },
  ]);
  docker.end(docker.named(runs.name), 0);
  t.match(await next.wait(runs.id), { exitCode: 0 });
  await docker.untilRemoved(unknown.name);
  t.equal(docker.stops.length, 1, 'the unknown container is stopped before its removal');
  t.ok(docker.containers.has(foreign.id), 'the container of another cluster remains');
  await started(next, made);
  t.equal(docker.named(made.name).status, 'running');
});

test('an agent that starts during an engine outage trusts its saved task states', async (t) => {
  const world = await fresh(t);
  const { docker, tasks } = world;
  const [runs, ended, never] = [dockerTask(), dockerTask(), dockerTask()];
  for (const task of [runs, ended]) await started(tasks, task);
  await tasks.close();
  await docker.stop();
  const next = world.runtime();
  const adopted = await next.adopt([
    { task: runs, pid: 11 },
    { task: ended, pid: 12 },
    { task: never, pid: undefined },
  ]);
  t.match(adopted, [
    { taskId: runs.id, state: 'running', pid: 11 },
    { taskId: ended.id, state: 'running', pid: 12 },
  ]);
  t.equal(adopted.length, 2);
  const health = next.watchHealth(runs);
  Object.assign(docker.named(ended.name), { status: 'exited', exitCode: 9, pid: 0 });
  await next.release(ended.id);
  await docker.start();
  await health?.healthy;
  t.match(await next.wait(ended.id), { exitCode: 9 });
  health?.close();
});

test("a task's container that cannot be removed during a Docker engine outage is removed once the engine is back", async (t) => {
  const { docker, tasks } = await fresh(t);
  const task = dockerTask();
  await started(tasks, task);
  const container = docker.named(task.name);
  await docker.stop();
  await tasks.release(task.id);
  t.equal(container.status, 'running');
  const removed = tasks.remove(task.id);
  await docker.start();
  await removed;
  t.equal(docker.containers.size, 0);
});

test("a pull reports its progress, and ends with its signal's reason", async (t) => {
  const socketPath = `${(await dockerWorld(t)).docker.socketPath}.stuck`;
  const server = createServer(({ url }, response) => {
    if (url === '/_ping') response.setHeader('api-version', '1.44').end();
    else response.write('{"id":"a","status":"Downloading","progressDetail":{"current":7}}\n');
  });
  t.teardown(() => void server.close());
  await once(server.listen(socketPath), 'listening');
  const client = new RunClient(new EngineClient(new Engine(socketPath, '')));
  const end = new AbortController();
  const onProgress = (progress: object) => {
    t.same(progress, { id: 'a', status: 'Downloading', phase: 'downloading', current: 7 });
    end.abort(new Error('stuck'));
  };
  const pull = client.pull({ name: 'app', tag: '1' }, undefined, {
    signal: end.signal,
    onProgress,
  });
  await t.rejects(pull, { message: /^stuck$/ });
});

test('aborting prepare() ends the wait for the image pull', async (t) => {
  const { docker, tasks } = await fresh(t);
  const unwanted = new AbortController();
  docker.refuse = (request) => {
    if (request === 'POST /images/create') unwanted.abort();
    return undefined;
  };
  const task = dockerTask();
  await t.rejects(tasks.prepare(task, unwanted.signal), { name: 'AbortError' });
  await tasks.release(task.id);
  await tasks.remove(task.id);
  t.equal(docker.containers.size, 0);
});

test('logs() returns the container log, or the error of the engine', async (t) => {
  const { docker, tasks } = await fresh(t);
  const task = dockerTask({ tty: true });
  await started(tasks, task);
  docker.logBytes = Buffer.from('2026-01-02T03:04:05Z  hello\r\n');
  const hello = { stream: 'stdout', line: 'hello', partial: false };
  t.match(await logRecords(tasks, task.id, { follow: true, tail: 3 }), [hello]);
  t.same(await logRecords(tasks, 'nobody'), []);
  docker.refuse = (request) =>
    request.endsWith('/logs')
      ? [501, { message: 'configured logging driver does not support reading' }]
      : undefined;
  await t.rejects(logRecords(tasks, task.id), {
    message: 'Cannot read the log of the task: configured logging driver does not support reading',
  });
});

test('following the log of a container that has not started yet waits for the container to start', async (t) => {
  const { docker, tasks } = await fresh(t);
  const task = dockerTask({ tty: true });
  await tasks.prepare(task, NEVER_ABORTED);
  docker.logBytes = Buffer.from('2026-01-02T03:04:05Z  hello\r\n');
  const read = logRecords(tasks, task.id, { follow: true });
  await tasks.start(task);
  t.match(await read, [{ line: 'hello' }]);
  const never = dockerTask();
  docker.logBytes = new Uint8Array();
  await tasks.prepare(never, NEVER_ABORTED);
  const empty = logRecords(tasks, never.id, { follow: true });
  await tasks.remove(never.id);
  t.same(await empty, [], 'remove() ends the wait');
});

test('a task that is prepared while another releases its networks keeps them all', async (t) => {
  const { runtime, networks } = await dockerWorld(t);
  const old = dockerTask({}, { attachments: ATTACHMENTS });
  const next = dockerTask({}, { attachments: ATTACHMENTS });
  const other = dockerTask();
  let prepared: Promise<undefined> | undefined;
  const tasks = runtime(async () => {
    prepared ??= tasks.prepare(next, NEVER_ABORTED);
    // These calls outnumber those of a preparation that would not wait.
    for (let call = 0; call < 10; call += 1) await tasks.start(other);
  });
  await tasks.adopt([]);
  for (const task of [old, other]) await started(tasks, task);
  networks.length = 0;
  await tasks.release(old.id);
  await prepared;
  t.same(networks, ['-n1', '+n1', '+n2']);
});

test('after a start without an answer, the engine decides whether a writer runs', async (t) => {
  const now = performance.now.bind(performance);
  let skippedMs = 0;
  performance.now = () => now() + skippedMs;
  t.teardown(() => void Reflect.deleteProperty(performance, 'now'));
  for (const [ReadOnly, hasStarted, hasOutage, expected] of [
    [false, true, true, 'running'],
    [false, false, true, 'NODE_FAULT'],
    [true, true, true, 'NODE_FAULT'],
    [false, false, false, 'START_FAILED'],
  ] as const) {
    const { docker, client, watcher, tasks } = await fresh(t);
    const task = dockerTask({ mounts: [{ Type: 'bind', Source: '/a', Target: '/a', ReadOnly }] });
    const lost = new Promise((disconnected) =>
      watcher.follow({ connected: async () => {}, disconnected, event() {} }),
    );
    client.start = async () => {
      if (hasStarted) Object.assign(docker.named(task.name), { status: 'running', pid: 7 });
      if (hasOutage) await Promise.all([docker.stop(), lost]).then(() => docker.start());
      skippedMs += 120_000;
      throw new EngineError({ code: 'ENGINE_AWAY' }, 'silent for 120 s');
    };
    const result = started(tasks, task).then(
      () => 'running',
      (error) => error.detail.code,
    );
    t.equal(await result, expected);
  }
});
