import { open, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { test } from 'tap';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import { spawnDetached } from '../../src/io/process.ts';
import { ProcessRuntime } from '../../src/runtime/process-runtime.ts';
import { logRecords, SYSTEM_CLOCK, scratch, shellTask, untilLogged } from './fixtures.ts';

/**
 * Supervisor script of weft 0.1.0, whose tasks write directly to the output files. Such tasks may
 * run for years.
 */
const SCRIPT = `umask 022
(shift; exec "$@") &
task=$! state=$1
trap 'caught=1; kill -s TERM "$task"' TERM
trap 'caught=1; kill -s INT "$task"' INT
trap 'caught=1; kill -s HUP "$task"' HUP
read -r stat <"/proc/$task/stat"
set -- \${stat##*) }
read -r boot </proc/sys/kernel/random/boot_id
echo "$task \${20} $boot" >"$state/process.new" && mv "$state/process.new" "$state/process" || {
  kill -s KILL -- "$task" "-$task" 2>/dev/null
  exit 125
}
while :; do
  caught=0
  wait "$task" 2>/dev/null
  code=$?
  [ "$caught" = 1 ] && kill -0 "$task" 2>/dev/null || break
done
kill -s KILL -- "-$task" 2>/dev/null
echo "$code" >"$state/exit.new"
mv "$state/exit.new" "$state/exit"
`;

test('an agent adopts a task whose supervisor process is from an older weft version, without losing output', {
  skip: process.getuid?.() !== 0 && 'needs root',
}, async (t) => {
  const { directory, netnsPrefix } = await scratch(t);
  const options = { stateDirectory: join(directory, 'tasks'), netnsPrefix };
  const newRuntime = () => new ProcessRuntime({ clock: SYSTEM_CLOCK, log: SILENT_LOG }, options);
  const go = join(directory, 'go');
  const check = { intervalMs: 20, timeoutMs: 30_000, retries: 1, startPeriodMs: 0 };
  const task = shellTask('', {
    healthCheck: { argv: ['ls', '/proc/self/fd'], ...check, startIntervalMs: 20 },
  });
  const first = newRuntime();
  const netns = await first.prepare(task);
  await first.close();
  const state = join(options.stateDirectory, task.id);
  const stdout = await open(join(state, 'stdout'), 'a', 0o600);
  const stderr = await open(join(state, 'stderr'), 'a', 0o600);
  const script = `echo ready; until [ -e ${go} ]; do sleep 0.02; done; echo late; echo bad >&2; exit 9`;
  const command = [
    '/usr/bin/setsid',
    '/usr/bin/nsenter',
    `--net=${netns}`,
    '--',
    'sh',
    '-c',
    script,
  ];
  await spawnDetached(['/bin/sh', '-c', SCRIPT, 'weft-supervisor', state, ...command], {
    directory: '/',
    env: { PATH: '/usr/bin:/bin' },
    stdout: stdout.fd,
    stderr: stderr.fd,
  });
  await Promise.all([stdout.close(), stderr.close()]);
  const processFile = () => readFile(join(state, 'process'), 'utf8').catch(() => '');
  while ((await processFile()) === '') await delay(10);

  const next = newRuntime();
  t.teardown(() => next.close());
  t.match(await next.adopt(), [{ taskId: task.id, state: 'running' }]);
  await untilLogged(next, task.id, 'ready');
  const health = next.watchHealth(task, false);
  t.same(await Promise.race([health?.healthy, health?.unhealthy]), undefined, 'it is healthy');
  health?.close();
  await writeFile(go, '');
  t.match(await next.wait(task.id), { exitCode: 9 });
  await next.release(task.id);
  const records = await logRecords(next, task.id);
  t.same(records.map(({ line }) => line).sort(), ['bad', 'late', 'ready']);
});
