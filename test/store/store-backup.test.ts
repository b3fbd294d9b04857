import { createHash } from 'node:crypto';
import {
  existsSync,
  readdirSync,
  readFileSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import * as fc from 'fast-check';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import { fromBigInt, UINT64_MAX } from '../../src/core/int64.ts';
import type { Json, Store } from '../../src/core/store.ts';
import { StoreError } from '../../src/core/store-error.ts';
import {
  type BackupSource,
  formatBackup,
  readBackup,
  restoreBackup,
  writeBackup,
} from '../../src/store/backup.ts';
import { BackupError } from '../../src/store/backup-error.ts';
import { checkFinished } from '../../src/store/copy.ts';
import { MemoryStore } from '../../src/store/memory.ts';
import { SealedStore } from '../../src/store/sealed.ts';
import { SqliteStore } from '../../src/store/sqlite.ts';
import { StateKeyFile } from '../../src/store/state-key.ts';
import { createUnlockKey } from '../../src/store/wrapped-key.ts';
import { stoppedAfter } from '../io/stopped-files.ts';

const STATE_KEY = Uint8Array.from({ length: 32 }, (_, index) => 100 + index);
const SECRET = 'correct horse battery staple';
const NOW_MS = Date.UTC(2026, 0, 2, 3, 4, 5);

async function sourceOf(values: Readonly<Record<string, Json>>): Promise<BackupSource> {
  const store = new MemoryStore();
  const ops = Object.entries(values).map(([key, value]) => ({ kind: 'put', key, value }) as const);
  await new SealedStore(store, STATE_KEY).transact([], ops);
  return { store, stateKey: STATE_KEY, clusterId: 'c1', nowMs: NOW_MS };
}

/** Returns the keys and values of a store, without revisions. */
async function contentOf(store: Store): Promise<[string, Json][]> {
  return (await store.list('')).entries.map(({ key, value }) => [key, value]);
}

/** Returns the error from reading a backup, or undefined if the backup is valid. */
async function refusalOf(path: string, secret?: string): Promise<BackupError | undefined> {
  try {
    await readBackup(path, secret);
    return undefined;
  } catch (error) {
    if (error instanceof BackupError) return error;
    throw error;
  }
}

async function smallBackup(t: Test, secret?: string): Promise<string> {
  const path = join(t.testdir(), 'small');
  const source = await sourceOf({ a: 1, b: SECRET });
  await writeBackup(path, { ...source, ...(secret !== undefined && { secret }) });
  return path;
}

test('a backup keeps a 64-bit integer exact', async (t) => {
  const directory = t.testdir();
  const path = join(directory, 'backup');
  await writeBackup(path, await sourceOf({ a: { n: fromBigInt(UINT64_MAX) } }));
  const store = new MemoryStore();
  const stateKeyFile = new StateKeyFile(join(directory, 'key'));
  await restoreBackup(await readBackup(path), { store, stateKeyFile });
  const restored = await contentOf(new SealedStore(store, STATE_KEY));
  t.equal(JSON.stringify(restored), `[["a",{"n":${UINT64_MAX}}]]`);
});

test('a backup restores any cluster state and preserves autolock', async (t) => {
  const directory = t.testdir();
  const unlockKey = createUnlockKey();
  let run = 0;
  const content = fc.dictionary(fc.string({ minLength: 1, unit: 'grapheme' }), fc.jsonValue());
  await fc.assert(
    fc.property(content, fc.constantFrom(undefined, unlockKey), async (values, secret) => {
      run += 1;
      const path = join(directory, `${run}.backup`);
      const source = await sourceOf(values);
      await writeBackup(path, { ...source, ...(secret !== undefined && { secret }) });
      const backup = await readBackup(path, secret);
      t.match(backup, {
        clusterId: 'c1',
        time: '2026-01-02T03:04:05.000Z',
        entries: Object.keys(values).length,
        revision: (await source.store.list('')).revision,
      });
      const store = new MemoryStore();
      const stateKeyFile = new StateKeyFile(join(directory, `${run}.key`));
      await restoreBackup(backup, { store, stateKeyFile });
      t.same(await contentOf(store), await contentOf(source.store));
      const restarted = new StateKeyFile(join(directory, `${run}.key`));
      t.equal((await restarted.read())?.kind, secret === undefined ? 'open' : 'locked');
      const opened = new SealedStore(store, await restarted.unlock(unlockKey));
      t.same(
        new Map(await contentOf(opened)),
        new Map(JSON.parse(JSON.stringify(Object.entries(values)))),
      );
    }),
    { numRuns: 40 },
  );
});

test('a backup has mode 0600 and contains no plaintext values', async (t) => {
  const directory = t.testdir();
  const path = join(directory, 'backups', 'b');
  const source = await sourceOf({ 'secrets/a': SECRET, 'secrets/b': { deep: SECRET } });
  const keyText = Buffer.from(STATE_KEY).toString('base64');
  for (const [secret, hasKey] of [
    [undefined, true],
    [createUnlockKey(), false],
    ['a passphrase', false],
  ] as const) {
    await writeBackup(path, { ...source, ...(secret !== undefined && { secret }) });
    t.equal(statSync(path).mode & 0o777, 0o600);
    t.same(readdirSync(join(directory, 'backups')), ['b']);
    const text = readFileSync(path, 'latin1');
    t.match(text, 'secrets/a', 'names are readable');
    t.notMatch(text, 'horse');
    t.equal(text.includes(keyText), hasKey, 'the key is readable only in a backup without a lock');
    t.same((await readBackup(path, secret)).stateKey, STATE_KEY);
  }
});

test('a restore refuses every truncated, extended or modified backup', async (t) => {
  for (const secret of [undefined, createUnlockKey()]) {
    const path = await smallBackup(t, secret);
    const sound = readFileSync(path);
    const accepted: string[] = [];
    const codes = new Set<string>();
    // Locked and unlocked backups differ only in the header, so test only the header of the
    // unlocked backup.
    const end = secret === undefined ? sound.indexOf('\n') + 1 : sound.length;
    for (const [at, byte] of sound.subarray(0, end).entries()) {
      const changed = Buffer.from(sound);
      // Flip the case of letters, which must be detected in both base64 and hexadecimal text.
      changed[at] = byte ^ (byte >= 0x40 ? 0x20 : 0x02);
      writeFileSync(path, changed);
      const error = await refusalOf(path, secret);
      codes.add(error?.detail.code ?? 'none');
      if (error === undefined) accepted.push(`another byte ${at}`);
      writeFileSync(path, sound.subarray(0, at));
      if ((await refusalOf(path, secret)) === undefined) accepted.push(`${at} bytes`);
    }
    for (const more of ['\n', ' ', '["x","y"]\n', sound.toString()]) {
      writeFileSync(path, sound + more);
      if ((await refusalOf(path, secret)) === undefined) accepted.push(`with ${more}`);
    }
    t.same(accepted, []);
    t.same([...codes].sort(), ['BACKUP_DAMAGED', 'BACKUP_FOREIGN', 'BACKUP_VERSION']);
    writeFileSync(path, sound);
    t.equal(await refusalOf(path, secret), undefined);
  }
});

test('a restore explains why it cannot use a locked, damaged, newer or foreign backup', async (t) => {
  const unlockKey = createUnlockKey();
  const cases: [string, string | undefined, string | undefined, RegExp][] = [
    ['locked', unlockKey, undefined, /it is locked, expected the cluster's unlock key \(SWMKEY-1/],
    ['wrong', unlockKey, createUnlockKey(), /does not open it, expected the cluster's unlock key/],
    ['no key', unlockKey, 'x', /does not open it, expected the cluster's unlock key/],
    ['flag of the key', unlockKey, undefined, /: add "--unlock-key -" to enter it$/],
    ['no passphrase', 'first', undefined, /expected the passphrase .*: add "--passphrase -"/],
    ['wrong passphrase', 'first', 'second', /does not open it, expected the passphrase/],
  ];
  for (const [title, lock, given, message] of cases) {
    const path = await smallBackup(t, lock);
    const error = await refusalOf(path, given);
    t.match(error?.message, message, title);
    t.ok(error?.message.startsWith(`Cannot restore ${path}: `), title);
  }
  const path = await smallBackup(t);
  const sound = readFileSync(path, 'utf8');
  truncateSync(path, sound.length - 30);
  t.match((await refusalOf(path))?.message, /it is damaged \(its end is missing\), use another/);
  writeFileSync(path, sound.replace('"version":1', '"version":7,"new":{}'));
  t.match(
    (await refusalOf(path))?.message,
    /by a newer weft \(format 7; this one reads up to 1\), restore it with the version/,
  );
  for (const foreign of ['', 'hello', '{"a":1}\n', 'x\n'.repeat(1_000), '\0'.repeat(17_000_000)]) {
    writeFileSync(path, foreign);
    t.match((await refusalOf(path))?.detail, { code: 'BACKUP_FOREIGN', path });
  }
  await t.rejects(readBackup(join(path, 'none')), { message: /ENOTDIR/ });
});

test('restoring an autolocked backup fails if an attacker without the encryption key removed an entry', async (t) => {
  const unlockKey = createUnlockKey();
  const path = await smallBackup(t, unlockKey);
  const lines = readFileSync(path, 'utf8').split('\n');
  // Forge a backup: drop an entry, recompute the hash, and reuse the MAC of another valid backup.
  const forged = await sourceOf({ a: 1 });
  const rest: string[] = [];
  for await (const part of formatBackup(forged)) rest.push(part);
  const body = `${lines[0]}\n${lines[1]}\n`;
  const sha256 = createHash('sha256').update(body).digest('hex');
  const { mac } = JSON.parse(rest.join('').trimEnd().split('\n').at(-1) ?? '');
  writeFileSync(path, `${body}${JSON.stringify({ entries: 1, sha256, mac })}\n`);
  t.match((await refusalOf(path, unlockKey))?.message, /it was modified without its state key/);
});

test('no backup is written if a value in the cluster store does not decrypt', async (t) => {
  const path = join(t.testdir(), 'b');
  const source = await sourceOf({ a: 1 });
  await source.store.transact([], [{ kind: 'put', key: 'b', value: SECRET }]);
  const sealed = new StoreError({ code: 'STORE_SEALED', key: 'b' });
  await t.rejects(writeBackup(path, source), sealed);
  t.same(readdirSync(join(path, '..')), [], 'nothing is left of it');
});

test('an interrupted restore is marked as unfinished and can be repeated', async (t) => {
  const directory = t.testdir();
  const values = Object.fromEntries(Array.from({ length: 600 }, (_, i) => [`k/${i}`, i]));
  const path = join(directory, 'backup');
  await writeBackup(path, await sourceOf(values));
  const backup = await readBackup(path);
  let isDone = false;
  for (let steps = 0; !isDone; steps += 1) {
    const keyPath = join(directory, `${steps}`, 'key');
    const store = new MemoryStore();
    const stateKeyFile = new StateKeyFile(keyPath);
    isDone = await stoppedAfter(steps, () => restoreBackup(backup, { store, stateKeyFile }));
    if (!isDone)
      await t.rejects(checkFinished(store), new StoreError({ code: 'STORE_UNFINISHED' }));
    const restarted = new StateKeyFile(keyPath);
    if (!isDone) await restoreBackup(backup, { store, stateKeyFile: restarted });
    await checkFinished(store);
    t.same(await restarted.read(), { kind: 'open', key: STATE_KEY });
    t.equal((await store.list('')).entries.length, 600, `${steps} steps`);
  }
});

test('a restore reports why a backup file cannot be read', async (t) => {
  const directory = t.testdir();
  const missing = join(directory, 'missing');
  t.equal(
    (await refusalOf(missing))?.message,
    `Cannot restore ${missing}: there is no such file, expected a file of "weft store backup" on the agent's host`,
  );
  t.match((await refusalOf(directory))?.message, ': it is a directory, expected');
});

test('a restore never overwrites a non-empty cluster store or another cluster’s encryption key', async (t) => {
  const directory = t.testdir();
  const path = await smallBackup(t);
  const backup = await readBackup(path);
  const stateKeyFile = new StateKeyFile(join(directory, 'key'));
  const { store } = await sourceOf({ mine: 1 });
  await t.rejects(
    restoreBackup(backup, { store, stateKeyFile }),
    new StoreError({ code: 'STORE_NOT_EMPTY', key: 'mine' }),
  );
  t.equal(existsSync(join(directory, 'key')), false);
  const key = await stateKeyFile.create();
  await t.rejects(restoreBackup(backup, { store: new MemoryStore(), stateKeyFile }), {
    message: /as the state key: it has another key, move it away/,
  });
  t.same(await stateKeyFile.read(), { kind: 'open', key });
});

test('a restore detects a backup file that is replaced after its verification', async (t) => {
  const path = await smallBackup(t);
  const backup = await readBackup(path);
  await writeBackup(path, await sourceOf({ other: 1 }));
  const store = new MemoryStore();
  const stateKeyFile = new StateKeyFile(join(path, '..', 'key'));
  await t.rejects(restoreBackup(backup, { store, stateKeyFile }), {
    message: /replaced meanwhile/,
  });
  await t.rejects(checkFinished(store), new StoreError({ code: 'STORE_UNFINISHED' }));
});

test('a crash while writing a backup leaves the previous backup intact', async (t) => {
  const directory = t.testdir();
  const values = Object.fromEntries(
    Array.from({ length: 50 }, (_, i) => [`k/${i}`, 'x'.repeat(5_000)]),
  );
  const [before, after] = [await sourceOf({ a: 1 }), await sourceOf(values)];
  const path = join(directory, 'backup');
  const seen = new Set<number>();
  let isDone = false;
  for (let steps = 0; !isDone; steps += 1) {
    await writeBackup(path, before);
    isDone = await stoppedAfter(steps, () => writeBackup(path, after));
    seen.add((await readBackup(path)).entries);
  }
  t.same([...seen], [1, 50]);
});

test('a backup of one SqliteStore can be restored into another SqliteStore', async (t) => {
  const directory = t.testdir();
  const open = (name: string): SqliteStore => {
    const store = SqliteStore.open({ path: join(directory, name), log: SILENT_LOG });
    t.teardown(() => store.close());
    return store;
  };
  const [source, target] = [open('a.db'), open('b.db')];
  const sealed = new SealedStore(source, STATE_KEY);
  await sealed.transact([], [{ kind: 'put', key: 'secrets/a', value: SECRET }]);
  const path = join(directory, 'backup');
  await writeBackup(path, { store: source, stateKey: STATE_KEY, clusterId: 'c1', nowMs: NOW_MS });
  const stateKeyFile = new StateKeyFile(join(directory, 'key'));
  await restoreBackup(await readBackup(path), { store: target, stateKeyFile });
  t.equal((await new SealedStore(target, STATE_KEY).get('secrets/a'))?.value, SECRET);
  const inClear = readdirSync(directory).filter((name) =>
    readFileSync(join(directory, name)).includes('horse'),
  );
  t.same(inClear, []);
});

test('a backup that is in no file is verified and restored', async (t) => {
  const source = { ...(await sourceOf({ 'a/ü': 1, b: 'two' })), secret: SECRET };
  let text = '';
  for await (const chunk of formatBackup(source)) text += chunk;
  const content = Buffer.from(text);
  await t.rejects(
    readBackup('the input', SECRET, content.subarray(0, -9)),
    /the input: it is damaged/,
  );
  const store = new MemoryStore();
  const stateKeyFile = new StateKeyFile(join(t.testdir(), 'key'));
  await restoreBackup(await readBackup('the input', SECRET, content), { store, stateKeyFile });
  t.same(await contentOf(store), await contentOf(source.store));
});
