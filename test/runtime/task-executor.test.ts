import { once } from 'node:events';
import { mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import type { TaskState } from '../../src/protocol/docker/docker-api.ts';
import type { PortAssignment, TaskAssignment } from '../../src/protocol/session-protocol.ts';
import { ProcessRuntime } from '../../src/runtime/process-runtime.ts';
import { TaskExecutor } from '../../src/runtime/task-executor.ts';
import type {
  AdoptedTask,
  FoundProcess,
  LogRecord,
  TaskExit,
  TaskHealth,
  TaskRuntime,
  UnhealthyTask,
} from '../../src/runtime/task-runtime.ts';
import { hasEnded, nextStep } from '../../src/runtime/task-steps.ts';
import { TaskStore } from '../../src/runtime/task-store.ts';
import { logRecords, SYSTEM_CLOCK, scratch, shellTask, untilLogged } from './fixtures.ts';

test('nextStep() chooses a task’s next lifecycle step for each observed and desired state', (t) => {
  for (const [state, running, shutdown] of [
    ['assigned', 'accept', 'stop'],
    ['accepted', 'prepare', 'stop'],
    ['preparing', 'prepare', 'stop'],
    ['ready', 'start', 'stop'],
    ['running', 'watch', 'stop'],
    ['complete', 'rest', 'rest'],
    ['failed', 'rest', 'rest'],
    ['shutdown', 'rest', 'rest'],
    ['rejected', 'rest', 'rest'],
  ] as const) {
    t.equal(nextStep(state, 'running'), running, `${state} to running`);
    t.equal(nextStep(state, 'shutdown'), shutdown, `${state} to shutdown`);
    t.equal(nextStep(state, 'remove'), shutdown, `${state} to remove`);
  }
  t.end();
});

/** Fake runtime and network that record the calls they receive. */
class FakeNode implements TaskRuntime {
  readonly calls: string[] = [];
  readonly failures = new Map<string, Error>();
  found: AdoptedTask[] = [];
  hold: Promise<void> | undefined;
  readonly healthy: PromiseWithResolvers<void> = Promise.withResolvers();
  readonly unhealthy: PromiseWithResolvers<UnhealthyTask> = Promise.withResolvers();
  readonly #exits = new Map<string, PromiseWithResolvers<TaskExit>>();

  exit(taskId: string, exitCode: number | undefined): void {
    this.#exit(taskId).resolve({ exitCode, endedAtMs: 0 });
  }

  #exit(taskId: string): PromiseWithResolvers<TaskExit> {
    const exit = this.#exits.get(taskId) ?? Promise.withResolvers<TaskExit>();
    this.#exits.set(taskId, exit);
    return exit;
  }

  async #call(name: string): Promise<void> {
    this.calls.push(name);
    const failure = this.failures.get(name);
    if (failure !== undefined) throw failure;
  }

  async adopt(): Promise<readonly AdoptedTask[]> {
    return this.found;
  }
  /** True if `prepare` blocks until its signal aborts. */
  isSlow = false;
  async prepare(task: TaskAssignment, signal: AbortSignal): Promise<string> {
    await this.#call('prepare');
    if (this.isSlow && !signal.aborted) await once(signal, 'abort');
    if (this.isSlow) signal.throwIfAborted();
    return `/run/netns/weft-${task.id}`;
  }
  async attach(_task: TaskAssignment, netnsPath: string): Promise<readonly PortAssignment[]> {
    await this.#call(`attach ${netnsPath.split('-')[1]?.slice(0, 4)}`);
    return [];
  }
  async start(): Promise<number> {
    await this.#call('start');
    return 42;
  }
  watchHealth(task: TaskAssignment, isHealthy: boolean): TaskHealth | undefined {
    if (task.healthCheck === undefined) return undefined;
    this.calls.push(`check ${isHealthy ? 'healthy' : 'starting'}`);
    if (isHealthy) this.healthy.resolve();
    const close = () => void this.calls.push('close check');
    return { healthy: this.healthy.promise, unhealthy: this.unhealthy.promise, close };
  }
  exec(): Promise<never> {
    return Promise.reject(new Error('this runtime starts no further commands'));
  }
  wait(taskId: string): Promise<TaskExit> {
    return this.#exit(taskId).promise;
  }
  /** Promise of the wait for the task's ports. Undefined if the task need not wait. */
  listening: Promise<void> | undefined;
  untilListening(): Promise<void> | undefined {
    return this.listening;
  }
  drain(): Promise<void> {
    return this.#call('drain');
  }
  async stop(task: TaskAssignment): Promise<void> {
    await this.#call('stop');
    this.exit(task.id, 143);
  }
  detach(): Promise<void> {
    return this.#call('detach');
  }
  release(): Promise<void> {
    return this.#call('release');
  }
  remove(): Promise<void> {
    return this.#call('remove');
  }
  async *logs(): AsyncGenerator<LogRecord> {
    yield { timestampMs: 0, stream: 'stderr', line: 'exec: no', partial: false };
  }
  processDirectory(pid: number): string {
    return `/proc/${pid}`;
  }

  async close(): Promise<void> {}
}

interface Bench {
  readonly node: FakeNode;
  readonly executor: TaskExecutor;
  readonly directory: string;
  /** Reported statuses, formatted as `state: message, error, pid N, exit N`. */
  readonly reported: string[];
  until(state: TaskState): Promise<void>;
  untilLine(pattern: RegExp): Promise<void>;
}

function newBench(t: Test, directory: string, runtime = 'process'): Bench {
  const node = new FakeNode();
  const reported: string[] = [];
  let check: () => void = () => {};
  const executor = new TaskExecutor({
    clock: SYSTEM_CLOCK,
    log: SILENT_LOG,
    store: new TaskStore({ log: SILENT_LOG }, directory),
    runtimes: { [runtime]: node },
    network: node,
    startHold: () => node.hold,
    report: ({ state, message, error, pid, exitCode }) => {
      const details = [error, pid && `pid ${pid}`, exitCode !== undefined && `exit ${exitCode}`];
      reported.push([`${state}: ${message}`, ...details.filter(Boolean)].join(', '));
      check();
    },
  });
  t.teardown(() => executor.close());
  const untilLine = (pattern: RegExp): Promise<void> =>
    new Promise((resolve) => {
      check = () => {
        if (pattern.test(reported.at(-1) ?? '')) resolve();
      };
      check();
    });
  const until = (state: TaskState) => untilLine(new RegExp(`^${state}:`));
  return { node, executor, directory, reported, until, untilLine };
}

async function openBench(t: Test): Promise<Bench> {
  const directory = await mkdtemp(join(tmpdir(), 'weft-test-'));
  t.teardown(() => rm(directory, { recursive: true, force: true }));
  const bench = newBench(t, directory);
  await bench.executor.restore();
  return bench;
}

const STARTED = [
  'accepted: accepted',
  'preparing: preparing',
  'ready: prepared',
  'starting: starting',
  'running: started, pid 42',
];

test('a task runs, is drained, stopped and removed, in this order', async (t) => {
  const { node, executor, reported, until, directory } = await openBench(t);
  const task = shellTask('');
  executor.assign([task]);
  executor.assign([task]);
  await until('running');
  executor.assign([{ ...task, desiredState: 'shutdown' }]);
  await until('shutdown');
  t.same(reported, [...STARTED, 'shutdown: shutdown, pid 42, exit 143']);
  executor.assign([task]);
  t.match(
    executor.statuses(),
    [{ taskId: task.id, state: 'shutdown' }],
    'a stopped task never restarts',
  );
  t.same(await readdir(directory), [`${task.id}.json`]);
  await executor.removeAll();
  t.same(node.calls, [
    ...['prepare', 'attach task', 'start'],
    ...['drain', 'stop', 'detach', 'release', 'remove'],
  ]);
  t.same(executor.statuses(), []);
  t.same(await readdir(directory), []);
});

test('no task starts on a held host, where it can still be removed', async (t) => {
  const { node, executor, until } = await openBench(t);
  const hold = Promise.withResolvers<void>();
  node.hold = hold.promise;
  executor.assign([shellTask('')]);
  await until('ready');
  await setImmediate();
  await executor.removeAll();
  t.notOk(node.calls.includes('start'));
  executor.assign([shellTask('')]);
  await until('ready');
  node.hold = undefined;
  hold.resolve();
  await until('running');
});

test('a halt drains and stops the tasks, and starts no further one', async (t) => {
  const { node, executor, until } = await openBench(t);
  const task = shellTask('');
  executor.assign([task]);
  await until('running');
  executor.halt();
  executor.assign([task, { ...task, id: 'later' }]);
  await until('shutdown');
  t.same(node.calls, ['prepare', 'attach task', 'start', 'drain', 'stop', 'detach', 'release']);
  t.equal(executor.statuses().length, 1);
  t.match(executor.statuses(), [{ isNodeFault: true }]);
});

test('a task’s exit is reported with its reason, after its network interfaces are removed', async (t) => {
  for (const [exitCode, expected] of [
    [0, 'complete: finished, pid 42, exit 0'],
    [3, 'failed: started, task: non-zero exit (3), pid 42, exit 3'],
    [127, 'failed: started, task: non-zero exit (127): exec: no, pid 42, exit 127'],
    [undefined, 'failed: started, task: exited while unsupervised, its exit code is lost, pid 42'],
  ] as const) {
    const { node, executor, reported, until } = await openBench(t);
    const task = shellTask('');
    executor.assign([task]);
    await until('running');
    node.exit(task.id, exitCode);
    await until(exitCode === 0 ? 'complete' : 'failed');
    const notice = exitCode ? [`running: started, pid 42, exit ${exitCode}`] : [];
    t.same(reported, [...STARTED, ...notice, expected]);
    t.same(node.calls.slice(-2), ['detach', 'release']);
  }
});

test("a task's long error message is shortened to 1,024 characters, keeping the end of the message", async (t) => {
  const { node, executor, until } = await openBench(t);
  const task = shellTask('');
  node.failures.set('prepare', new Error(`Cannot start ${'x'.repeat(100_000)}: no such file`));
  executor.assign([task]);
  await until('rejected');
  const [status] = executor.statuses();
  t.match(status?.error, /^Cannot start x+…x+: no such file$/);
  t.equal(status?.error?.length, 1_024);
});

test('a task that cannot run is rejected or failed with the reason, and cleaned up', async (t) => {
  for (const [call, reports] of [
    ['prepare', [...STARTED.slice(0, 2), 'rejected: preparing, no such thing']],
    ['attach task', [...STARTED.slice(0, 2), 'rejected: preparing, no such thing']],
    ['start', [...STARTED.slice(0, 4), 'failed: starting, no such thing']],
  ] as const) {
    const { node, executor, reported, until } = await openBench(t);
    node.failures.set(call, new Error('no such thing'));
    executor.assign([shellTask('')]);
    await until(call === 'start' ? 'failed' : 'rejected');
    t.same(reported, reports);
    t.same(node.calls.slice(-2), ['detach', 'release']);
  }
  const { executor, reported, until } = await openBench(t);
  executor.assign([shellTask('', { runtime: 'docker' })]);
  await until('rejected');
  t.match(reported.at(-1), /this node has no docker runtime/);
});

test('a task still shuts down if draining its connections, detaching its networks or freeing its resources fails', async (t) => {
  const { node, executor, until } = await openBench(t);
  for (const call of ['drain', 'detach', 'release']) node.failures.set(call, new Error('no'));
  const task = shellTask('');
  executor.assign([task]);
  await until('running');
  executor.assign([{ ...task, desiredState: 'shutdown' }]);
  await until('shutdown');
  t.same(node.calls.slice(-4), ['drain', 'stop', 'detach', 'release']);
});

test('a process waits for a stopping predecessor, also one that the leader has forgotten', async (t) => {
  for (const [desiredState, overrides, waits] of [
    [undefined, { serviceId: 'created again' }, true],
    ['shutdown', {}, true],
    ['running', {}, false],
    ['remove', {}, false],
    [undefined, { slot: 2 }, false],
    [undefined, { serviceName: 'other' }, false],
    ['shutdown', { startsFirst: true }, false],
  ] as const) {
    const { node, executor, reported, until, untilLine } = await openBench(t);
    const old = shellTask('');
    node.stop = async () => {};
    executor.assign([old]);
    await until('running');
    reported.length = 0;
    executor.assign([
      shellTask('', overrides),
      ...(desiredState ? [{ ...old, desiredState }] : []),
    ]);
    await untilLine(/waiting|^running/);
    t.equal(
      reported.at(-1),
      waits ? `preparing: preparing, waiting for ${old.name} to stop` : STARTED[4],
    );
    if (!waits) continue;
    node.exit(old.id, 0);
    await until('running');
    t.same(reported.slice(-5), ['shutdown: shutdown, pid 42, exit 0', ...STARTED.slice(1)]);
  }
});

test('an adopted task whose network is gone gets its grace period, and delays no restore', async (t) => {
  const first = await openBench(t);
  const task = shellTask('');
  first.executor.assign([task]);
  await first.until('running');
  first.executor.close();
  const { node, executor, reported, until } = newBench(t, first.directory);
  node.found = [{ taskId: task.id, state: 'running', pid: 42, netnsPath: 'weft-task' }];
  node.failures.set('attach task', new Error('no such network'));
  node.stop = async () => void node.calls.push('stop');
  await executor.restore();
  t.same(node.calls, ['attach task', 'stop']);
  node.exit(task.id, 0);
  await until('failed');
  t.same(reported, ['failed: started, no such network, pid 42']);
});

test('a task whose desired state is remove never starts', async (t) => {
  const { node, executor, reported, until } = await openBench(t);
  const task = shellTask('', { desiredState: 'remove' });
  executor.assign([task]);
  await until('shutdown');
  t.same(reported, ['shutdown: shutdown']);
  t.notOk(node.calls.includes('start'));
  t.match(
    executor.statuses(),
    [{ state: 'shutdown' }],
    'the status remains while the task is assigned',
  );
});

const CHECK = {
  argv: ['true'],
  intervalMs: 1,
  timeoutMs: 1,
  retries: 1,
  startPeriodMs: 0,
  startIntervalMs: 1,
};

/** Returns the details of an unhealthy task whose last check wrote `output`. */
function unhealthyTask(output: string): UnhealthyTask {
  return { output, results: [{ exitCode: 1, output }] };
}

test('a shutdown aborts the preparation of a task', async (t) => {
  const { node, executor, until, reported } = await openBench(t);
  node.isSlow = true;
  const task = shellTask('');
  executor.assign([task]);
  await until('preparing');
  executor.assign([{ ...task, desiredState: 'shutdown' }]);
  await until('shutdown');
  t.equal(reported.at(-1), 'shutdown: shutdown', 'the abort is not a failure');
});

test('a task with a health check stays in the starting state until it is healthy', async (t) => {
  const { node, executor, reported, until } = await openBench(t);
  const task = shellTask('', { healthCheck: CHECK });
  executor.assign([task]);
  await until('starting');
  while (!node.calls.includes('check starting')) await setImmediate();
  executor.assign([task]); // A repeated assignment must not start the task again.
  node.healthy.resolve();
  await until('running');
  t.same(reported, [
    ...STARTED.slice(0, 4),
    'starting: starting, pid 42',
    'running: started, pid 42',
  ]);
  node.unhealthy.resolve(unhealthyTask('\n HTTP 500 \nmore\n'));
  await until('failed');
  t.equal(
    reported.at(-1),
    'failed: started, task: non-zero exit (143): dockerexec: unhealthy container: HTTP 500, pid 42, exit 143',
  );
  t.same(node.calls, [
    ...['prepare', 'attach task', 'start', 'check starting'],
    ...['close check', 'drain', 'stop', 'close check', 'detach', 'release'],
  ]);
});

test("a task stays in the starting state until it listens on its service's ports", async (t) => {
  for (const task of [shellTask(''), shellTask('', { healthCheck: CHECK })]) {
    const { node, executor, reported, until } = await openBench(t);
    const listening = Promise.withResolvers<void>();
    node.listening = listening.promise;
    node.healthy.resolve();
    executor.assign([task]);
    while (!reported.at(-1)?.includes('pid 42')) await setImmediate();
    t.equal(reported.at(-1), 'starting: starting, pid 42');
    listening.resolve();
    await until('running');
  }
});

test('a task that never becomes healthy fails without being drained', async (t) => {
  const { node, executor, reported, until } = await openBench(t);
  executor.assign([shellTask('', { healthCheck: CHECK })]);
  await until('starting');
  node.unhealthy.resolve(unhealthyTask(''));
  await until('failed');
  t.match(reported.at(-1), /^failed: starting, .*\(143\): dockerexec: unhealthy container, pid/);
  t.notOk(node.calls.includes('drain'));

  const ended = await openBench(t);
  const task = shellTask('', { healthCheck: CHECK });
  ended.executor.assign([task]);
  await ended.until('starting');
  while (!ended.node.calls.includes('check starting')) await setImmediate();
  ended.node.exit(task.id, 3);
  await ended.until('failed');
  t.match(ended.reported.at(-1), 'failed: starting, task: non-zero exit (3)');
});

test('a shutdown stops a task that is not healthy yet', async (t) => {
  const { node, executor, reported, until } = await openBench(t);
  const task = shellTask('', { healthCheck: CHECK });
  executor.assign([task]);
  await until('starting');
  while (!node.calls.includes('check starting')) await setImmediate();
  executor.assign([{ ...task, desiredState: 'shutdown' }]);
  await until('shutdown');
  t.match(reported.at(-1), 'shutdown: shutdown, pid 42, exit 143');
  t.same(node.calls.slice(-5), ['close check', 'stop', 'close check', 'detach', 'release']);
});

test('restore() resumes health checks after an agent restart and preserves a task’s running or starting state', async (t) => {
  for (const wasHealthy of [true, false]) {
    const before = await openBench(t);
    const task = shellTask('', { healthCheck: CHECK });
    before.executor.assign([task]);
    await before.until('starting');
    while (!before.node.calls.includes('check starting')) await setImmediate();
    if (wasHealthy) {
      before.node.healthy.resolve();
      await before.until('running');
    }
    before.executor.close();
    const next = newBench(t, before.directory);
    const netnsPath = `/run/netns/weft-${task.id}`;
    next.node.found = [{ state: 'running', pid: 43, taskId: task.id, netnsPath }];
    await next.executor.restore();
    t.same(next.node.calls, ['attach task', `check ${wasHealthy ? 'healthy' : 'starting'}`]);
    if (!wasHealthy) {
      t.same(next.reported, ['starting: starting, pid 43']);
      next.node.healthy.resolve();
    }
    await next.until('running');
    t.equal(next.reported.at(-1), 'running: started, pid 43');
    t.notOk(next.node.calls.includes('start'));
  }
});

/** Drives one task to `running`, then closes the executor without cleanup, like a killed agent. */
async function leaveRunning(t: Test): Promise<{ task: TaskAssignment; directory: string }> {
  const { executor, until, directory } = await openBench(t);
  const task = shellTask('');
  executor.assign([task]);
  await until('running');
  executor.close();
  return { task, directory };
}

test('restore() reports the state of a task from a previous agent without restarting the task', async (t) => {
  for (const [found, expected, calls] of [
    [{ state: 'running', pid: 43 }, 'running: started, pid 43', ['attach task']],
    [
      { state: 'ended', exit: { exitCode: 0, endedAtMs: 0 } },
      'complete: finished, pid 42, exit 0',
      ['detach', 'release'],
    ],
    [
      { state: 'prepared' },
      'failed: started, task: exited while unsupervised, its exit code is lost, pid 42',
      ['detach', 'release'],
    ],
  ] as const) {
    const { task, directory } = await leaveRunning(t);
    const next = newBench(t, directory);
    next.node.found = [{ ...found, taskId: task.id, netnsPath: `/run/netns/weft-${task.id}` }];
    await next.executor.restore();
    const [state = 'running'] = expected.split(':');
    await next.until(state as TaskState);
    t.same(next.reported, [expected], `the process was ${found.state}`);
    t.same(next.node.calls, calls, 'it is not started again');
  }
});

test('a task that a reboot has ended says so at once, whatever its exit code', async (t) => {
  for (const found of [
    { state: 'ended', exit: { exitCode: 255, endedAtMs: 0 } },
    { state: 'ended', exit: { exitCode: 0, endedAtMs: 0 } },
    { state: 'running', pid: 42 }, // The engine has not started yet.
  ] as const) {
    const { task, directory } = await leaveRunning(t);
    const path = join(directory, `${task.id}.json`);
    await writeFile(path, (await readFile(path, 'utf8')).replace('"bootId":"', '$&earlier-'));
    const next = newBench(t, directory);
    next.node.found = [{ ...found, taskId: task.id, netnsPath: `/run/netns/weft-${task.id}` }];
    await next.executor.restore();
    t.same(next.reported, ['failed: started, task: the node restarted, pid 42']);
    t.match(next.executor.statuses(), [{ isNodeFault: true }]);
  }
});

test('restore() returns while the engine hangs, and a task ends only after its container', async (t) => {
  const keepAlive = setInterval(() => {}, 60_000); // In place of the engine's connection.
  t.teardown(() => clearInterval(keepAlive));
  const { task, directory } = await leaveRunning(t);
  const path = join(directory, `${task.id}.json`);
  const saved = (await readFile(path, 'utf8')).replace('"runtime":"process"', '"runtime":"docker"');
  await writeFile(path, saved.replace('"bootId":"', '$&earlier-'));
  const { node, executor, reported, until } = newBench(t, directory, 'docker');
  const killed = Promise.withResolvers<void>();
  node.release = () => killed.promise;
  node.found = [{ state: 'running', pid: 42, taskId: task.id, netnsPath: undefined }];
  await executor.restore();
  t.same(reported, []);
  killed.resolve();
  await until('failed');
});

test('restore() keeps the time of a start, and reports the time of an exit meanwhile', async (t) => {
  const { task, directory } = await leaveRunning(t);
  const [record] = await new TaskStore({ log: SILENT_LOG }, directory).list();
  const startedAtMs = record!.status.timestampMs;
  const timeAfterRestart = async (found: FoundProcess): Promise<number | undefined> => {
    while (Date.now() < startedAtMs + 2) await setImmediate();
    const { node, executor } = newBench(t, directory);
    node.found = [{ ...found, taskId: task.id, netnsPath: `/run/netns/weft-${task.id}` }];
    await executor.restore();
    const [status] = executor.statuses();
    executor.close();
    return status?.timestampMs;
  };
  t.equal(await timeAfterRestart({ state: 'running', pid: 42 }), startedAtMs);
  const exit = { exitCode: 1, endedAtMs: startedAtMs + 1 };
  t.equal(await timeAfterRestart({ state: 'ended', exit }), exit.endedAtMs);
});

test('restore() skips unreadable task state files and removes tasks without a state file', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'weft-test-'));
  t.teardown(() => rm(directory, { recursive: true, force: true }));
  await writeFile(join(directory, 'broken.json'), '{"assignment":');
  await writeFile(join(directory, 'other.json'), '{}');
  const { node, executor } = newBench(t, directory);
  node.found = [
    { taskId: 'broken', netnsPath: '/run/netns/weft-broken', state: 'running', pid: 9 },
  ];
  await executor.restore();
  t.same(node.calls, ['remove']);
  t.same(executor.statuses(), []);
});

test('TaskExecutor starts, fails and stops real processes through ProcessRuntime', {
  skip: process.getuid?.() !== 0 && 'needs root',
}, async (t) => {
  const { directory, netnsPrefix } = await scratch(t);
  const runtime = new ProcessRuntime(
    { clock: SYSTEM_CLOCK, log: SILENT_LOG },
    { stateDirectory: join(directory, 'processes'), netnsPrefix },
  );
  t.teardown(() => runtime.close());
  const ended = new Map<string, (line: string) => void>();
  const executor = new TaskExecutor({
    clock: SYSTEM_CLOCK,
    log: SILENT_LOG,
    store: new TaskStore({ log: SILENT_LOG }, join(directory, 'tasks')),
    runtimes: { process: runtime },
    network: { attach: async () => [], drain: async () => {}, detach: async () => {} },
    report: ({ taskId, state, error }) => {
      if (hasEnded(state)) ended.get(taskId)?.(`${state} ${error ?? ''}`);
    },
  });
  t.teardown(() => executor.close());
  await executor.restore();
  const end = ({ id }: TaskAssignment): Promise<string> =>
    new Promise((resolve) => ended.set(id, resolve));
  const missing = shellTask('', { argv: ['no-such-command'] });
  const failing = shellTask('exit 2');
  const unexecutable = join(directory, 'unexecutable');
  await writeFile(unexecutable, '#!/no/such/interpreter\n', { mode: 0o755 });
  const malformed = shellTask('', { argv: [unexecutable] });
  const server = shellTask('echo up; exec sleep 1000');
  const tasks = [missing, failing, malformed, server];
  const ends = tasks.map(end);
  executor.assign(tasks);
  t.equal(
    await ends[0],
    'rejected Cannot start "no-such-command": no such file on this node or in PATH',
  );
  t.equal(await ends[1], 'failed task: non-zero exit (2)');
  t.match(await ends[2], /^failed task: non-zero exit \(127\): .*unexecutable.*No such file/);
  await untilLogged(runtime, server.id, 'up');
  t.match(await logRecords(runtime, server.id), [{ line: 'up' }]);
  executor.assign(tasks.map((task) => ({ ...task, desiredState: 'shutdown' })));
  t.equal(await ends[3], 'shutdown ');
  await executor.removeAll();
  t.same(await readdir(join(directory, 'processes')), []);
  t.same(await readdir(join(directory, 'tasks')), []);
});
