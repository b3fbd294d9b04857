// Tests what a node makes of containers that the engine has stopped, or that the leader has forgotten.

import { EventEmitter, once } from 'node:events';
import { dirname, join } from 'node:path';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import { Engine } from '../../src/io/docker/engine.ts';
import { EngineClient } from '../../src/io/docker/engine-client.ts';
import { EngineWatcher } from '../../src/io/docker/engine-watcher.ts';
import type { Mount } from '../../src/protocol/docker/container-spec.ts';
import type { TaskAssignment } from '../../src/protocol/session-protocol.ts';
import { TaskExecutor } from '../../src/runtime/task-executor.ts';
import { hasEnded } from '../../src/runtime/task-steps.ts';
import { TaskStore } from '../../src/runtime/task-store.ts';
import {
  type DockerWorld,
  dockerTask,
  dockerWorld,
  OWNER_LABELS,
} from './docker/docker-fixtures.ts';
import { SYSTEM_CLOCK } from './fixtures.ts';

const DATA: Mount = { Type: 'volume', Source: 'data', Target: '/data' };
const LOG: Mount = { Type: 'volume', Source: 'log', Target: '/log' };
const BIND: Mount = { Type: 'bind', Source: '/srv/db', Target: '/data' };
const RARE_PINGS = { intervalMs: 600_000, timeoutMs: 600_000 };
const STOPPED = { state: 'failed', error: 'task: stopped by the engine', isNodeFault: true };

function taskOf(place: string, ...mounts: Mount[]): TaskAssignment {
  const [serviceName = '', slot] = place.split('.');
  const task = dockerTask({ mounts }, { serviceName, slot: Number(slot) });
  return { ...task, name: `${place}.${task.id}` };
}

/** Starts an agent's executor. Its drains never end, so a stopping task runs until the test ends it. */
async function startNode(t: Test, world: DockerWorld, isWithdrawn = () => false) {
  const reports = new EventEmitter();
  const docker = world.runtime();
  const executor = new TaskExecutor({
    clock: SYSTEM_CLOCK,
    log: SILENT_LOG,
    store: new TaskStore({ log: SILENT_LOG }, join(dirname(world.docker.socketPath), 'tasks')),
    runtimes: { docker },
    network: { attach: async () => [], drain: () => new Promise(() => {}), detach: async () => {} },
    report: () => reports.emit('status'),
    isWithdrawn,
  });
  t.teardown(() => executor.close());
  await executor.restore();
  const until = async ({ id }: TaskAssignment, ...states: string[]) => {
    for (;;) {
      const status = executor.statuses().find(({ taskId }) => taskId === id)!;
      if (hasEnded(status.state) || states.includes(status.error ? 'waiting' : status.state))
        return status;
      await once(reports, 'status');
    }
  };
  const run = async (...tasks: TaskAssignment[]) => {
    executor.assign(tasks);
    return await Promise.all(tasks.map((task) => until(task, 'running', 'waiting')));
  };
  const close = async () => {
    executor.close();
    await docker.close();
  };
  return { run, until, close };
}

test('a stop by the engine is no result, but a kill or an exit after a reload is', async (t) => {
  const world = await dockerWorld(t);
  const node = await startNode(t, world);
  const cases = [
    [dockerTask(), 15, 0, { ...STOPPED, exitCode: undefined }],
    [dockerTask({ stopSignal: 'SIGQUIT' }), 3, 137, { ...STOPPED, exitCode: 137 }],
    [dockerTask(), 9, 137, { state: 'failed', isNodeFault: undefined }],
    [dockerTask(), 1, 0, { state: 'complete', isNodeFault: undefined }],
  ] as const;
  await node.run(...cases.map(([task]) => task));
  for (const [task, signal, exitCode, expected] of cases) {
    // The inspection that this event causes finds the exit before the signal's event is handled.
    world.docker.happened('unpause', world.docker.named(task.name));
    world.docker.happened('kill', world.docker.named(task.name), { signal: String(signal) });
    world.docker.end(world.docker.named(task.name), exitCode);
    t.match(await node.until(task), expected, `signal ${signal}`);
  }
});

test('an unseen exit is a result only if the engine cannot have caused it', async (t) => {
  for (const [away, hasLiveRestore, expected] of [
    ['engine', false, STOPPED],
    ['engine', true, { state: 'complete' }],
    ['agent', false, { state: 'complete' }],
    ['both', false, STOPPED],
    ['both', true, { state: 'complete' }],
  ] as const) {
    const world = await dockerWorld(t);
    const { docker } = world;
    docker.hasLiveRestore = hasLiveRestore;
    let node = await startNode(t, world);
    const task = dockerTask();
    await node.run(task);
    await (away === 'engine' ? docker.stop() : node.close());
    Object.assign(docker.named(task.name), { status: 'exited', pid: 0 });
    if (away === 'both') docker.startedAt = '2026-01-03T00:00:00Z';
    if (away === 'engine') await docker.start();
    else node = await startNode(t, world);
    t.match(await node.until(task), expected, `${away} away, live restore ${hasLiveRestore}`);
  }
});

test('a task waits for each unwanted writer, and for no other', async (t) => {
  for (const [old, desiredState, next, contested] of [
    [taskOf('db.1', DATA), 'remove', taskOf('other.1', LOG, DATA), 'volume data'],
    [taskOf('db.1', DATA), 'shutdown', taskOf('db.1', DATA), 'volume data'],
    [taskOf('db.1', BIND), 'remove', taskOf('db.1', { ...BIND, Source: '/srv/db/' }), '/srv/db/'],
    [taskOf('db.1', DATA), 'running', taskOf('db.1', DATA)],
    [taskOf('db.12', DATA), 'shutdown', taskOf('db.1', DATA)],
    [taskOf('db.1', BIND), 'remove', taskOf('other.1', BIND)],
    [taskOf('db.1', LOG, { ...DATA, ReadOnly: true }), 'remove', taskOf('db.1', DATA)],
  ] as const) {
    const world = await dockerWorld(t);
    const node = await startNode(t, world);
    await node.run(old);
    const [status] = await node.run(next, { ...old, desiredState });
    const reason = `waiting for container ${old.name} to stop, because it can write to ${contested}`;
    t.equal(status?.error, contested && reason);
    t.equal(world.docker.named(next.name).status, contested ? 'created' : 'running');
    if (contested) world.docker.end(world.docker.named(old.name), 0);
    t.match(await node.until(next, 'running'), { state: 'running', error: undefined });
  }
});

test('containers of an earlier identity get their grace period, and foreign ones stay', async (t) => {
  const world = await dockerWorld(t);
  const { docker } = world;
  const add = (name: string, labels: object, ...Mounts: Mount[]) => {
    const Labels = {
      ...OWNER_LABELS,
      'com.docker.swarm.node.id': 'earlier',
      'com.docker.swarm.task.name': name,
      'weft.task': name,
      ...labels,
    };
    return docker.add(
      name,
      { Image: 'x', Labels, StopTimeout: 40, HostConfig: { Mounts } },
      'running',
    );
  };
  add('db.1.a', {}, DATA);
  const copy = add('committed', { 'com.docker.swarm.task.name': 'db.1.a' }, DATA);
  const foreign = add('db.1.b', { 'weft.cluster': 'another' }, LOG);
  const node = await startNode(t, world);
  await docker.untilRemoved('db.1.a');
  t.same(docker.stops, ['40']);
  const [first, second] = [taskOf('db.1', DATA), taskOf('db.2', LOG)];
  t.match(await node.run(first, second), [{ state: 'running' }, { error: 'container db.1.b' }]);
  t.same([copy.status, foreign.status], ['running', 'running']);
  await node.run(first, { ...second, desiredState: 'shutdown' });
  t.match(await node.until(second), { state: 'shutdown', error: undefined });
});

test('a container that somebody starts again makes way for its successor', async (t) => {
  const world = await dockerWorld(t);
  const node = await startNode(t, world);
  const [old, next] = [taskOf('db.1', DATA), taskOf('db.1', DATA)];
  await node.run(old);
  const container = world.docker.named(old.name);
  world.docker.end(container, 0);
  await node.until(old);
  await world.client.start(container.id);
  await node.run(old, next);
  t.match(await node.until(next, 'running'), { state: 'running' });
  t.equal(container.status, 'exited');
});

test('a task that the leader has taken back never starts', async (t) => {
  const world = await dockerWorld(t);
  const node = await startNode(t, world, () => true);
  const task = dockerTask();
  t.match(await node.run(task), [{ state: 'shutdown' }]);
  t.equal(world.docker.named(task.name).status, 'created');
});

test('the watcher tells a hung engine from one that has exited, each time', async (t) => {
  const { docker } = await dockerWorld(t);
  const client = new EngineClient(new Engine(docker.socketPath, '/nonexistent'));
  const deps = { client, clock: SYSTEM_CLOCK, log: SILENT_LOG };
  const pings = { intervalMs: 5, timeoutMs: 60_000 };
  const watcher = new EngineWatcher(deps, { ping: pings, pingRuntime: RARE_PINGS });
  t.teardown(() => watcher.close());
  const seen = new EventEmitter();
  watcher.follow({
    connected: async () => void seen.emit('connected'),
    disconnected: (hangs) => seen.emit('disconnected', hangs),
    event() {},
  });
  watcher.start();
  for (const hangs of [true, true, false]) {
    await once(seen, 'connected');
    t.equal(watcher.isAway, false);
    const lost = once(seen, 'disconnected');
    pings.timeoutMs = hangs ? 20 : 60_000;
    if (hangs) docker.hangs = true;
    else await docker.stop();
    t.same(await lost, [hangs]);
    t.equal(watcher.isAway, true);
    docker.hangs = false;
  }
});

test('an engine that answers pings is away for as long as its containerd hangs', async (t) => {
  const { docker } = await dockerWorld(t);
  const client = new EngineClient(new Engine(docker.socketPath, '/nonexistent'));
  const watcher = new EngineWatcher(
    { client, clock: SYSTEM_CLOCK, log: SILENT_LOG },
    { ping: RARE_PINGS, pingRuntime: { intervalMs: 5, timeoutMs: 5 } },
  );
  t.teardown(() => watcher.close());
  const answers = [false, false, true, false, true, true];
  const wasAway: boolean[] = [];
  const done = Promise.withResolvers<boolean[]>();
  client.pingRuntime = async (signal) => {
    if (wasAway.push(watcher.isAway) === answers.length) done.resolve([...wasAway]);
    if (answers[wasAway.length - 1] === false) await once(signal, 'abort');
  };
  watcher.start();
  t.same(await done.promise, [false, true, true, false, true, false]);
});
