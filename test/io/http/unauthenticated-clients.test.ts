import { once } from 'node:events';
import { connect as connectTcp, type Socket } from 'node:net';
import { connect as connectTls, type TLSSocket } from 'node:tls';
import { type Test, test } from 'tap';
import { HttpClient } from '../../../src/io/http/http-client.ts';
import { type PeerHandler, serveTls } from '../../../src/io/http/http-server.ts';
import { BODY_BYTES_MAX } from '../../../src/io/http/unauthenticated-clients.ts';
import { tlsClientOptions } from '../../../src/io/pki/tls-options.ts';
import { identityFrom, MAKER } from '../../support/manager/certificates.ts';

/** Responds with the request's body size and the kind of peer. */
const describe: PeerHandler = async (request, { peer }) =>
  Response.json({ bytes: (await request.text()).length, kind: peer.kind });

/** Starts a manager's TLS server. */
async function serve(t: Test, handler: PeerHandler = describe) {
  const root = await MAKER.newRoot(Date.now());
  const identity = await identityFrom(root, { role: 'manager' });
  const address = { host: '127.0.0.1', port: 0 };
  const server = await serveTls(handler, address, identity, (_, socket) => socket.destroy());
  t.teardown(() => server.close());
  const node = await identityFrom(root);
  const clientOf = (options: Parameters<typeof tlsClientOptions>[0]) =>
    new HttpClient(
      {
        kind: 'tls',
        port: server.port,
        host: '127.0.0.1',
        options: () => tlsClientOptions(options),
      },
      { peerName: 'the manager' },
    );
  const stranger = clientOf({ trust: node.trust });
  return { port: server.port, manager: clientOf(identity), node: clientOf(node), stranger };
}

/**
 * Opens a TLS connection without a certificate. The server may evict the handshake for a newer
 * handshake.
 */
async function secure(port: number): Promise<TLSSocket> {
  const socket = connectTls({ host: '127.0.0.1', port, rejectUnauthorized: false });
  await new Promise((resolve) => {
    socket
      .once('secureConnect', resolve)
      .once('close', resolve)
      .on('error', () => {});
  });
  return socket;
}

/** Resolves when the server has closed a connection. */
async function closed(socket: Socket): Promise<void> {
  socket.resume();
  if (!socket.destroyed) await new Promise((resolve) => socket.once('close', resolve));
}

const HEAD = 'POST /weft/v1/join HTTP/1.1\r\nHost: x\r\n';

/** Incomplete requests by name. The empty request sends nothing after the handshake. */
const UNFINISHED = {
  nothing: '',
  'half a header': 'POST /weft/v1/join HT',
  'half a body': `${HEAD}Content-Length: 1000\r\n\r\n{"token":`,
  'half a chunk': `${HEAD}Transfer-Encoding: chunked\r\n\r\n400\r\nx`,
} as const;

test("the manager's TLS server disconnects stalled clients and keeps serving nodes", {
  timeout: 120_000,
}, async (t) => {
  const { port, node, stranger } = await serve(t);
  const sockets: Promise<Socket>[] = [];
  for (const text of Object.values(UNFINISHED)) {
    for (let count = 0; count < 40; count += 1) {
      sockets.push(
        secure(port).then((socket) => {
          socket.write(text);
          return socket;
        }),
      );
    }
  }
  for (let count = 0; count < 300; count += 1) {
    const socket = connectTcp(port, '127.0.0.1').on('error', () => {});
    // These bytes begin a TLS record with a ClientHello.
    socket.write(Buffer.from([0x16, 3, 1, 2, 0, 1, 0, 1]));
    sockets.push(Promise.resolve(socket));
  }
  const all = await Promise.all(sockets);
  t.match(await node.json('POST', '/', { body: 'x'.repeat(1_000_000) }), { kind: 'node' });
  t.match(await stranger.json('POST', '/', { body: 'x' }), { kind: 'none', bytes: 3 });
  await Promise.all(all.map(closed));
  t.pass('all are closed');
});

test('a TLS client without a certificate may send only one small request per connection', async (t) => {
  const { port, node, stranger } = await serve(t);
  const body = 'x'.repeat(BODY_BYTES_MAX);
  t.match(await node.json('POST', '/', { body }), { bytes: BODY_BYTES_MAX + 2 });
  await t.rejects(stranger.json('POST', '/', { body }), { message: /too large: 65536 bytes/ });

  const idle = await secure(port);
  idle.write('GET / HTTP/1.1\r\nHost: x\r\nConnection: keep-alive\r\n\r\n');
  await closed(idle);

  const announced = await secure(port);
  announced.write(`${HEAD}Content-Length: 8388608\r\n\r\n`);
  const [answer] = await once(announced, 'data');
  t.match(String(answer), /^HTTP\/1.1 413 /, 'before any of the body has come');
  await closed(announced);

  const endless = await secure(port);
  endless.write(`${HEAD}Transfer-Encoding: chunked\r\n\r\n`);
  const chunk = `4000\r\n${'x'.repeat(0x4000)}\r\n`;
  const feeding = setInterval(() => endless.write(chunk), 1);
  await closed(endless);
  clearInterval(feeding);

  const upgrade = await secure(port);
  upgrade.write(
    'GET /weft/v1/etcd HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: weft-etcd\r\n\r\n',
  );
  await closed(upgrade);
});

test('clients with a join token queue beyond the limit for strangers, which still holds', async (t) => {
  const STRANGERS_MAX = 128;
  const turn = Promise.withResolvers<void>();
  let onWaiting = (): void => {};
  const { stranger } = await serve(t, async ({ url }, { vouch }) => {
    if (url.endsWith('/token')) vouch?.();
    onWaiting();
    await turn.promise;
    return Response.json('answered');
  });
  const answers: Promise<unknown>[] = [];
  const wait = (path: string): Promise<unknown> =>
    new Promise((resolve, reject) => {
      onWaiting = () => resolve(undefined);
      answers.push(stranger.json('POST', path).catch(reject));
    });
  for (let count = 0; count <= STRANGERS_MAX; count += 1) await wait('/token');
  for (let count = 0; count < STRANGERS_MAX; count += 1) await wait('/');
  await t.rejects(stranger.json('POST', '/'), { message: /connection was closed/ });
  turn.resolve();
  t.same(new Set(await Promise.all(answers)), new Set(['answered']));
});

test("the manager's TLS server takes a long query only from a manager", async (t) => {
  const { manager, node, stranger } = await serve(t);
  const request = { query: { spec: 'x'.repeat(20_000) } };
  for (const other of [node, stranger]) {
    t.match(await manager.json('GET', '/', request), { kind: 'node' });
    await t.rejects(other.json('GET', '/', request));
    t.match(await other.json('GET', '/'), { bytes: 0 });
  }
});
