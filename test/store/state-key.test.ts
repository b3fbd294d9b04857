import { existsSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';
import { StoreError } from '../../src/core/store-error.ts';
import { StateKeyFile } from '../../src/store/state-key.ts';
import {
  createUnlockKey,
  parseUnlockKey,
  unwrapKey,
  wrapKey,
} from '../../src/store/wrapped-key.ts';
import { stoppedAfter } from '../io/stopped-files.ts';

const KEY = Uint8Array.from({ length: 32 }, (_, index) => 200 + index);
const LOCKED = new StoreError({ code: 'STORE_LOCKED' });
const MALFORMED = new StoreError({ code: 'UNLOCK_KEY_MALFORMED' });
const WRONG = new StoreError({ code: 'UNLOCK_KEY_WRONG' });

/** Returns the names of the files in `directory` that contain `key` in plaintext. */
function filesWithKey(directory: string, key: Uint8Array): string[] {
  const text = Buffer.from(key).toString('base64');
  return readdirSync(directory).filter((name) =>
    readFileSync(join(directory, name), 'latin1').includes(text),
  );
}

test('unlock keys have swarmkit’s format', (t) => {
  t.match(createUnlockKey(), /^SWMKEY-1-[A-Za-z0-9+/]{43}$/);
  t.not(createUnlockKey(), createUnlockKey());
  // The key is an example from Docker's documentation. The expected bytes come from `base64 -d`.
  const documented = 'SWMKEY-1-WuYH/IX284+lRcXuoVf38viIDK3HJEKY13MIHX+tTt8';
  t.equal(
    Buffer.from(parseUnlockKey(documented)).toString('hex'),
    '5ae607fc85f6f38fa545c5eea157f7f2f8880cadc7244298d773081d7fad4edf',
  );
  for (const text of [
    '',
    'SWMKEY-1-',
    documented.slice(9),
    documented.slice(0, -1),
    `${documented}=`,
    `${documented}A`,
    ` ${documented}`,
    documented.replace('+', '-'),
    documented.replace(/8$/, '9'),
    documented.replace('KEY-1', 'KEY-2'),
  ]) {
    t.throws(() => parseUnlockKey(text), MALFORMED, text);
  }
  t.end();
});

test('wrapKey: a wrapped key can be unwrapped only with the secret that wrapped it', async (t) => {
  const unlockKey = createUnlockKey();
  for (const secret of [undefined, unlockKey, 'a passphrase']) {
    const wrapped = await wrapKey(KEY, secret);
    t.same(await unwrapKey(wrapped, secret), KEY);
    if (secret === undefined) continue;
    t.notMatch(JSON.stringify(wrapped), Buffer.from(KEY).toString('base64'));
    await t.rejects(unwrapKey(wrapped), LOCKED);
    await t.rejects(unwrapKey(wrapped, createUnlockKey()), WRONG);
  }
  await t.rejects(wrapKey(KEY, ''), MALFORMED);
  await t.rejects(wrapKey(KEY, 'SWMKEY-1-x'), MALFORMED);
});

test("the cluster store's encryption key can be locked with an unlock key, relocked with another, and left unlocked", async (t) => {
  const path = join(t.testdir(), 'manager', 'state-key.json');
  const [first, second] = [createUnlockKey(), createUnlockKey()];
  const running = new StateKeyFile(path);
  t.equal(await running.read(), undefined);
  const key = await running.create();
  t.equal(key.length, 32);
  t.equal(statSync(path).mode & 0o777, 0o600);
  t.same(await new StateKeyFile(path).read(), { kind: 'open', key });
  t.same(filesWithKey(join(path, '..'), key), ['state-key.json']);

  await running.lock(first);
  const restarted = new StateKeyFile(path);
  t.same(await restarted.read(), { kind: 'locked' });
  t.same(filesWithKey(join(path, '..'), key), []);
  await t.rejects(restarted.lock(second), LOCKED);
  await t.rejects(restarted.removeLock(), LOCKED);
  await t.rejects(restarted.unlock(second), WRONG);
  await t.rejects(restarted.unlock('passphrase'), MALFORMED);
  t.same(await restarted.unlock(first), key);
  t.same(await new StateKeyFile(path).read(), { kind: 'locked' }, 'it is open for one process');

  await restarted.lock(second);
  await t.rejects(new StateKeyFile(path).unlock(first), WRONG);
  t.same(await new StateKeyFile(path).unlock(second), key);
  await t.rejects(restarted.lock('passphrase'), MALFORMED);
  await Promise.all([restarted.removeLock(), restarted.lock(first), restarted.removeLock()]);
  t.same(await new StateKeyFile(path).read(), { kind: 'open', key }, 'the last call counts');
  await restarted.remove();
  t.equal(await restarted.read(), undefined);
});

test("an existing cluster's encryption key can be saved in a locked key file, which is never overwritten", async (t) => {
  const path = join(t.testdir(), 'state-key.json');
  const unlockKey = createUnlockKey();
  t.same(await new StateKeyFile(path).create({ key: KEY, unlockKey }), KEY);
  t.same(await new StateKeyFile(path).read(), { kind: 'locked' });
  t.same(await new StateKeyFile(path).unlock(unlockKey), KEY);
  await t.rejects(new StateKeyFile(path).create(), {
    detail: { code: 'STATE_KEY_UNUSABLE', path },
    message: /has another key, move it away/,
  });
  await t.rejects(new StateKeyFile(path).create({ key: KEY }), { message: /another key/ });
  t.same(await new StateKeyFile(path).create({ key: KEY, unlockKey }), KEY, 'a second try');
  t.same(await new StateKeyFile(path).unlock(unlockKey), KEY, 'the original key is unchanged');
});

test('StateKeyFile: reports every corrupted byte as STATE_KEY_UNUSABLE', async (t) => {
  const path = join(t.testdir(), 'state-key.json');
  const unlockKey = createUnlockKey();
  const file = new StateKeyFile(path);
  await file.create({ key: KEY });
  for (const lock of [undefined, unlockKey]) {
    if (lock !== undefined) await file.lock(lock);
    const sound = readFileSync(path);
    const survived: number[] = [];
    for (let at = 0; at < sound.length; at += 1) {
      const changed = Buffer.from(sound);
      changed[at] = (changed[at] ?? 0) ^ 1;
      writeFileSync(path, changed);
      const error = await new StateKeyFile(path).unlock(unlockKey).catch((caught) => caught);
      if (error.detail?.code !== 'STATE_KEY_UNUSABLE') survived.push(at);
    }
    t.same(survived, []);
    writeFileSync(path, sound);
  }
  writeFileSync(path, '');
  await t.rejects(file.read(), { detail: { path }, message: /it is empty/ });
});

test('StateKeyFile: after a crash during an unlock key change, the old or the new unlock key works', async (t) => {
  const directory = t.testdir();
  const [first, second] = [createUnlockKey(), createUnlockKey()];
  const changes: [string, (file: StateKeyFile) => Promise<void>, (string | undefined)[]][] = [
    ['locked', (file) => file.lock(second), [undefined, second]],
    ['locked anew', (file) => file.lock(second), [first, second]],
    ['opened', (file) => file.removeLock(), [first, undefined]],
  ];
  for (const [title, change, [before, after]] of changes) {
    const seen = new Set<string | undefined>();
    let isDone = false;
    for (let steps = 0; !isDone; steps += 1) {
      const path = join(directory, `${title} ${steps}`, 'key');
      const file = new StateKeyFile(path);
      await file.create({ key: KEY, ...(before === undefined ? {} : { unlockKey: before }) });
      isDone = await stoppedAfter(steps, () => change(file));
      const restarted = new StateKeyFile(path);
      const found = await restarted.read();
      const lock =
        found?.kind === 'open'
          ? undefined
          : restarted.unlock(second).then(
              () => second,
              () => first,
            );
      const unlockKey = await lock;
      seen.add(unlockKey);
      t.same(await restarted.unlock(unlockKey ?? first), KEY, `${title}, ${steps} steps`);
      t.equal(existsSync(`${path}.new`), false, 'nothing is left beside it');
      if (unlockKey !== undefined) t.same(filesWithKey(join(path, '..'), KEY), []);
    }
    t.same([...seen], [before, after], title);
  }
});
