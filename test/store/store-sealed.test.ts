import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import type { Json, Store, StoreEvent } from '../../src/core/store.ts';
import { StoreError } from '../../src/core/store-error.ts';
import { MemoryStore } from '../../src/store/memory.ts';
import { SealedStore } from '../../src/store/sealed.ts';
import { SqliteStore } from '../../src/store/sqlite.ts';
import { testStoreCompliance } from '../compliance/store.ts';

const STATE_KEY = new Uint8Array(32).fill(7);
const SECRET = 'correct horse battery staple';

const put = (key: string, value: Json) => ({ kind: 'put', key, value }) as const;

testStoreCompliance(
  'SealedStore of MemoryStore',
  (_t, log) => new SealedStore(new MemoryStore(log), STATE_KEY),
);

testStoreCompliance('SealedStore of SqliteStore', (t, log) => {
  const store = SqliteStore.open({ path: join(t.testdir(), 'store.db'), log });
  return new SealedStore(store, STATE_KEY);
});

/** Creates a sealed store with two entries, and returns it with its underlying store. */
async function sealedPair(t: Test): Promise<{ under: Store; sealed: SealedStore }> {
  const under = new MemoryStore();
  const sealed = new SealedStore(under, STATE_KEY);
  t.teardown(() => sealed.close());
  await sealed.transact([], [put('secrets/a', SECRET), put('secrets/b', 'other')]);
  return { under, sealed };
}

test('SealedStore: no plaintext value appears in the files of a SqliteStore', async (t) => {
  const directory = t.testdir();
  const inFiles = (text: string): string[] =>
    readdirSync(directory).filter((name) => readFileSync(join(directory, name)).includes(text));
  const path = join(directory, 'store.db');
  const sealed = new SealedStore(SqliteStore.open({ path, log: SILENT_LOG }), STATE_KEY);
  for (const value of [SECRET, { deep: [SECRET] }, 'gone']) {
    await sealed.transact([], [put('secrets/a', value)]);
  }
  t.same(inFiles('secrets/a'), ['store.db-wal'], 'keys are found where values would be');
  t.same(inFiles('horse'), []);
  await sealed.close();
  t.same(inFiles('secrets/a'), ['store.db']);
  t.same(inFiles('horse'), []);

  const plain = SqliteStore.open({ path: join(directory, 'plain.db'), log: SILENT_LOG });
  await plain.transact([], [put('secrets/a', SECRET)]);
  await plain.close();
  t.same(inFiles('horse'), ['plain.db'], 'a value that is not sealed would be found');
});

test('the encrypted store refuses a modified, moved or unencrypted value, and the error names the entry', async (t) => {
  const { under, sealed } = await sealedPair(t);
  const other = (await under.get('secrets/b'))?.value ?? null;
  for (const value of [other, `${other}`.replace(/^./, '_'), '', SECRET, { plain: true }, null]) {
    await under.transact([], [put('secrets/a', value)]);
    const refusal = { detail: { code: 'STORE_SEALED', key: 'secrets/a' }, message: /"secrets\/a"/ };
    await t.rejects(sealed.get('secrets/a'), refusal);
    await t.rejects(sealed.list('secrets/'), refusal);
  }
  t.equal((await sealed.get('secrets/b'))?.value, 'other');
  const foreign = new SealedStore(under, new Uint8Array(32));
  await t.rejects(
    foreign.get('secrets/b'),
    new StoreError({ code: 'STORE_SEALED', key: 'secrets/b' }),
  );
});

test('SealedStore: notifies watchers of lost events when a value does not decrypt', async (t) => {
  const { under, sealed } = await sealedPair(t);
  const received: StoreEvent[] = [];
  let gaps = 0;
  sealed.watch(
    '',
    (events) => received.push(...events),
    () => {
      gaps += 1;
    },
  );
  await sealed.transact([], [put('secrets/b', 'new')]);
  await under.transact([], [put('secrets/b', 'in clear')]);
  await sealed.transact([], [put('secrets/b', 'newer')]);
  t.match(received, [{ entry: { value: 'new' }, previous: { value: 'other' } }]);
  t.equal(received.length, 1, 'the watch has ended');
  t.equal(gaps, 1);
});

test('SealedStore: decrypts a watch event’s previous value only on access', async (t) => {
  const { under, sealed } = await sealedPair(t);
  await under.transact([], [put('secrets/a', 'in clear')]);
  const received: StoreEvent[] = [];
  sealed.watch('', (events) => received.push(...events));
  await sealed.transact([], [put('secrets/a', 'repaired')]);
  t.match(received, [{ kind: 'put', entry: { value: 'repaired' } }]);
  t.throws(
    () => received[0]?.previous?.value,
    new StoreError({ code: 'STORE_SEALED', key: 'secrets/a' }),
  );
});

test('the encrypted store notifies its watchers when the underlying store has lost watch events', (t) => {
  let report: (() => void) | undefined;
  const under: Store = Object.assign(new MemoryStore(), {
    watch: (_prefix: string, _onEvents: unknown, onGap?: () => void) => {
      report = onGap;
      return () => {};
    },
  });
  let gaps = 0;
  new SealedStore(under, STATE_KEY).watch(
    '',
    () => {},
    () => {
      gaps += 1;
    },
  );
  report?.();
  t.equal(gaps, 1);
  t.end();
});
