import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import type { StoreEvent } from '../../../src/core/store.ts';
import { EtcdClient } from '../../../src/store/etcd/etcd-client.ts';
import { Leadership, type LeadershipState } from '../../../src/store/etcd/leadership.ts';
import { EtcdStore } from '../../../src/store/etcd.ts';
import { ETCD_MISSING, EtcdCluster, type EtcdServer } from '../../support/lab/etcd.ts';
import { Transcript } from '../../support/transcript.ts';

const skip = ETCD_MISSING;

/**
 * Opens a store with its own client, which starts at the member `first`. Both close after the test.
 */
async function open(
  t: Test,
  cluster: EtcdCluster,
  first: EtcdServer | undefined,
): Promise<{ readonly client: EtcdClient; readonly store: EtcdStore }> {
  const client = await cluster.client(t, first);
  const store = await EtcdStore.open({ client, prefix: '/weft/', log: SILENT_LOG });
  t.teardown(() => store.close());
  return { client, store };
}

/**
 * Writer of consecutive numbers. Each write requires the revision of the previous write, which
 * detects duplicates.
 */
class Counter {
  readonly #store: EtcdStore;
  #revision = 0;
  count = 0;

  constructor(store: EtcdStore) {
    this.#store = store;
  }

  /**
   * Writes the numbers up to `count`.
   *
   * @throws {Error} if the stored number does not come from the previous write
   */
  async countTo(count: number): Promise<void> {
    while (this.count < count) {
      const next = this.count + 1;
      const { ok, revision } = await this.#store.transact(
        [{ key: 'last', revision: this.#revision }],
        [
          { kind: 'put', key: 'last', value: next },
          { kind: 'put', key: `log/${next}`, value: next },
        ],
      );
      if (!ok) throw new Error(`The last number is not ${this.count}`);
      this.#revision = revision;
      this.count = next;
    }
  }
}

/** Records the numbers of a {@link Counter} as a watcher receives them. */
function numbersOf(store: EtcdStore): Transcript<unknown> {
  const received = new Transcript<unknown>();
  const hear = (events: readonly StoreEvent[]): void => {
    for (const event of events) received.add(event.kind === 'put' ? event.entry.value : event.key);
  };
  store.watch('last', hear, () => received.add('gap'));
  return received;
}

test('EtcdStore: loses and duplicates no write when an etcd member dies or hangs', {
  skip,
}, async (t) => {
  // Managed etcd has this flag, and the manual demands it of an external one.
  const cluster = await EtcdCluster.start(t, 3, ['--pre-vote']);
  const leader = await cluster.leader();
  const { store } = await open(t, cluster, leader);
  const others = cluster.servers.filter((server) => server !== leader);
  const followers = await Promise.all(
    [leader, ...others].map((server) => open(t, cluster, server)),
  );
  const transcripts = followers.map((follower) => numbersOf(follower.store));
  const counter = new Counter(store);
  await counter.countTo(20);
  const killed = counter.countTo(60);
  await transcripts[1]?.until((number) => Number(number) >= 25);
  await leader.signal('SIGKILL');
  await killed;
  leader.start();
  const next = await cluster.leader();
  const stopped = counter.countTo(100);
  await transcripts[1]?.until((number) => Number(number) >= 65);
  await next.signal('SIGSTOP');
  await stopped;
  await Promise.all(transcripts.map((received) => received.until((number) => number === 100)));
  await next.signal('SIGCONT');
  const all = Array.from({ length: 100 }, (_, i) => i + 1);
  for (const { all: received } of transcripts) t.same(received, all, 'each arrives once, in order');
  const { entries } = await store.list('log/');
  const kept = entries.map(({ value }) => Number(value)).sort((a, b) => a - b);
  t.same(kept, all);
});

test('Leadership and EtcdStore: stop without a quorum, and resume when it returns', {
  skip,
}, async (t) => {
  const cluster = await EtcdCluster.start(t, 3);
  const { store } = await open(t, cluster, cluster.servers[0]);
  const endpoints = cluster.servers.map(({ url }) => url);
  const impatient = await EtcdClient.open({ endpoints, log: SILENT_LOG, timeoutMs: 1_500 });
  t.teardown(() => impatient.close());
  const states = new Transcript<LeadershipState>();
  const leadership = new Leadership({
    client: impatient,
    prefix: '/weft/',
    value: 'a',
    log: SILENT_LOG,
    onChange: states.add,
  });
  t.teardown(() => leadership.close());
  await states.until(({ kind }) => kind === 'leading');
  const { revision } = await store.transact([], [{ kind: 'put', key: 'a', value: 1 }]);
  const [, second, third] = cluster.servers;
  await Promise.all([second?.signal('SIGKILL'), third?.signal('SIGKILL')]);
  await t.rejects(impatient.call('KV/Range', { key: Buffer.from('a') }), {
    detail: { code: 'STORE_NO_QUORUM' },
    message: /etcd has no leader: need 2 of 3 members, \S+n1:0 answers, no answer from \S+n2:0/,
  });
  await states.until(({ kind }) => kind === 'none');
  const write = store.transact([{ key: 'a', revision }], [{ kind: 'put', key: 'a', value: 2 }]);
  third?.start();
  t.match(await write, { ok: true });
  t.same((await store.get('a'))?.value, 2);
  await states.until(({ kind }) => kind === 'leading', 2);
  t.same(
    states.all.map(({ kind }) => kind),
    ['leading', 'none', 'leading'],
  );
});
