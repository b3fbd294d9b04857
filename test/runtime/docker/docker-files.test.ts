import { chmodSync, existsSync, mkdtempSync, readFileSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { isInMemory } from '../../../src/io/linux/file-system.ts';
import { runCommand } from '../../../src/io/process.ts';
import type { FileAssignment } from '../../../src/protocol/session-protocol.ts';
import { DockerFiles } from '../../../src/runtime/docker/docker-files.ts';
import { unmountBelow } from '../../support/lab/leftovers.ts';
import { dockerTask } from './docker-fixtures.ts';

function file(contentId: string, overrides: Partial<FileAssignment> = {}): FileAssignment {
  const place = { path: `/run/secrets/${contentId}`, uid: 0, gid: 0, mode: 0o444 };
  return { kind: 'secret', contentId, name: contentId, ...place, ...overrides };
}

test('secrets and configs of a container stay on a tmpfs until its task is removed', {
  skip: process.getuid?.() !== 0 && 'needs root',
}, async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'weft-files-'));
  chmodSync(folder, 0o755);
  t.teardown(() => {
    unmountBelow(folder);
    rmSync(folder, { recursive: true });
  });
  const directory = join(folder, 'task-files');
  const content = (id: string) => (id === 'absent' ? undefined : Buffer.from(`content of ${id}`));
  const engine = { enginePid: () => process.pid, engineInfo: async () => ({}) };
  const deps = { log: SILENT_LOG, run: runCommand, content, ...engine };
  const files = new DockerFiles(deps, directory);

  t.same(await files.write(dockerTask()), [], 'a task without files has none');
  await t.rejects(files.write(dockerTask({}, { files: [file('a'), file('absent')] })), {
    message: /secret absent not found/,
  });
  t.notOk(existsSync(directory), 'nothing is half-written');

  const odd = file('b', { kind: 'config', uid: 7, gid: 8, mode: 0o4440 });
  const task = dockerTask({}, { files: [file('a'), odd] });
  const other = dockerTask({}, { files: [file('c')] });
  const write = async (one: typeof task) => (await files.write(one)).map(({ source }) => source);
  const paths = await write(task);
  t.same(await write(task), paths, 'write() is idempotent');
  const [otherPath = ''] = await write(other);
  t.same(paths, [join(directory, task.id, '0'), join(directory, task.id, '1')]);
  t.same(
    paths.map((path) => readFileSync(path, 'utf8')),
    ['content of a', 'content of b'],
  );
  const { uid, gid, mode } = statSync(paths[1] ?? '');
  t.same({ uid, gid, mode: mode & 0o7777 }, { uid: 7, gid: 8, mode: 0o4440 });
  t.ok(await isInMemory(directory));

  await files.remove(task.id);
  t.notOk(existsSync(join(directory, task.id)));
  t.ok(existsSync(otherPath));
  await new DockerFiles(deps, directory).sweep(new Set());
  t.notOk(existsSync(directory), 'sweep() removes the files of a previous agent');
  await files.remove(task.id);
});
