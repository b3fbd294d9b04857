import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'tap';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import { createNetns, deleteNetns, listNetns } from '../../src/io/linux/netns.ts';
import { runCommand } from '../../src/io/process.ts';
import type { TaskAssignment, TaskStatusReport } from '../../src/protocol/session-protocol.ts';
import { ProcessRuntime } from '../../src/runtime/process-runtime.ts';
import { SecretStore } from '../../src/runtime/secret-store.ts';
import { TaskExecutor } from '../../src/runtime/task-executor.ts';
import { hasEnded } from '../../src/runtime/task-steps.ts';
import { TaskStore } from '../../src/runtime/task-store.ts';
import { controlGroups, mountsBelow } from '../support/lab/leftovers.ts';
import { type Scratch, SYSTEM_CLOCK, scratch, shellTask, untilLogged } from './fixtures.ts';

if (process.getuid?.() !== 0) {
  test('a restarted agent recovers the tasks of a killed agent', { skip: 'needs root' }, (t) =>
    t.end(),
  );
  process.exit();
}

const DOOMED = new URL('./crashing-executor.ts', import.meta.url).pathname;

/**
 * Returns a task with a secret, a health check and limits. The task appends a line to `starts` on
 * every start.
 */
function wholeTask({ directory }: Scratch): TaskAssignment {
  const owner = { uid: 0, gid: 0, mode: 0o400 };
  return shellTask(`cat /run/secrets/password >>${directory}/starts; exec sleep 1000`, {
    files: [
      {
        kind: 'secret',
        contentId: 'password',
        name: 'password',
        ...owner,
        path: '/run/secrets/password',
      },
    ],
    healthCheck: {
      argv: ['sh', '-c', `[ -e /run/secrets/password ] && [ -s ${directory}/starts ]`],
      intervalMs: 50,
      timeoutMs: 30_000,
      retries: 3,
      startPeriodMs: 60_000,
      startIntervalMs: 50,
    },
    limits: { memoryBytes: 64 * 1024 * 1024, pids: 30 },
    ulimits: [{ name: 'nofile', soft: 100, hard: 100 }],
    stopGraceMs: 0,
  });
}

/** Creates the executor of a restarted agent that has no manager. */
async function nextAgent(place: Scratch, report: (status: TaskStatusReport) => void) {
  const { directory, netnsPrefix } = place;
  const deps = { log: SILENT_LOG, run: runCommand };
  const contents = new SecretStore(deps, join(directory, 'contents'));
  await contents.loadSaved();
  const runtime = new ProcessRuntime(
    { clock: SYSTEM_CLOCK, log: SILENT_LOG, content: (id) => contents.get(id) },
    { stateDirectory: join(directory, 'processes'), netnsPrefix },
  );
  const executor = new TaskExecutor({
    clock: SYSTEM_CLOCK,
    log: SILENT_LOG,
    store: new TaskStore({ log: SILENT_LOG }, join(directory, 'tasks')),
    runtimes: { process: runtime },
    network: { attach: async () => [], drain: async () => {}, detach: async () => {} },
    report,
  });
  return { runtime, executor, contents };
}

// The six statuses are accepted, preparing, ready, starting, starting with a pid, and running.
for (const statuses of [1, 2, 3, 4, 5, 6]) {
  test(`a restarted agent recovers a task whose agent was killed after ${statuses} task status reports`, async (t) => {
    const place = await scratch(t);
    const task = wholeTask(place);
    const args = [DOOMED, place.directory, place.netnsPrefix, JSON.stringify(task)];
    const agent = spawn(process.execPath, [...args, String(statuses)], { stdio: 'inherit' });
    t.same(await once(agent, 'exit'), [null, 'SIGKILL']);

    let settle: (status: TaskStatusReport) => void = () => {};
    const settled = new Promise<TaskStatusReport>((resolve) => {
      settle = resolve;
    });
    const { runtime, executor, contents } = await nextAgent(place, (status) => {
      if (status.state === 'running' || hasEnded(status.state)) settle(status);
    });
    t.teardown(async () => {
      executor.close();
      await runtime.close();
    });
    await executor.restore();
    const { state, error } = await settled;
    if (statuses === 4) {
      t.equal(state, 'failed', 'a task that may have run is not started again');
      t.match(error, /its exit code is lost/);
    } else {
      t.equal(state, 'running');
    }
    const starts = await readFile(join(place.directory, 'starts'), 'utf8').catch(() => '');
    t.equal(starts, state === 'running' ? 'hunter2\n' : '', 'it was started once at most');

    await executor.removeAll();
    await contents.take([], new Set());
    t.same(controlGroups(place.netnsPrefix), []);
    t.same(mountsBelow(place.directory), []);
    t.same(await listNetns(place.netnsPrefix), []);
    for (const folder of ['processes', 'tasks']) {
      t.same(await readdir(join(place.directory, folder)), []);
    }
  });
}

test('secrets are never written to the state directory, and a running task does not keep other network namespaces alive', async (t) => {
  const place = await scratch(t);
  const other = `${place.netnsPrefix}other`;
  await createNetns(other);
  const { runtime, executor, contents } = await nextAgent(place, () => {});
  t.teardown(async () => {
    executor.close();
    await runtime.close();
  });
  await executor.restore();
  const data = Buffer.from('hunter2\n').toString('base64');
  await contents.take([{ id: 'password', data }], new Set(['password']));
  const task = shellTask('echo ready; exec sleep 1000', {
    files: wholeTask(place).files ?? [],
    stopGraceMs: 0,
  });
  await runtime.prepare(task);
  const pid = await runtime.start(task);
  await untilLogged(runtime, task.id, 'ready');
  for (const secret of ['hunter2', data.slice(0, 8)]) {
    const found = runCommand(['grep', '-r', secret, join(place.directory, 'processes')]);
    await t.rejects(found, /exit code 1/, `${secret} is nowhere`);
  }
  const mounts = () => readFile(`/proc/${pid}/mountinfo`, 'utf8');
  t.match(await mounts(), other, 'the task inherits the mount of an existing namespace');
  await deleteNetns(other);
  t.notMatch(await mounts(), other, 'the mount disappears when the host deletes the namespace');
  await runtime.stop(task);
  await runtime.remove(task.id);
  await contents.take([], new Set());
});
