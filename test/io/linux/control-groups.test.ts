import { mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { fromBigInt, INT64_MAX } from '../../../src/core/int64.ts';
import { ControlGroups } from '../../../src/io/linux/control-groups.ts';

/** Creates a directory that mimics a cgroup v2 hierarchy with an existing cgroup `one`. */
async function unified(t: Test): Promise<string> {
  const root = await mkdtemp(join(tmpdir(), 'weft-test-'));
  t.teardown(() => rm(root, { recursive: true, force: true }));
  const group = join(root, 'weft', 'one');
  await mkdir(group, { recursive: true });
  await writeFile(join(root, 'cgroup.subtree_control'), 'memory\n');
  await writeFile(join(root, 'weft', 'cgroup.subtree_control'), '\n');
  for (const file of ['memory.max', 'memory.swap.max', 'cpu.max', 'pids.max']) {
    await writeFile(join(group, file), '');
  }
  await writeFile(join(group, 'memory.events'), 'oom 3\noom_kill 2\n');
  await writeFile(join(group, 'cgroup.procs'), '12\n34\n');
  return root;
}

function mountinfo(root: string, type = 'cgroup2', options = 'rw'): string {
  return `25 1 0:22 / /proc rw - proc proc rw\n42 25 0:26 / ${root} rw,nosuid shared:4 - ${type} ${type} ${options}\n`;
}

test('ControlGroups enables controllers and sets limits in a cgroup v2 hierarchy', async (t) => {
  const root = await unified(t);
  const groups = new ControlGroups(mountinfo(root), () => 'cpuset cpu io memory pids\n');
  const limits = { nanoCpus: 1_500_000_000, memoryBytes: 1_000_000, pids: 7 };
  const files = await groups.create('one', limits);
  t.same(files, [join(root, 'weft', 'one', 'cgroup.procs')], 'one group for all');
  const read = (file: string) => readFile(join(root, 'weft', 'one', file), 'utf8');
  t.equal(await read('cpu.max'), '150000 100000');
  t.equal(await read('memory.max'), '1000000');
  t.equal(await read('memory.swap.max'), '1000000');
  t.equal(await read('pids.max'), '7');
  t.equal(await readFile(join(root, 'weft', 'cgroup.subtree_control'), 'utf8'), '+pids');
  t.ok(await groups.wasOutOfMemory('one'));
  t.notOk(await groups.wasOutOfMemory('two'));
  t.same(await groups.processes('one'), [12, 34]);
  t.same(await groups.list(), ['one']);
  await groups.freezeNumber('one');
  t.match(await read('pids.max'), /^0/);
});

test("ControlGroups writes only inside systemd's scope, and still finds older cgroups", async (t) => {
  const root = await unified(t);
  const scope = join(root, 'system.slice/weft-tasks.scope');
  await mkdir(join(scope, 'two'), { recursive: true });
  for (const file of ['cgroup.subtree_control', 'two/pids.max'])
    await writeFile(join(scope, file), '');
  await writeFile(join(scope, 'two/memory.events'), 'oom_kill 1\n');
  const groups = new ControlGroups(mountinfo(root), () => 'memory pids', {
    hold: async () => true,
  });
  t.same(await groups.create('two', { pids: 7 }), [join(scope, 'two/cgroup.procs')]);
  t.equal(await readFile(join(scope, 'two/pids.max'), 'utf8'), '7');
  t.equal(await readFile(join(scope, 'cgroup.subtree_control'), 'utf8'), '+pids');
  t.equal(await readFile(join(root, 'cgroup.subtree_control'), 'utf8'), 'memory\n');
  t.same(await groups.create('free', {}), [join(scope, 'free/cgroup.procs')], 'without limits');
  t.same(await groups.list(), ['free', 'one', 'two']);
  t.same(groups.files('one'), [join(root, 'weft/one/cgroup.procs')]);
  t.same(await groups.processes('one'), [12, 34]);
  t.same([await groups.wasOutOfMemory('one'), await groups.wasOutOfMemory('two')], [true, true]);
});

test('ControlGroups works outside the scope if systemd refuses it', async (t) => {
  const root = await unified(t);
  const groups = new ControlGroups(mountinfo(root), () => 'memory pids', {
    hold: async () => false,
  });
  t.same(await groups.create('one', { pids: 7 }), [join(root, 'weft/one/cgroup.procs')]);
  t.same(await groups.create('free', {}), []);
});

test('ControlGroups uses the hierarchy of each controller on a hybrid cgroup host', async (t) => {
  const root = await unified(t);
  const first = join(root, 'weft');
  const mounts = mountinfo(root) + mountinfo(first, 'cgroup', 'rw,pids');
  const groups = new ControlGroups(mounts, (path) => (path === root ? 'memory pids' : ''));
  await mkdir(join(first, 'weft', 'one'), { recursive: true });
  t.same(groups.files('one'), [
    join(root, 'weft', 'one', 'cgroup.procs'),
    join(first, 'weft', 'one', 'cgroup.procs'),
  ]);
});

test('ControlGroups sets no cgroup v1 swap limit that would exceed 64 bits', async (t) => {
  const root = await unified(t);
  const file = (name: string) => join(root, 'weft', 'one', `memory.${name}`);
  const groups = new ControlGroups(mountinfo(root, 'cgroup', 'rw,memory'), () => '');
  for (const [bytes, withSwap] of [
    [1_000_000n, '2000000'],
    [INT64_MAX, '-1'],
  ] as const) {
    await writeFile(file('limit_in_bytes'), '');
    await writeFile(file('memsw.limit_in_bytes'), '');
    await groups.create('one', { memoryBytes: fromBigInt(bytes) });
    t.equal(await readFile(file('limit_in_bytes'), 'utf8'), String(bytes));
    t.equal(await readFile(file('memsw.limit_in_bytes'), 'utf8'), withSwap);
  }
});

test('ControlGroups rejects a resource limit that cannot be set, and explains why', async (t) => {
  const none = new ControlGroups('', () => '');
  for (const [limits, sentence] of [
    [{ nanoCpus: 1 }, 'Cannot limit processor time: this node has no control groups for it'],
    [{ memoryBytes: 1 }, 'Cannot limit memory: this node has no control groups for it'],
    [{ pids: 1 }, 'Cannot limit the number of processes: this node has no control groups for it'],
  ] as const) {
    await t.rejects(none.create('one', limits), { name: 'ControllerError', message: sentence });
  }
  const root = await unified(t);
  const groups = new ControlGroups(mountinfo(root), () => 'memory pids');
  await t.rejects(groups.create('two', { pids: 1 }), {
    message: "Cannot limit the number of processes: this node's control groups refuse it (ENOENT)",
  });
  t.same(await none.list(), []);
  await none.remove('one');
});

test('ControlGroups creates a cgroup while other tasks end', {
  skip: process.geteuid?.() !== 0 && 'needs root',
}, async (t) => {
  const groups = await ControlGroups.find(SILENT_LOG);
  const name = `weft-test-${process.pid}`;
  let isDone = false;
  const endTasks = async () => {
    while (!isDone) await groups.remove(`${name}-other`);
  };
  const startTasks = async () => {
    try {
      for (let round = 0; round < 100; round += 1) {
        await groups.create(name, { pids: 5 });
        await groups.remove(name);
      }
    } finally {
      isDone = true;
    }
  };
  await t.resolves(Promise.all([startTasks(), endTasks()]));
});
