import { readdir, readFile, readlink, rm, stat, symlink, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import { processesInNetns } from '../../src/io/linux/netns.ts';
import type { FileAssignment, TaskAssignment } from '../../src/protocol/session-protocol.ts';
import { ProcessRuntime } from '../../src/runtime/process-runtime.ts';
import type { ResolverText } from '../../src/runtime/task-confinement.ts';
import { controlGroups, mountsBelow } from '../support/lab/leftovers.ts';
import {
  logRecords,
  type Scratch,
  SYSTEM_CLOCK,
  scratch,
  shellTask,
  untilLogged,
} from './fixtures.ts';

if (process.getuid?.() !== 0) {
  test(
    'ProcessRuntime applies resource limits and mounts secrets and configs',
    { skip: 'needs root' },
    (t) => t.end(),
  );
  process.exit();
}

/** Data of the test secrets and configs, by id. */
const CONTENTS = new Map<string, Uint8Array>([
  ['password', Buffer.from('hunter2\n')],
  ['large', Buffer.alloc(500 * 1024, 'x')],
  ['script', Buffer.from('#!/bin/sh\necho "run by $0"\n')],
]);

function newRuntime({ directory, netnsPrefix }: Scratch, resolver?: ResolverText): ProcessRuntime {
  const content = (id: string) => CONTENTS.get(id);
  const deps = { clock: SYSTEM_CLOCK, log: SILENT_LOG, content, ...(resolver && { resolver }) };
  return new ProcessRuntime(deps, { stateDirectory: join(directory, 'tasks'), netnsPrefix });
}

async function openRuntime(
  t: Test,
  resolver?: ResolverText,
): Promise<{ runtime: ProcessRuntime; place: Scratch }> {
  const place = await scratch(t);
  const runtime = newRuntime(place, resolver);
  t.teardown(() => runtime.close());
  await runtime.adopt();
  return { runtime, place };
}

function file(path: string, overrides: Partial<FileAssignment> = {}): FileAssignment {
  const owner = { uid: 0, gid: 0, mode: 0o444 };
  return { kind: 'secret', contentId: 'password', name: 'password', path, ...owner, ...overrides };
}

/** Runs a task until it exits. Returns its stdout lines, stderr lines and exit status. */
async function runToEnd(runtime: ProcessRuntime, task: TaskAssignment) {
  await runtime.prepare(task);
  await runtime.start(task);
  const exit = await runtime.wait(task.id);
  await runtime.release(task.id);
  const records = await logRecords(runtime, task.id);
  const lines = (stream: string) =>
    records.filter((record) => record.stream === stream).map((record) => record.line);
  return { lines: lines('stdout'), errors: lines('stderr'), exit };
}

/** Checks whether a path exists on the host. */
async function exists(path: string): Promise<boolean> {
  return await stat(path).then(
    () => true,
    () => false,
  );
}

test('secrets and configs appear in the task with their owner and mode, but not on the host', async (t) => {
  const { runtime, place } = await openRuntime(t);
  const before = await readdir('/');
  const { directory } = place;
  await writeFile(join(directory, 'existing'), 'of the host\n');
  await symlink(directory, join(directory, 'link'));
  const files = [
    file('/run/secrets/password', { uid: 65_534, gid: 1, mode: 0o400 }),
    file('/weft-test-config', { kind: 'config' }),
    file('/etc/weft-test/deep/password'),
    file(join(directory, 'existing')),
    file(join(directory, 'link', 'through')),
    file('/etc/../weft-test-dots'),
  ];
  const paths = [...files.map(({ path }) => path), join(directory, 'through')];
  const script = `for file in ${paths.join(' ')}; do cat $file; done
    stat -c '%u %g %a' /run/secrets/password; ls /run/secrets; pwd
    echo changed >/weft-test-config; echo $?
    echo to the host >${directory}/tasks/written`;
  const task = shellTask(script, { files, directory: '/usr/lib' });
  const { lines, errors, exit } = await runToEnd(runtime, task);
  t.match(exit, { exitCode: 0 });
  t.same(lines, [...paths.map(() => 'hunter2'), ...['65534 1 400', 'password', '/usr/lib', '2']]);
  t.match(errors, [/weft-test-config: Read-only file system/]);
  t.equal(await readFile(join(directory, 'existing'), 'utf8'), 'of the host\n');
  t.equal(await readFile(join(directory, 'tasks', 'written'), 'utf8'), 'to the host\n');
  for (const path of ['/weft-test-config', '/etc/weft-test', '/weft-test-dots']) {
    t.notOk(await exists(path), `${path} is not on the host`);
  }
  t.notOk(await exists(join(directory, 'through')));
  t.same(await readdir('/'), before);
});

test('a secret with a private file mode is readable only by its owner, and a task can execute a config', async (t) => {
  const { runtime } = await openRuntime(t);
  const umask = process.umask(0o077);
  t.teardown(() => process.umask(umask));
  const secret = file('/run/secrets/deep/own', { uid: 65_534, mode: 0o400 });
  const other = file('/run/secrets/other', { mode: 0o400 });
  const task = shellTask('cat /run/secrets/deep/own; cat /run/secrets/other', {
    files: [secret, other],
    user: 'nobody',
  });
  const { lines, errors } = await runToEnd(runtime, task);
  t.same(lines, ['hunter2']);
  t.match(errors, [/other: Permission denied/]);

  const script = file('/weft-test-entry.sh', { kind: 'config', contentId: 'script', mode: 0o555 });
  const command = shellTask('', { argv: ['/weft-test-entry.sh'], files: [script] });
  t.same((await runToEnd(runtime, command)).lines, ['run by /weft-test-entry.sh']);
});

test('a task can read 1,000 small and 20 large secrets', async (t) => {
  const { runtime } = await openRuntime(t);
  const configs = Array.from({ length: 1_000 }, (_, index) =>
    file(index % 2 === 0 ? `/weft-test-${index}` : `/etc/weft-test/${index}`),
  );
  const large = Array.from({ length: 20 }, (_, index) =>
    file(`/run/secrets/large${index}`, { contentId: 'large' }),
  );
  const script = `cat /weft-test-* /etc/weft-test/* | wc -l; cat /run/secrets/* | wc -c`;
  const task = shellTask(script, { files: [...configs, ...large] });
  t.same((await runToEnd(runtime, task)).lines, ['1000', String(20 * 500 * 1024)]);
});

test('prepare() rejects invalid resource limits and file paths with the reason', async (t) => {
  const { runtime, place } = await openRuntime(t);
  const { directory } = place;
  await symlink('/no/such/place', join(directory, 'dangling'));
  await symlink('loop', join(directory, 'loop'));
  const wrong = (path: string, reason: string | RegExp) =>
    [{ files: [file(path)] }, { code: 'FILE_REFUSED', what: 'secret password', reason }] as const;
  for (const [overrides, detail] of [
    wrong('/etc', 'a directory is there'),
    wrong('/etc/passwd/x', 'its parent is not a directory'),
    wrong('/proc/weft-test', "/proc is the kernel's own"),
    wrong('/sys/fs/weft-test', /kernel's own/),
    wrong('relative', 'it is no absolute path'),
    wrong(join(directory, 'dangling'), /is a symbolic link that leads nowhere/),
    wrong(join(directory, 'dangling', 'x'), /is a symbolic link that leads nowhere/),
    wrong(join(directory, 'loop'), /is a symbolic link that leads nowhere/),
    wrong(`/${'x'.repeat(300)}`, 'its name is too long'),
    [
      { files: [file('/run/secrets/a'), file('/run/secrets/a')] },
      { code: 'FILE_REFUSED', path: '/run/secrets/a', reason: 'another secret or config is there' },
    ],
    [
      { files: [file('/run/secrets/a'), file('/run/secrets/a/b')] },
      { code: 'FILE_REFUSED', path: '/run/secrets/a/b' },
    ],
    [
      { files: [file('/x', { contentId: 'forgotten' })] },
      { code: 'CONTENT_NOT_FOUND', kind: 'secret', name: 'password' },
    ],
    [
      { ulimits: [{ name: 'files', soft: 1, hard: 1 }] },
      { code: 'BAD_ULIMIT', name: 'files', reason: 'there is no such limit' },
    ],
    [
      { ulimits: [{ name: 'nofile', soft: 2, hard: 1 }] },
      { code: 'BAD_ULIMIT', reason: 'the soft limit NOFILE cannot exceed the hard limit' },
    ],
    [{ limits: { memoryBytes: -5 } }, { code: 'LIMIT_REFUSED', reason: /^Cannot limit memory: / }],
  ] as const) {
    const task = shellTask('true', overrides);
    await t.rejects(runtime.prepare(task), { name: 'RuntimeError', detail });
    await runtime.remove(task.id);
  }
  t.same(controlGroups(place.netnsPrefix), []);
  t.same(mountsBelow(directory), []);
});

test('a task gets its pid, memory and CPU limits and its ulimits', async (t) => {
  const { runtime, place } = await openRuntime(t);
  const ulimits = [
    { name: 'nofile', soft: 100, hard: 200 },
    { name: 'core', soft: 0, hard: 0 },
  ];
  const limits = { nanoCpus: 250_000_000, memoryBytes: 64 * 1024 * 1024, pids: 20 };
  const groups = `cut -d: -f2,3 /proc/self/cgroup | grep -E '^(cpu|memory|pids|):/weft/' | sort -u | wc -l`;
  const task = shellTask(`ulimit -n; ulimit -Hn; ulimit -c; ${groups}`, { limits, ulimits });
  await runtime.prepare(task);
  const made = controlGroups(place.netnsPrefix);
  t.ok(made.length > 0);
  const values = await Promise.all(
    made.map(async (path) => {
      const names = [
        'pids.max',
        'memory.limit_in_bytes',
        'memory.max',
        'cpu.cfs_quota_us',
        'cpu.max',
      ];
      const texts = names.map((name) => readFile(join(path, name), 'utf8').catch(() => ''));
      return (await Promise.all(texts)).join('').trim();
    }),
  );
  t.same(values.join('\n').replace(' 100000', '').split('\n').sort(), ['20', '25000', '67108864']);
  await runtime.start(task);
  t.match(await runtime.wait(task.id), { exitCode: 0 });
  await runtime.release(task.id);
  const lines = (await logRecords(runtime, task.id)).map((record) => record.line);
  t.same(lines, ['100', '200', '0', String(made.length)]);
  t.same(controlGroups(place.netnsPrefix), [], 'release() removes the groups');
});

test('an OOM kill is reported in the exit status, also after an agent restart', async (t) => {
  const { runtime, place } = await openRuntime(t);
  const limits = { memoryBytes: 32 * 1024 * 1024 };
  const hog = shellTask('exec tail /dev/zero', { limits });
  const { exit } = await runToEnd(runtime, hog);
  t.match(exit, { exitCode: 137, outOfMemory: true });
  const modest = shellTask('exit 137', { limits });
  t.same((await runToEnd(runtime, modest)).exit.outOfMemory, undefined);

  const late = shellTask('exec tail /dev/zero', { limits });
  await runtime.prepare(late);
  await runtime.start(late);
  await runtime.wait(late.id);
  await runtime.close();
  const next = newRuntime(place);
  t.teardown(() => next.close());
  const adopted = await next.adopt();
  const found = adopted.find(({ taskId }) => taskId === late.id);
  t.match(found, { state: 'ended', exit: { exitCode: 137, outOfMemory: true } });
  for (const { taskId } of adopted) await next.remove(taskId);
  t.same(controlGroups(place.netnsPrefix), []);
});

test('a fork bomb stays within the pid limit, and stop() kills all its processes', async (t) => {
  const { runtime, place } = await openRuntime(t);
  const bomb =
    'bomb() { sleep 1000 & bomb & bomb & }; echo ready; bomb; wait; while :; do sleep 1; done';
  const task = shellTask(bomb, { limits: { pids: 50 }, stopGraceMs: 0 });
  await runtime.prepare(task);
  await runtime.start(task);
  await untilLogged(runtime, task.id, 'ready');
  const pids = await processesInNetns(`${place.netnsPrefix}${task.id}`);
  t.ok(pids.length <= 51, `${pids.length} processes`);
  await runtime.stop(task);
  await runtime.remove(task.id);
  t.same(await processesInNetns(`${place.netnsPrefix}${task.id}`), []);
  t.same(controlGroups(place.netnsPrefix), []);
});

test('health checks share the network, files, user, directory and limits of their task', async (t) => {
  const { runtime } = await openRuntime(t);
  const script = `[ "$(id -u)" = 65534 ] && [ "$(pwd)" = /usr ] && [ "$NAME" = value ] &&
    grep -q hunter2 /run/secrets/password && [ "$(ulimit -n)" = 99 ] &&
    grep -q :/weft/ /proc/self/cgroup && exit 0
    echo unlike the task; exit 1`;
  const healthCheck = {
    argv: ['sh', '-c', script],
    intervalMs: 20,
    timeoutMs: 30_000,
    retries: 1,
    startPeriodMs: 0,
    startIntervalMs: 20,
  };
  const task = shellTask('echo ready; while :; do sleep 1; done', {
    healthCheck,
    user: 'nobody',
    directory: '/usr',
    env: ['NAME=value'],
    files: [file('/run/secrets/password')],
    ulimits: [{ name: 'nofile', soft: 99, hard: 99 }],
    limits: { pids: 20 },
    stopGraceMs: 0,
  });
  const netns = await runtime.prepare(task);
  await runtime.start(task);
  const health = runtime.watchHealth(task, false);
  const first = await Promise.race([health?.healthy, health?.unhealthy]);
  t.same(first, undefined, 'the task is healthy');
  health?.close();

  const argv = ['sh', '-c', 'echo no answer; stat -Lc %i /proc/self/ns/net; exit 2'];
  const failing = { ...task, healthCheck: { ...healthCheck, argv } };
  const failingWatch = runtime.watchHealth(failing, true);
  await failingWatch?.healthy;
  const { output = '', results } = (await failingWatch?.unhealthy) ?? {};
  t.same(output.trim().split('\n'), ['no answer', String((await stat(netns)).ino)]);
  t.match(results, [{ exitCode: 2 }]);
  await runtime.stop(task);
});

test('remove() leaves no cgroups or mounts, and adopt() removes orphaned task cgroups', async (t) => {
  const { runtime, place } = await openRuntime(t);
  const task = shellTask('echo ready; while :; do sleep 1; done', {
    files: [file('/run/secrets/password')],
    limits: { pids: 20, memoryBytes: 64 * 1024 * 1024 },
    stopGraceMs: 0,
  });
  await runtime.prepare(task);
  await runtime.start(task);
  await untilLogged(runtime, task.id, 'ready');
  await runtime.close();
  t.ok(controlGroups(place.netnsPrefix).length > 0, 'the task outlives the runtime');
  const next = newRuntime(place);
  t.teardown(() => next.close());
  t.match(await next.adopt(), [{ taskId: task.id, state: 'running' }]);
  await next.stop(task);
  await next.remove(task.id);
  t.same(controlGroups(place.netnsPrefix), []);
  t.same(mountsBelow(place.directory), []);
  t.same(await readdir(join(place.directory, 'tasks')), []);

  // An operator may delete a task's directory and so orphan its cgroup. weft never does.
  await next.prepare(task);
  await next.close();
  await rm(join(place.directory, 'tasks', task.id), { recursive: true });
  const last = newRuntime(place);
  t.teardown(() => last.close());
  await last.adopt();
  t.same(controlGroups(place.netnsPrefix), []);
});

test('a task and its health check get their own resolv.conf, and the host file is unchanged', async (t) => {
  const before = await readFile('/etc/resolv.conf', 'utf8').catch(() => undefined);
  const requested: string[] = [];
  const { runtime } = await openRuntime(t, async ({ id }) => {
    requested.push(id);
    return 'nameserver 10.0.1.1\n';
  });
  const script = 'cat /etc/resolv.conf; ls /run/systemd/resolve 2>/dev/null; echo up; sleep 60';
  const check = { intervalMs: 50, timeoutMs: 5_000, retries: 1, startPeriodMs: 0 };
  const argv = ['grep', '-q', '10.0.1.1', '/etc/resolv.conf'];
  const healthCheck = { argv, ...check, startIntervalMs: 50 };
  const task = shellTask(script, { healthCheck });
  await runtime.prepare(task);
  await runtime.start(task);
  await untilLogged(runtime, task.id, 'up');
  const lines = (await logRecords(runtime, task.id)).map(({ line }) => line);
  t.same(lines, ['nameserver 10.0.1.1', 'up'], 'systemd-resolved is hidden from the task');
  const health = runtime.watchHealth(task, false);
  t.equal(
    await Promise.race([health?.healthy, health?.unhealthy]),
    undefined,
    'the task is healthy',
  );
  health?.close();
  t.equal(await readFile('/etc/resolv.conf', 'utf8').catch(() => undefined), before);
  t.same(requested, [task.id]);
  await runtime.remove(task.id);
});

test("a secret can override resolv.conf, and a task that needs no private files shares the host's mount namespace", async (t) => {
  const { runtime } = await openRuntime(t, async ({ slot }) =>
    slot === 1 ? 'nameserver 10.0.1.1\n' : undefined,
  );
  const files = [file('/etc/resolv.conf')];
  const own = await runToEnd(runtime, shellTask('cat /etc/resolv.conf', { files }));
  t.same(own.lines, ['hunter2']);
  const mounts = 'readlink /proc/self/ns/mnt';
  const host = await runToEnd(runtime, shellTask(mounts, { slot: 2 }));
  t.same(host.lines, [await readlink('/proc/self/ns/mnt')]);
});
