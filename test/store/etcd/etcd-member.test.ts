import { readdirSync, rmSync } from 'node:fs';
import { readdir } from 'node:fs/promises';
import { t, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import type { Store } from '../../../src/core/store.ts';
import { killProcess } from '../../../src/io/process.ts';
import { EtcdStore } from '../../../src/store/etcd.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { ETCD_MISSING } from '../../support/lab/etcd.ts';
import { type EtcdHost, EtcdHosts } from '../../support/lab/etcd-hosts.ts';

const PREFIX = 'number/';

/**
 * Writer of the numbers 1, 2, 3 and so on. It retries each write, and a failed write may still have
 * been applied.
 */
class Writer {
  readonly #store: Store;
  readonly #ended: Promise<void>;
  #written = 0;
  #isOver = false;

  constructor(store: Store) {
    this.#store = store;
    this.#ended = this.#run();
  }

  /** Resolves when a write that started after this call has succeeded. */
  async progress(): Promise<void> {
    const before = this.#written;
    const isLater = async () => (this.#written > before + 1 ? true : undefined);
    await eventually('a write is done', isLater);
  }

  /** Stops writing and returns the last written number. */
  async end(): Promise<number> {
    this.#isOver = true;
    await this.#ended;
    return this.#written;
  }

  async #run(): Promise<void> {
    while (!this.#isOver) {
      const value = this.#written + 1;
      const key = `${PREFIX}${String(value).padStart(9, '0')}`;
      const isDone = await this.#store.transact([], [{ kind: 'put', key, value }]).then(
        () => true,
        () => false,
      );
      if (isDone) this.#written = value;
    }
  }
}

async function readNumbers(store: Store): Promise<unknown[]> {
  return (await store.list(PREFIX)).entries.map(({ value }) => value);
}

if (ETCD_MISSING) {
  test("EtcdMember runs a host's member of the managed etcd cluster", {
    skip: ETCD_MISSING,
  }, () => {});
} else {
  const hosts = await EtcdHosts.make(t, 3);
  const [first, second, third] = hosts.all as [EtcdHost, EtcdHost, EtcdHost];
  const names = hosts.all.map(({ name }) => name);
  const openStore = async (host: EtcdHost): Promise<EtcdStore> => {
    const client = await hosts.client(host);
    return await EtcdStore.open({ client, prefix: '/', log: SILENT_LOG });
  };
  await first.start({ kind: 'new' });
  const store = await openStore(first);
  const writer = new Writer(store);
  const roster = await hosts.roster(first);
  /** Takes the leadership from the first member, once no election or restart can interfere. */
  const handOver = async (): Promise<boolean> => {
    for (const host of hosts.all) {
      const client = await hosts.client(host);
      await eventually(`${host.name} serves reads`, () =>
        client.call('KV/Range', { key: Buffer.from(PREFIX) }).catch(() => undefined),
      );
    }
    return await roster.handOver(first.member?.endpoint ?? '');
  };

  test('an etcd cluster grows from one member to three during writes', async (t) => {
    second.failingConnections = 2;
    await hosts.join(second, first);
    t.equal(second.failingConnections, 0, 'a member joins although its first connections fail');
    await hosts.join(third, first);
    t.match(
      await roster.list(),
      names.map((name) => ({ name, hasStarted: true, isLearner: false })),
    );
    t.same(await roster.invite(third.name), { kind: 'member' });
  });

  test('writes continue when the etcd leader is killed or partitioned', async (t) => {
    t.ok(await handOver());
    const leader = await hosts.leader();
    t.not(leader, first);
    const other = await openStore(leader === second ? third : second);
    killProcess((await leader.member?.pid()) ?? 0);
    await writer.progress();

    t.ok(await handOver());
    const next = await hosts.leader();
    hosts.setCut(next, true);
    await writer.progress();
    hosts.setCut(next, false);
    await writer.progress();
    const { revision } = await store.list('');
    await other.reached(revision);
    t.same((await readNumbers(other)).slice(0, 3), [1, 2, 3]);
    await other.close();
  });

  test('a restarted agent adopts its running etcd member', async (t) => {
    const pid = await third.member?.pid();
    await third.leave();
    await writer.progress();
    t.same(readdirSync(third.place.socketDirectory).sort(), ['client:0', `${third.name}:0`]);
    await third.start({ kind: 'resume' }, names);
    t.equal(await third.member?.pid(), pid);
    const there = await openStore(third);
    await there.reached((await store.list('')).revision);
    await there.close();
  });

  test('the agent recreates the deleted Unix sockets of its etcd member and peer tunnels', async (t) => {
    const { socketDirectory } = second.place;
    const pid = await second.member?.pid();
    const sockets = readdirSync(socketDirectory).sort();
    t.equal(sockets.length, 4);
    rmSync(socketDirectory, { recursive: true });
    await eventually('all sockets are there', async () => {
      const found = await readdir(socketDirectory).catch(() => []);
      return found.length === sockets.length ? true : undefined;
    });
    t.same(readdirSync(socketDirectory).sort(), sockets);
    t.not(await second.member?.pid(), pid, 'etcd cannot make its sockets again while it runs');
    t.ok(await handOver());
    await writer.progress();
  });

  test('an etcd member removed while stopped reports MEMBER_REMOVED and can rejoin', async (t) => {
    await third.member?.stop();
    await third.leave();
    await eventually('it is removed', async () =>
      (await roster.retain(new Set([first.name, second.name]))).length === 0 ? true : undefined,
    );
    await third.start({ kind: 'resume' }, names);
    t.match(await third.lost, { detail: { code: 'MEMBER_REMOVED' } });
    await third.erase();
    await hosts.join(third, first);
    t.same(
      (await roster.list()).map(({ name }) => name),
      names,
    );
  });

  test('the last etcd member recovers with --force-new-cluster and loses no write', async (t) => {
    await second.erase();
    await third.erase();
    const last = writer.end();
    await first.leave();
    await first.start({ kind: 'force-new' });
    const numbers = Array.from({ length: await last }, (_, i) => i + 1);
    t.same(await readNumbers(store), numbers);
    t.same(
      (await roster.list()).map(({ name }) => name),
      [first.name],
    );
    await store.close();
  });
}
