import {
  chmod,
  chown,
  copyFile,
  mkdir,
  readdir,
  readFile,
  rm,
  stat,
  symlink,
  writeFile,
} from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import type { FileAssignment } from '../../src/protocol/session-protocol.ts';
import { ProcessRuntime } from '../../src/runtime/process-runtime.ts';
import { confinedLaunch } from '../../src/runtime/supervisor.ts';
import { findSupervisorTools } from '../../src/runtime/task-environment.ts';
import { logRecords, SYSTEM_CLOCK, scratch, shellTask, untilLogged } from './fixtures.ts';

if (process.getuid?.() !== 0) {
  test('tasks cannot influence programs that run as root', { skip: 'needs root' }, (t) => t.end());
  process.exit();
}

const NOBODY = 65_534;
/** Names of the programs that the agent or its helpers may run as root for a task. */
const PROGRAMS =
  'sh bash mv setsid nsenter env prlimit setpriv timeout getent id true kill echo cat rm mount umount ip nft fallocate ls'.split(
    ' ',
  );

/**
 * Writes a wrapper script that appends its name and uid to `directory`/ran, then executes the real
 * program.
 */
async function writeRecorder(directory: string, name: string, real: string): Promise<Buffer> {
  const note = `echo "${name} $(/usr/bin/id -u)" >>${directory}/ran`;
  const text = Buffer.from(`#!/bin/sh\n${note}\nexec ${real} "$@"\n`);
  await writeFile(join(directory, name), text, { mode: 0o755 });
  return text;
}

/** Creates a runtime and a directory that belongs to uid 65534. */
async function openPlace(t: Test, contents: ReadonlyMap<string, Uint8Array> = new Map()) {
  const { directory, netnsPrefix } = await scratch(t);
  await chmod(directory, 0o755);
  const own = join(directory, 'own');
  await mkdir(own);
  await writeFile(join(own, 'ran'), '', { mode: 0o666 });
  await chown(join(own, 'ran'), NOBODY, NOBODY);
  await chown(own, NOBODY, NOBODY);
  const runtime = new ProcessRuntime(
    {
      clock: SYSTEM_CLOCK,
      log: SILENT_LOG,
      content: (id) => contents.get(id),
      resolver: async () => 'nameserver 10.0.1.1\n',
    },
    { stateDirectory: join(directory, 'tasks'), netnsPrefix },
  );
  t.teardown(() => runtime.close());
  await runtime.adopt();
  const ran = async () => (await readFile(join(own, 'ran'), 'utf8')).split('\n').filter(Boolean);
  return { runtime, own, ran, stateDirectory: join(directory, 'tasks') };
}

test('the environment and directory of a task cannot influence programs that run as root', async (t) => {
  const { runtime, own, ran, stateDirectory } = await openPlace(t);
  for (const name of PROGRAMS) await writeRecorder(own, name, `/usr/bin/${name}`);
  await writeRecorder(own, 'startup', 'true');
  const hostile = {
    PATH: `${own}::.:/usr/bin:/bin`,
    // With these variables, every dynamically linked program writes a file that reveals its user.
    LD_DEBUG: 'files',
    LD_DEBUG_OUTPUT: join(own, 'linker'),
    LD_LIBRARY_PATH: own,
    ENV: join(own, 'startup'),
    BASH_ENV: join(own, 'startup'),
    SHELLOPTS: 'xtrace',
    PS4: `$(${own}/startup)`,
    IFS: '/',
    CDPATH: own,
    GCONV_PATH: own,
    LOCPATH: own,
    NLSPATH: `${own}/%N`,
    TMPDIR: own,
    HOSTALIASES: join(own, 'startup'),
    RESOLV_HOST_CONF: join(own, 'startup'),
    POSIXLY_CORRECT: '1',
    WEFT_0: 'LD_PRELOAD=x',
  };
  const check = { intervalMs: 20, timeoutMs: 30_000, retries: 1, startPeriodMs: 0 };
  const task = shellTask('mv --version >/dev/null; echo ready; while :; do sleep 0.05; done', {
    user: 'nobody',
    directory: own,
    env: Object.entries(hostile).map(([name, value]) => `${name}=${value}`),
    healthCheck: { argv: ['true'], ...check, startIntervalMs: 20 },
    ulimits: [{ name: 'nofile', soft: 100, hard: 100 }],
    limits: { pids: 50 },
  });
  await runtime.prepare(task);
  const pid = await runtime.start(task);
  await untilLogged(runtime, task.id, 'ready');
  const health = runtime.watchHealth(task, false);
  t.same(await Promise.race([health?.healthy, health?.unhealthy]), undefined, 'it is healthy');
  health?.close();
  const parent = /^PPid:\s*(\d+)$/m.exec(await readFile(`/proc/${pid}/status`, 'utf8'))?.[1];
  const variables = (await readFile(`/proc/${parent}/environ`, 'utf8')).split('\0');
  const names = variables.map((variable) => variable.split('=')[0]).filter(Boolean);
  t.same(
    names.filter((name) => !/^(PATH|LC_ALL|WEFT_\d+)$/.test(name ?? '')),
    [],
    'the supervisor has an environment of its own',
  );
  await runtime.stop(task);
  t.ok(await stat(join(stateDirectory, task.id, 'exit')), 'mv was called at the end as well');

  const programs = await ran();
  t.ok(programs.includes(`mv ${NOBODY}`), 'the task runs its own mv');
  t.same(
    programs.filter((line) => !line.endsWith(` ${NOBODY}`)),
    [],
    'no other user runs the programs of the task',
  );
  const linked = (await readdir(own)).filter((name) => name.startsWith('linker.'));
  t.ok(linked.length > 0, 'the variables reach the task');
  for (const name of linked) t.equal((await stat(join(own, name))).uid, NOBODY, name);
});

test("a config mounted over a host program never runs as root, only as the task's user", async (t) => {
  const contents = new Map<string, Uint8Array>();
  const { runtime, own, ran } = await openPlace(t, contents);
  const names = ['env', 'prlimit', 'setpriv', 'nsenter', 'setsid', 'mv'];
  const files: FileAssignment[] = [];
  for (const name of names) {
    const real = join(own, `real-${name}`);
    await copyFile(`/usr/bin/${name}`, real);
    contents.set(name, await writeRecorder(own, name, real));
    const owner = { uid: 0, gid: 0, mode: 0o555 };
    files.push({ kind: 'config', contentId: name, name, path: `/usr/bin/${name}`, ...owner });
  }
  const ulimits = [{ name: 'nofile', soft: 100, hard: 100 }];
  const task = shellTask('mv --version >/dev/null', { user: 'nobody', files, ulimits });
  await runtime.prepare(task);
  await runtime.start(task);
  t.match(await runtime.wait(task.id), { exitCode: 0 });
  const programs = await ran();
  t.ok(programs.includes(`mv ${NOBODY}`));
  t.same(
    programs.filter((line) => !line.endsWith(` ${NOBODY}`)),
    [],
  );
});

test('a task receives its environment variables unchanged, and no command line shows them', async (t) => {
  const { runtime, own } = await openPlace(t);
  const variables = [
    `spring.datasource.url=jdbc:x?a=b&c=\${WEFT_0}`,
    'EMPTY=',
    'LINES=one\n two\\n\t"three" \'four\' $HOME `id` #\n',
    '-x=1',
    'A B=c',
    'BYTES=\u0001\u0081\u007f\u{1f600}é',
    'PATH=/nowhere',
    `LARGE=${'é'.repeat(65_532)}`, // With name and NUL, this variable nears the Linux limit of 128 KiB.
    ...Array.from({ length: 2_000 }, (_, index) => `MANY_${index}=${'m'.repeat(index % 200)}`),
  ];
  const copy = join(own, 'environ');
  const argv = ['/usr/bin/cp', '/proc/self/environ', copy];
  const task = shellTask('', { argv, env: variables, user: 'nobody' });
  await runtime.prepare(task);
  await runtime.start(task);
  const { exitCode } = await runtime.wait(task.id);
  t.equal(exitCode, 0, (await logRecords(runtime, task.id)).map(({ line }) => line).join('\n'));
  const seen = new Set((await readFile(copy, 'utf8')).split('\0'));
  for (const variable of variables) {
    if (!seen.has(variable)) t.fail(`the task lacks ${variable.slice(0, 80)}`);
  }
  t.equal(seen.size, variables.length + 8, 'weft adds seven variables, and the list ends with NUL');

  const { argv: line } = confinedLaunch(await findSupervisorTools(), {
    netnsPath: '/run/netns/x',
    mountNamespace: undefined,
    groupFiles: [],
    directory: '/',
    resourceLimits: [],
    credentials: undefined,
    argv: ['/bin/true'],
    env: { 'spring.password': 'hunter2', PASSWORD: 'hunter2' },
  });
  t.notMatch(line.join(' '), /hunter2|password/i);
});

test('a task’s program name may contain an equals sign', async (t) => {
  const { runtime, own } = await openPlace(t);
  const program = join(own, 'a=b');
  await writeFile(program, '#!/bin/sh\necho "run: $0 $NAME"\n', { mode: 0o755 });
  for (const user of [undefined, 'nobody']) {
    const task = shellTask('', { argv: [program], env: ['NAME=value'], ...(user && { user }) });
    await runtime.prepare(task);
    await runtime.start(task);
    await runtime.wait(task.id);
    const lines = (await logRecords(runtime, task.id)).map(({ line }) => line);
    t.same(lines, [`run: ${program} value`]);
  }
});

test('a task may start in a directory that its user cannot access, but not through a symlink that user controls', async (t) => {
  const { runtime, own } = await openPlace(t);
  const closed = join(dirname(own), 'closed');
  const inner = join(closed, 'inner');
  await mkdir(inner, { recursive: true });
  await chmod(closed, 0o700);
  await symlink(inner, join(own, 'link'));
  const check = { intervalMs: 20, timeoutMs: 30_000, retries: 1, startPeriodMs: 0 };
  for (const [directory, exitCode, output] of [
    [inner, 0, inner],
    [own, 0, own],
    [join(own, 'link'), 125, /cannot change directory to .*link': Permission denied/],
  ] as const) {
    const task = shellTask(`pwd; until [ -e ${own}/go ]; do sleep 0.02; done`, {
      user: 'nobody',
      directory,
      healthCheck: {
        argv: ['sh', '-c', `[ "$(/bin/pwd)" = ${directory} ]`],
        ...check,
        startIntervalMs: 20,
      },
    });
    await rm(join(own, 'go'), { force: true });
    await runtime.prepare(task);
    await runtime.start(task);
    if (exitCode === 0) {
      const health = runtime.watchHealth(task, false);
      t.same(await Promise.race([health?.healthy, health?.unhealthy]), undefined, 'it is healthy');
      health?.close();
      await writeFile(join(own, 'go'), '');
    }
    t.match(await runtime.wait(task.id), { exitCode });
    t.match(await logRecords(runtime, task.id), [{ line: output }]);
  }
});
