import { t as root, type Test, test } from 'tap';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import type { StoreEvent, StoreOp } from '../../src/core/store.ts';
import { EtcdStore } from '../../src/store/etcd.ts';
import { testStoreCompliance } from '../compliance/store.ts';
import { FaultyPath } from '../io/faulty-path.ts';
import { ETCD_MISSING, EtcdCluster, openClient } from '../support/lab/etcd.ts';
import { Transcript } from '../support/transcript.ts';

const put = (key: string, value: number): StoreOp => ({ kind: 'put', key, value });

/** Formats an event as one transcript line. */
function line(event: StoreEvent): string {
  return event.kind === 'put'
    ? `${event.entry.revision} ${event.entry.key}=${event.entry.value}`
    : `${event.revision} -${event.key}`;
}

/** Records all changes of `store`, and `gap` if the watch misses changes. */
function follow(store: EtcdStore): Transcript<string> {
  const received = new Transcript<string>();
  store.watch(
    '',
    (events) => received.add(events.map(line).join(', ')),
    () => received.add('gap'),
  );
  return received;
}

async function testWith(cluster: EtcdCluster): Promise<void> {
  const [server] = cluster.servers;
  if (server === undefined) throw new Error('There is no etcd');
  let count = 0;
  /** Opens one new, empty store through each endpoint. The stores close when the test ends. */
  const open = async (
    t: Test,
    endpoints: readonly string[],
    options = {},
  ): Promise<EtcdStore[]> => {
    count += 1;
    const prefix = `/test-${count}/`;
    const stores: EtcdStore[] = [];
    for (const endpoint of endpoints) {
      const client = await openClient(t, [endpoint]);
      const store = await EtcdStore.open({ client, prefix, log: SILENT_LOG, ...options });
      t.teardown(() => store.close());
      stores.push(store);
    }
    return stores;
  };

  testStoreCompliance('EtcdStore', async (t, log) => {
    const [store] = await open(t, [server.url], { log });
    return store as EtcdStore;
  });

  test('EtcdStore: revision numbers start at a configured offset, and a second instance sees the same data', async (t) => {
    const [first, second] = await open(t, [server.url, server.url], { baseRevision: 41 });
    t.equal(await first?.head(), 41);
    t.same(await first?.transact([], [put('a', 1)]), { ok: true, revision: 42 });
    t.same(await second?.list(''), {
      entries: [{ key: 'a', value: 1, revision: 42, createRevision: 42 }],
      revision: 42,
    });
  });

  test('EtcdStore: concurrent writers lose no update while connections break', async (t) => {
    const paths = [await FaultyPath.open(t, server.url), await FaultyPath.open(t, server.url)];
    const stores = await open(t, [server.url, ...paths.map(({ url }) => url)]);
    const transcripts = stores.map(follow);
    let count = 0;
    stores[0]?.watch('n', () => {
      count += 1;
      const path = paths[Math.trunc(count / 10) % paths.length];
      if (count > 80) return;
      if (count % 10 === 1) path?.mute();
      else if (count % 10 === 4) path?.cut();
      else if (count % 10 === 5) path?.mend();
    });
    let written = 0;
    const increment = async (store: EtcdStore | undefined): Promise<void> => {
      const entry = await store?.get('n');
      const condition = { key: 'n', revision: entry?.revision ?? 0 };
      const next = put('n', Number(entry?.value ?? 0) + 1);
      if ((await store?.transact([condition], [next]))?.ok) written += 1;
    };
    let shaky = 2;
    const writers = stores.map(async (store, i) => {
      // The first writer runs until the others finish, because its writes trigger the repair of
      // their connections.
      for (let round = 0; i === 0 ? shaky > 0 : round < 20; round += 1) await increment(store);
      if (i > 0) shaky -= 1;
    });
    await Promise.all(writers);
    for (const path of paths) path.mend();
    const expected = Array.from({ length: written }, (_, i) => `${i + 1} n=${i + 1}`);
    for (const [i, store] of stores.entries()) {
      await store.reached(await store.head());
      t.same(transcripts[i]?.all, expected);
    }
  });

  test('EtcdStore: a write with a lost response applies once and returns its real result', async (t) => {
    const path = await FaultyPath.open(t, server.url);
    const [writer, other] = await open(t, [path.url, server.url]);
    if (writer === undefined || other === undefined) throw new Error('There are two stores');
    const own = follow(writer);
    const received = follow(other);
    await writer.transact([], [put('a', 1)]);
    path.mute();
    const second = writer.transact([{ key: 'a', revision: 1 }], [put('a', 2)]);
    await received.until((text) => text === '2 a=2');
    path.mend();
    t.same(await second, { ok: true, revision: 2 });
    path.mute();
    const third = writer.transact([{ key: 'a', revision: 2 }], [put('a', 3)]);
    await received.until((text) => text === '3 a=3');
    await other.transact([], [put('b', 1)]);
    await other.transact([], [put('b', 2)]);
    path.mend();
    t.same(await third, { ok: true, revision: 3 }, 'also if others have written since');
    path.cut();
    const fourth = writer.transact([{ key: 'a', revision: 3 }], [{ kind: 'delete', key: 'a' }]);
    await other.transact([], [put('b', 3)]);
    path.mend();
    t.same(await fourth, { ok: true, revision: 7 }, 'also if it was not sent at first');
    const all = ['1 a=1', '2 a=2', '3 a=3', '4 b=1', '5 b=2', '6 b=3', '7 -a'];
    await received.until((text) => text === '7 -a');
    t.same(received.all, all);
    t.same(own.all, all);
  });

  test('EtcdStore: a reconnected watcher receives the missed changes, or is notified if compaction discarded them', async (t) => {
    const path = await FaultyPath.open(t, server.url);
    const [writer, follower] = await open(t, [server.url, path.url]);
    if (writer === undefined || follower === undefined) throw new Error('There are two stores');
    const client = await cluster.client(t);
    const compact = async (): Promise<void> => {
      const { header } = await client.call('Maintenance/Status', {});
      // `call` would resend a slow compaction, and etcd refuses the second one.
      const compaction = { revision: Number(header.revision), physical: true };
      await client.callAt(server.url, 'KV/Compact', compaction, 60_000);
    };
    const received = follow(follower);
    await writer.transact([], [put('a', 1)]);
    await received.until((text) => text === '1 a=1');
    path.cut();
    await writer.transact([], [put('a', 2)]);
    await writer.transact([], [put('a', 3)]);
    path.mend();
    await received.until((text) => text === '3 a=3');
    path.cut();
    await client.call('KV/Txn', {
      compare: [],
      success: [{ requestPut: { key: Buffer.from('/elsewhere'), value: Buffer.from('1') } }],
      failure: [],
    });
    await compact();
    path.mend();
    await writer.transact([], [put('a', 4)]);
    await received.until((text) => text.endsWith('a=4'));
    t.notOk(received.all.includes('gap'), 'unrelated etcd keys cause no gap');
    path.cut();
    await writer.transact([], [put('a', 5)]);
    await writer.transact([], [put('a', 6)]);
    await compact();
    path.mend();
    await received.until((text) => text === 'gap');
    const again = follow(follower);
    t.same((await follower.get('a'))?.value, 6);
    await writer.transact([], [put('a', 7)]);
    await again.until((text) => text.endsWith('a=7'));
    t.equal(again.all.length, 1);
    t.equal(received.all.at(-1), 'gap', 'the watch has ended');
  });

  test('EtcdStore: all pages of a listing come from one revision', async (t) => {
    const [store] = await open(t, [server.url]);
    const keys = Array.from({ length: 2_500 }, (_, i) => `k/${String(i).padStart(4, '0')}`);
    await store?.transact(
      [],
      keys.map((key) => put(key, 0)),
    );
    const listing = store?.list('k/');
    await store?.transact(
      [],
      keys.map((key) => put(key, 1)),
    );
    const values = new Set((await listing)?.entries.map(({ value }) => value));
    t.equal(values.size, 1);
    const { entries = [] } = (await store?.list('k/')) ?? {};
    t.same(
      entries.map(({ key }) => key),
      keys,
    );
  });

  test('EtcdStore: errors for etcd’s limits name the etcd flag to change', async (t) => {
    const store = (await open(t, [server.url]))[0] as EtcdStore;
    const large = { kind: 'put', key: 'a', value: 'x'.repeat(2_000_000) } as const;
    await t.rejects(store.transact([], [large]), {
      detail: { code: 'STORE_UNAVAILABLE' },
      message: /nothing was written, start it with a larger --max-request-bytes/,
    });
    t.same(await store.list(''), { entries: [], revision: 0 });
    const small = await EtcdCluster.start(t, 1, ['--max-txn-ops=128']);
    const options = { client: await small.client(t), prefix: '/weft/', log: SILENT_LOG };
    await t.rejects(EtcdStore.open(options), {
      detail: { code: 'STORE_UNAVAILABLE' },
      message: /start it with --max-txn-ops=10240/,
    });
  });
}

if (ETCD_MISSING)
  test('EtcdStore: keeps the cluster state in a real etcd', { skip: ETCD_MISSING }, () => {});
else await testWith(await EtcdCluster.start(root, 1));
