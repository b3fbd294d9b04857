import { chmod, readdir, readFile, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { EncryptionKeyFile } from '../../../src/node/files/node-files.ts';

test('a node’s encryption key is generated once, and only the file’s owner may read it', async (t) => {
  const directory = t.testdir();
  const path = join(directory, 'state', 'encryption.key');
  const file = new EncryptionKeyFile(path, SILENT_LOG);
  const key = await file.load();
  t.equal(key.length, 32);
  t.same(await file.load(), key);
  t.equal((await stat(path)).mode & 0o777, 0o600);
  t.equal((await stat(join(directory, 'state'))).mode & 0o077, 0);
  t.equal(await readFile(path, 'utf8'), `${Buffer.from(key).toString('base64')}\n`);
  await file.remove();
  t.same(await readdir(join(directory, 'state')), []);
  await file.remove();
  t.notSame(await file.load(), key, 'generates a new key after removal');
});

test('loading a world-readable encryption key file restricts access to its owner', async (t) => {
  const path = join(t.testdir(), 'encryption.key');
  const file = new EncryptionKeyFile(path, SILENT_LOG);
  await file.load();
  await chmod(path, 0o644);
  await file.load();
  t.equal((await stat(path)).mode & 0o777, 0o600);
});

test('a damaged encryption key is replaced with a warning, and a newer file stays', async (t) => {
  const path = join(t.testdir(), 'encryption.key');
  const warnings: object[] = [];
  const file = new EncryptionKeyFile(path, { ...SILENT_LOG, warn: (one) => warnings.push(one) });
  for (const text of ['', '{', 'c2hvcnQ=\n', `${'A'.repeat(60)}\n`]) {
    await writeFile(path, text);
    t.same(await file.load(), await file.load());
    t.match(warnings.splice(0), { length: 1, 0: { error: path } });
  }
  await writeFile(path, '{"version":2}');
  await t.rejects(file.load(), /newer weft/);
});
