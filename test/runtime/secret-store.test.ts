import { mkdtemp, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import { runCommand } from '../../src/io/process.ts';
import { SecretStore } from '../../src/runtime/secret-store.ts';
import { mountsBelow } from '../support/lab/leftovers.ts';
import { scratch } from './fixtures.ts';

const deps = { log: SILENT_LOG, run: runCommand };

function content(id: string, text: string) {
  return { id, data: Buffer.from(text).toString('base64') };
}

function textOf(store: SecretStore, id: string): string | undefined {
  const data = store.get(id);
  return data === undefined ? undefined : Buffer.from(data).toString();
}

/** Returns the path of a store directory on a tmpfs. */
async function memory(t: Test): Promise<string> {
  const directory = await mkdtemp('/dev/shm/weft-test-');
  t.teardown(() => rm(directory, { recursive: true, force: true }));
  return join(directory, 'contents');
}

test('secrets survive an agent restart, and are deleted when no task uses them', async (t) => {
  const directory = await memory(t);
  const store = new SecretStore(deps, directory);
  await store.take(
    [content('a', 'one'), content('b', 'two'), content('c', 'unused')],
    new Set('ab'),
  );
  t.same((await readdir(directory)).sort(), ['a', 'b']);
  t.equal((await stat(join(directory, 'a'))).mode & 0o777, 0o600);
  t.equal((await stat(directory)).mode & 0o777, 0o700);

  await writeFile(join(directory, 'd.new'), 'half');
  const next = new SecretStore(deps, directory);
  await next.loadSaved();
  t.equal(textOf(next, 'a'), 'one');
  t.equal(textOf(next, 'd.new'), undefined, 'a half-written file is ignored');
  await next.take([], new Set('b'));
  t.equal(textOf(next, 'a'), undefined);
  t.equal(textOf(next, 'b'), 'two', 'a known secret need not be sent again');
  await next.take([content('b', 'three')], new Set('b'));
  t.equal(textOf(next, 'b'), 'two', 'the data of an id never changes');
  await next.take([], new Set());
  t.notOk(await exists(directory), 'the half-written file is deleted too');
  await next.take([content('a', 'again')], new Set('a'));
  t.equal(await readFile(join(directory, 'a'), 'utf8'), 'again');
  await next.take([content('../x', 'out')], new Set(['../x']));
  t.notOk(await exists(join(directory, '..', 'x')), 'an id with a path is ignored');
  t.notOk(await exists(directory), 'the directory is removed a second time');
});

async function exists(path: string): Promise<boolean> {
  return await stat(path).then(
    () => true,
    () => false,
  );
}

test('a secret stays available in memory if its file cannot be written', async (t) => {
  const errors: unknown[] = [];
  const log = { ...SILENT_LOG, error: (fields: unknown) => void errors.push(fields) };
  const directory = join(await memory(t), 'x'.repeat(300));
  const store = new SecretStore({ ...deps, log }, directory);
  await store.take([content('a', 'secret')], new Set('a'));
  t.equal(textOf(store, 'a'), 'secret');
  t.match(errors, [{ id: 'a', reason: 'ENAMETOOLONG' }]);
  t.notMatch(JSON.stringify(errors), /secret|c2VjcmV0/);
});

test('SecretStore mounts a tmpfs over its on-disk directory while it holds secrets', {
  skip: process.getuid?.() !== 0 && 'needs root to mount',
}, async (t) => {
  const { directory: place } = await scratch(t);
  const directory = join(place, 'contents');
  const store = new SecretStore(deps, directory);
  await store.take([content('a', 'one')], new Set('a'));
  t.same(mountsBelow(place), [directory]);
  const next = new SecretStore(deps, directory);
  await next.loadSaved();
  t.equal(textOf(next, 'a'), 'one');
  await next.take([content('b', 'two')], new Set('ab'));
  t.same(mountsBelow(place), [directory], 'it is mounted once');
  await next.take([], new Set());
  t.same(mountsBelow(place), []);
  t.same(await readdir(place), []);
});
