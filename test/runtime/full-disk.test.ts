import { mkdir, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { type Test, test } from 'tap';
import type { Log } from '../../src/core/capabilities.ts';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import { runCommand } from '../../src/io/process.ts';
import { ProcessRuntime } from '../../src/runtime/process-runtime.ts';
import { DROPPED_LINE } from '../../src/runtime/supervisor.ts';
import type { LogRecord } from '../../src/runtime/task-runtime.ts';
import {
  logRecords,
  type Scratch,
  SYSTEM_CLOCK,
  scratch,
  shellTask,
  untilLogged,
} from './fixtures.ts';

if (process.getuid?.() !== 0) {
  test('tasks survive a full disk', { skip: 'needs root' }, (t) => t.end());
  process.exit();
}

const POLL_INTERVAL_MS = 20;

/**
 * Creates a runtime whose state directory is on a 16 MB tmpfs, and captures the runtime's log
 * messages.
 */
async function openSmallDisk(t: Test) {
  const place = await scratch(t);
  const disk = join(place.directory, 'disk');
  await mkdir(disk);
  await runCommand(['mount', '-t', 'tmpfs', '-o', 'size=16m', 'weft-test', disk]);
  const messages: string[] = [];
  const note = (...words: unknown[]) => void messages.push(String(words.at(-1)));
  const log: Log = { ...SILENT_LOG, info: note, warn: note, error: note, child: () => log };
  const runtime = newRuntime(place, log);
  t.teardown(() => runtime.close());
  await runtime.adopt();
  const fill = () => writeFile(join(disk, 'full'), Buffer.alloc(20 * 1024 * 1024)).catch(() => {});
  const free = () => rm(join(disk, 'full'));
  return { place, runtime, log, messages, fill, free };
}

function newRuntime({ directory, netnsPrefix }: Scratch, log: Log): ProcessRuntime {
  const deps = { clock: SYSTEM_CLOCK, log };
  const logLimits = { segmentBytesMax: 300_000, segmentsMax: 2 };
  const stateDirectory = join(directory, 'disk', 'tasks');
  return new ProcessRuntime(deps, { stateDirectory, netnsPrefix, logLimits });
}

/** Polls until `condition` holds. Only the test's timeout limits the wait. */
async function until(condition: () => Promise<boolean> | boolean): Promise<void> {
  while (!(await condition())) await delay(POLL_INTERVAL_MS);
}

test('a task can write output while the disk is full, and its log resumes when disk space is freed', async (t) => {
  const { place, runtime, log, messages, fill, free } = await openSmallDisk(t);
  const counter = join(place.directory, 'writes');
  const line = 'x'.repeat(4_000);
  // The script exits with 9 if a write fails.
  const script = `n=0; while [ ! -e ${place.directory}/stop ]; do n=$((n + 1))
    echo "line $n ${line}" && echo "line $n ${line}" >&2 || exit 9
    echo $n >${counter}.new; mv ${counter}.new ${counter}; sleep 0.03; done; echo last; exit 3`;
  const task = shellTask(script);
  const written = async () => Number(await readFile(counter, 'utf8').catch(() => 0));
  await runtime.prepare(task);
  await runtime.start(task);
  await until(async () => (await written()) > 5);
  await fill();
  await until(() =>
    messages.includes('output of a task is dropped: the disk is full or read-only'),
  );
  const before = await written();
  // Fifty lines exceed the capacity of the pipes.
  await until(async () => (await written()) > before + 50);
  t.pass('writes succeed');
  t.ok((await logRecords(runtime, task.id)).length > 0, 'the log can be read');

  await runtime.close();
  const next = newRuntime(place, log);
  t.teardown(() => next.close());
  t.match(await next.adopt(), [{ state: 'running' }], 'the next agent adopts the task');
  await free();
  await untilLogged(next, task.id, DROPPED_LINE);
  const after = await written();
  // Each stream resumes on its own, up to a second after the other.
  const isLater = ({ stream, line }: LogRecord) =>
    stream === 'stdout' && Number(/^line (\d+)/.exec(line)?.[1]) > after + 1;
  await until(async () => (await logRecords(next, task.id)).some(isLater));
  await writeFile(join(place.directory, 'stop'), '');
  t.match(await next.wait(task.id), { exitCode: 3 }, 'no write was refused');
  t.match(
    (await logRecords(next, task.id)).findLast(({ stream }) => stream === 'stdout'),
    {
      line: 'last',
    },
  );
  t.ok(messages.includes('output of a task was dropped, and is saved again'));
});

test('a task that exits while the disk is full reports its exit code and is cleaned up', async (t) => {
  const { place, runtime, fill, free } = await openSmallDisk(t);
  const go = join(place.directory, 'go');
  const task = shellTask(`echo first; until [ -e ${go} ]; do sleep 0.02; done; echo last; exit 7`);
  await runtime.prepare(task);
  await runtime.start(task);
  await until(async () => (await logRecords(runtime, task.id)).length === 1);
  await fill();
  await writeFile(go, '');
  t.match(await runtime.wait(task.id), { exitCode: 7 });
  await runtime.release(task.id);
  t.match((await logRecords(runtime, task.id))[0], { line: 'first' });
  await free();
  await runtime.remove(task.id);
  t.same(await readdir(join(place.directory, 'disk', 'tasks')), []);
});
