import { spawn } from 'node:child_process';
import { setTimeout as delay } from 'node:timers/promises';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { StoreError } from '../../../src/core/store-error.ts';
import type { EtcdClient } from '../../../src/store/etcd/etcd-client.ts';
import { Leadership, type LeadershipState } from '../../../src/store/etcd/leadership.ts';
import { EtcdStore } from '../../../src/store/etcd.ts';
import { FaultyPath } from '../../io/faulty-path.ts';
import { ETCD_MISSING, EtcdCluster, openClient } from '../../support/lab/etcd.ts';
import { Lines } from '../../support/lab/lines.ts';
import { Transcript } from '../../support/transcript.ts';

const skip = ETCD_MISSING;
const PREFIX = '/weft/';

/**
 * Candidates with one chronological log of their state changes: `a leads`, `b follows a`, `b none`.
 */
class Candidates {
  readonly said = new Transcript<string>();
  readonly #t: Test;

  constructor(t: Test) {
    this.#t = t;
  }

  add(name: string, client: EtcdClient, isUnrivaled = false): Leadership {
    const onChange = (state: LeadershipState): void => {
      if (state.kind === 'leading') this.said.add(`${name} leads`);
      else if (state.kind === 'none') this.said.add(`${name} none`);
      else this.said.add(`${name} follows ${state.leader}`);
    };
    const leadership = new Leadership({
      client,
      prefix: PREFIX,
      value: name,
      log: SILENT_LOG,
      onChange,
      isUnrivaled: async () => isUnrivaled,
    });
    this.#t.teardown(() => leadership.close());
    return leadership;
  }

  /** Waits until all `lines` appear in the log, after the first `start` entries. */
  async hear(lines: readonly string[], start = 0): Promise<void> {
    await Promise.all(lines.map((line) => this.said.until((said) => said === line, start)));
  }
}

test('Leadership: elects one leader, and another when the leader resigns', { skip }, async (t) => {
  const cluster = await EtcdCluster.start(t, 1);
  const candidates = new Candidates(t);
  const a = candidates.add('a', await cluster.client(t));
  await candidates.hear(['a leads']);
  const b = candidates.add('b', await cluster.client(t));
  await candidates.hear(['b follows a']);
  await a.resign();
  await candidates.hear(['b leads', 'a follows b']);
  t.same(
    candidates.said.all.slice(0, 3),
    ['a leads', 'b follows a', 'a none'],
    'a steps down first',
  );
  await cluster.servers[0]?.signal('SIGKILL');
  cluster.servers[0]?.start();
  await a.resign();
  await b.close();
  await candidates.hear(['b none', 'a leads'], 4);
  t.equal(
    candidates.said.all.filter((said) => said.endsWith('leads')).length,
    3,
    'a restart of etcd changes nothing',
  );
});

test('Leadership: only one of several concurrent takeovers wins, and the old leader is fenced', {
  skip,
}, async (t) => {
  const cluster = await EtcdCluster.start(t, 1);
  const candidates = new Candidates(t);
  const client = await cluster.client(t);
  const a = candidates.add('a', client);
  await candidates.hear(['a leads']);
  const store = await EtcdStore.open({ client, prefix: PREFIX, log: SILENT_LOG });
  t.teardown(() => store.close());
  if (a.state.kind !== 'leading') throw new Error('a leads');
  store.fence = a.state.term;
  const [b, c] = [
    candidates.add('b', await cluster.client(t)),
    candidates.add('c', await cluster.client(t)),
  ];
  await candidates.hear(['b follows a', 'c follows a']);
  const put = { kind: 'put', key: 'a', value: 1 } as const;
  t.match(await store.transact([], [put]), { ok: true });
  const { term } = a.state;
  const taken = await Promise.all([b.takeOver(term), c.takeOver(term)]);
  t.same([...taken].sort(), [false, true]);
  const fenced = new StoreError({ code: 'STORE_FENCED' });
  await t.rejects(store.transact([], [{ ...put, value: 2 }]), fenced);
  await t.rejects(
    store.transact([], [{ kind: 'delete', key: 'b' }]),
    fenced,
    'also without a change',
  );
  t.equal((await store.get('a'))?.value, 1);
  const winner = taken[0] ? 'b' : 'c';
  await candidates.hear([`${winner} leads`, `a follows ${winner}`]);
  t.equal(await a.takeOver(term), false, 'that term is over');
  t.equal(
    await (taken[0] ? b : c).takeOver(term),
    true,
    'the new leader’s takeover succeeds again',
  );
  store.fence = undefined;
  t.match(await store.transact([], [put]), { ok: true });
});

test('Leadership: a leader cut off from etcd steps down before another candidate wins', {
  skip,
}, async (t) => {
  const cluster = await EtcdCluster.start(t, 1);
  const path = await FaultyPath.open(t, cluster.servers[0]?.url ?? '');
  const candidates = new Candidates(t);
  candidates.add('a', await openClient(t, [path.url]));
  await candidates.hear(['a leads']);
  candidates.add('b', await cluster.client(t));
  await candidates.hear(['b follows a']);
  path.cut();
  await candidates.hear(['b leads']);
  const { all } = candidates.said;
  // The two candidates may notice the vacancy in either order.
  const inOrder = [...all.slice(0, 2), ...all.slice(2, 4).sort(), ...all.slice(4)];
  t.same(inOrder, ['a leads', 'b follows a', 'a none', 'b none', 'b leads']);
  path.mend();
  await candidates.hear(['a follows b']);
});

test('Leadership: a leader that is heard outlasts a time in which etcd takes no renewal', {
  skip,
}, async (t) => {
  const cluster = await EtcdCluster.start(t, 1);
  const clients = [await cluster.client(t), await cluster.client(t)] as const;
  for (const client of clients) client.renewLease = () => Promise.reject(new Error('stalled'));
  const candidates = new Candidates(t);
  candidates.add('a', clients[0], true);
  await candidates.hear(['a leads']);
  const b = candidates.add('b', clients[1]);
  const pulse = setInterval(() => b.recordPulse(), 500);
  await delay(8_000);
  clearInterval(pulse);
  t.same(candidates.said.all, ['a leads', 'b follows a']);
  await candidates.hear(['b leads', 'a follows b']);
});

/**
 * Script of a leader that writes in a loop. It prints a line after its first write, and the error
 * code that stops it.
 */
const ENDLESS_LEADER = `
  import { SILENT_LOG as log } from '${import.meta.resolve('../../../src/core/capabilities.ts')}';
  import { EtcdClient } from '${import.meta.resolve('../../../src/store/etcd/etcd-client.ts')}';
  import { Leadership } from '${import.meta.resolve('../../../src/store/etcd/leadership.ts')}';
  import { EtcdStore } from '${import.meta.resolve('../../../src/store/etcd.ts')}';
  const client = await EtcdClient.open({ endpoints: [process.argv[1]], log });
  const store = await EtcdStore.open({ client, prefix: '${PREFIX}', log });
  const term = await new Promise((resolve) => {
    const onChange = (state) => {
      if (state.kind === 'leading') resolve(state.term);
      else if (state.kind === 'following') console.log('follows ' + state.leader);
    };
    new Leadership({ client, prefix: '${PREFIX}', value: 'process', log, onChange });
  });
  store.fence = term;
  try {
    for (let value = 1; ; value += 1) {
      await store.transact([], [{ kind: 'put', key: 'by-process', value }]);
      if (value === 1) console.log('writes');
    }
  } catch (error) {
    console.log(error.detail.code);
  }
`;

test('Leadership: a leader deposed during SIGSTOP writes nothing after it resumes', {
  skip,
}, async (t) => {
  const cluster = await EtcdCluster.start(t, 1);
  const argv = ['--input-type=module', '--eval', ENDLESS_LEADER, cluster.servers[0]?.url ?? ''];
  const leader = spawn(process.execPath, argv, { stdio: ['ignore', 'pipe', 'inherit'] });
  t.teardown(() => leader.kill('SIGKILL'));
  const lines = new Lines(leader);
  await lines.until(/writes/);
  const client = await cluster.client(t);
  const candidates = new Candidates(t);
  const heir = candidates.add('heir', client);
  await candidates.hear(['heir follows process']);
  leader.kill('SIGSTOP');
  if (heir.state.kind !== 'following') throw new Error('The process leads');
  t.equal(await heir.takeOver(heir.state.term), true);
  const store = await EtcdStore.open({ client, prefix: PREFIX, log: SILENT_LOG });
  t.teardown(() => store.close());
  const before = await store.get('by-process');
  leader.kill('SIGCONT');
  const said = [await lines.next(), await lines.next()];
  t.same(said.sort(), ['STORE_FENCED', 'follows heir']);
  t.same(await store.get('by-process'), before);
});
