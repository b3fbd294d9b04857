import { type EventEmitter, once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import * as grpc from '@grpc/grpc-js';
import { type Test, test } from 'tap';
import { loadEtcdRpc } from '../../../src/store/etcd/etcd-endpoint.ts';
import { openClient } from '../../support/lab/etcd.ts';
import { Transcript } from '../../support/transcript.ts';

const REQUEST = { key: Buffer.from('key') };
const NO_LEADER = { code: grpc.status.UNAVAILABLE, details: 'etcdserver: no leader' };
/** Number of attempts that an election outlasts. */
const ELECTION_ATTEMPTS = 12;

type Answer = (call: EventEmitter, reply: grpc.sendUnaryData<object>) => void;

/** Model of an etcd member. While it hangs, its connections stay open and its requests wait. */
class Member {
  readonly url: string;
  /** Methods of the requests that have arrived. */
  readonly requests = new Transcript<string>();
  hasLeader = (): boolean => false;
  #awake = Promise.withResolvers<void>();
  readonly #sockets: Socket[] = [];

  constructor(url: string) {
    this.url = url;
    this.resume();
  }

  hang(): void {
    this.#awake = Promise.withResolvers();
  }

  resume(): void {
    this.#awake.resolve();
  }

  /** Ends the connections, as the client's keepalive does with those of a hung member. */
  disconnect(): void {
    for (const socket of this.#sockets.splice(0)) socket.destroy();
  }

  count(method: string): number {
    return this.requests.all.filter((one) => one === method).length;
  }

  async listen(t: Test): Promise<void> {
    const { definition } = await loadEtcdRpc();
    const server = new grpc.Server();
    const serve = (service: string, method: string, answer: Answer): void =>
      server.addService(definition[`etcdserverpb.${service}`] as grpc.ServiceDefinition, {
        [method]: (call: EventEmitter, reply: grpc.sendUnaryData<object>) => {
          this.requests.add(method);
          void this.#awake.promise.then(() => answer(call, reply));
        },
      });
    serve('Maintenance', 'Status', (_, reply) => reply(null, { header: {} }));
    serve('KV', 'Range', (_, reply) => reply(this.hasLeader() ? null : NO_LEADER, {}));
    serve('Watch', 'Watch', (stream) => {
      if (!this.hasLeader()) stream.emit('error', NO_LEADER);
    });
    const injector = server.createConnectionInjector(grpc.ServerCredentials.createInsecure());
    const listener = createServer((socket) => {
      this.#sockets.push(socket);
      injector.injectConnection(socket);
    });
    await once(listener.listen(this.url.slice('unix:'.length)), 'listening');
    t.teardown(() => {
      listener.close();
      server.forceShutdown();
    });
  }
}

/** Opens a client whose first member hangs. The other two have no leader. */
async function start(t: Test) {
  const directory = mkdtempSync(join(tmpdir(), 'weft-members-'));
  t.teardown(() => rmSync(directory, { recursive: true }));
  const memberAt = (name: string) => new Member(`unix:${join(directory, name)}`);
  const members = [memberAt('n1'), memberAt('n2'), memberAt('n3')] as const;
  const [hung, ...others] = members;
  hung.hang();
  for (const member of members) await member.listen(t);
  const client = await openClient(
    t,
    members.map(({ url }) => url),
  );
  return { client, hung, others };
}

for (const isDropped of [false, true]) {
  const member = isDropped ? 'a hung member whose connection drops' : 'a hung member';
  test(`EtcdClient: outlasts a long election, and does not return to ${member}`, async (t) => {
    const { client, hung, others } = await start(t);
    const attempts = () => others.reduce((sum, one) => sum + one.count('Range'), 0);
    for (const one of others) one.hasLeader = () => attempts() > ELECTION_ATTEMPTS;
    if (isDropped)
      void hung.requests.until((method) => method === 'Status').then(() => hung.disconnect());
    t.match(await client.call('KV/Range', REQUEST), { kvs: [] });
    t.ok(hung.count('Range') <= 1, 'only the first attempt goes there');
  });
}

test('EtcdClient: a watch that finds no leader does not move to a hung member', async (t) => {
  const { client, hung, others } = await start(t);
  const [second, third] = others;
  second.hasLeader = () => true;
  await client.call('KV/Range', REQUEST);
  second.hasLeader = () => false;
  client.watch({ ...REQUEST, afterRevision: 0, onChange: () => {}, onCompacted: () => {} });
  await third.requests.until((method) => method === 'Watch');
  await second.requests.until((method) => method === 'Watch', second.requests.all.length);
  t.equal(hung.count('Watch'), 0);
});

test('EtcdClient: uses a hung member again once it answers', async (t) => {
  const { client, hung, others } = await start(t);
  const call = client.call('KV/Range', REQUEST);
  await others[1].requests.until((method) => method === 'Range');
  hung.hasLeader = () => true;
  hung.resume();
  t.match(await call, { kvs: [] });
});
