import { existsSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { z } from 'zod';
import { type Log, SILENT_LOG } from '../../src/core/capabilities.ts';
import { PendingWrites } from '../../src/io/pending-writes.ts';
import { VersionedFile } from '../../src/io/versioned-file.ts';

/** Version 3 of the test format. Version 1 had `name`, and version 2 had `names`. */
interface People {
  readonly people: readonly { readonly name: string }[];
}
const FORMAT = {
  schema: z.object({ people: z.array(z.object({ name: z.string() })) }),
  migrations: [
    ({ name }: Readonly<Record<string, unknown>>) => ({ names: [name] }),
    ({ names }: Readonly<Record<string, unknown>>) => ({
      people: (names as string[]).map((name) => ({ name })),
    }),
  ],
};
const ADA: People = { people: [{ name: 'ada' }] };

const read = (path: string): unknown => JSON.parse(readFileSync(path, 'utf8'));

/** Makes the next write to `path` fail with ENOSPC, by linking its temporary file to /dev/full. */
function fillDisk(path: string): void {
  symlinkSync('/dev/full', `${path}.new`);
}

function pendingWrites(t: Test, log: Log = SILENT_LOG): PendingWrites {
  const pending = new PendingWrites(log, t.testdirName, 20);
  t.teardown(() => pending.close());
  return pending;
}

test('VersionedFile reads a file of any earlier format and rewrites it in the latest format', async (t) => {
  for (const [name, content] of Object.entries({
    'without a version': { name: 'ada' },
    'version 1': { version: 1, name: 'ada' },
    'version 2': { version: 2, names: ['ada'] },
    'version 3': { version: 3, ...ADA },
  })) {
    const path = join(t.testdir(), 'people.json');
    writeFileSync(path, JSON.stringify(content));
    t.same(await new VersionedFile<People>(path, FORMAT).read(), ADA, name);
    t.same(read(path), { version: 3, ...ADA }, `${name}, on disk`);
  }
});

test('VersionedFile rejects a newer or damaged file with its path, and leaves the file unchanged', async (t) => {
  const path = join(t.testdir(), 'people.json');
  const file = new VersionedFile<People>(path, { ...FORMAT, advice: 'ask ada' });
  for (const [content, message] of [
    ['{"version":4,"x":1}', 'it was written by a newer weft (format 4; this one reads up to 3)'],
    ['{"version":3,"people":[{}]}', /people\.0\.name: .*; ask ada$/],
    ['{"version":2}', /it cannot be migrated: /],
    ['', /it is empty; ask ada$/],
    ['{"version":', /it holds no valid JSON; ask ada$/],
  ] as const) {
    writeFileSync(path, content);
    const expected = typeof message === 'string' ? `Cannot use ${path}: ${message}` : message;
    await t.rejects(file.read(), { message: expected });
    t.equal(readFileSync(path, 'utf8'), content);
  }
});

test('VersionedFile retries a write after a full disk and writes only the newest value', async (t) => {
  const path = join(t.testdir(), 'people.json');
  const messages: string[] = [];
  const note = (_: object, message: string) => void messages.push(message);
  const pending = pendingWrites(t, { ...SILENT_LOG, warn: note, info: note });
  const file = new VersionedFile<People>(path, FORMAT, pending);
  fillDisk(path);
  await t.rejects(file.write(ADA), {
    message: `Cannot write ${path}: no space is left on its disk (ENOSPC)`,
  });
  t.notOk(existsSync(`${path}.new`), 'half a file is removed');
  t.equal(pending.problem, undefined, 'write() throws and is not retried');
  fillDisk(path);
  await file.keep(ADA);
  t.match(pending.problem, /^Cannot write to .*: no space is left on its disk \(ENOSPC\)\. /);
  const eve = { people: [{ name: 'eve' }] };
  fillDisk(path);
  await file.keep(eve);
  while (pending.problem !== undefined) await new Promise((resolve) => setTimeout(resolve, 5));
  t.same(read(path), { version: 3, ...eve });
  t.same(messages, [
    'cannot write to the state directory, retrying',
    'the state directory is writable again',
  ]);
});

test('a delayed retry of a file write does not overwrite a newer value', async (t) => {
  const path = join(t.testdir(), 'people.json');
  const attempts: (() => Promise<void>)[] = [];
  const pending = pendingWrites(t);
  pending.add = (_path, _error, attempt) => void attempts.push(attempt);
  const file = new VersionedFile<People>(path, FORMAT, pending);
  const eve = { people: [{ name: 'eve' }] };
  fillDisk(path);
  await file.keep(ADA);
  await Promise.all([file.write(eve), attempts[0]?.()]);
  t.same(read(path), { version: 3, ...eve });
  fillDisk(path);
  await file.keep(ADA);
  fillDisk(path);
  await Promise.all([t.rejects(file.write(eve)), attempts[1]?.()]);
  t.same(read(path), { version: 3, ...ADA }, 'the newer value was refused');
  fillDisk(path);
  await file.keep(eve);
  await Promise.all([file.remove(), attempts[2]?.()]);
  t.notOk(existsSync(path));
});

test('removing a VersionedFile cancels its pending write', async (t) => {
  const path = join(t.testdir(), 'people.json');
  const pending = pendingWrites(t);
  const file = new VersionedFile<People>(path, FORMAT, pending);
  fillDisk(path);
  await file.keep(ADA);
  await file.remove();
  t.equal(pending.problem, undefined);
  t.notOk(existsSync(path));
});

test('a failed state file write is not retried unless a disk problem caused the failure', async (t) => {
  const folder = t.testdir({ file: '' });
  const pending = pendingWrites(t);
  const file = new VersionedFile<People>(join(folder, 'file', 'people.json'), FORMAT, pending);
  await t.rejects(file.keep(ADA), { code: 'EEXIST' });
  t.equal(pending.problem, undefined);
});
