import { once } from 'node:events';
import { createServer } from 'node:https';
import { type AddressInfo, createServer as createTcpServer, type Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { type Test, test } from 'tap';
import { ConnectionPool } from '../../../src/io/http/connection-pool.ts';
import { HttpClient } from '../../../src/io/http/http-client.ts';
import { forward, NotSentError } from '../../../src/io/http/http-proxy.ts';
import { serveTls } from '../../../src/io/http/http-server.ts';
import type { TlsIdentity } from '../../../src/io/pki/tls-identity.ts';
import { tlsClientOptions, tlsServerOptions } from '../../../src/io/pki/tls-options.ts';
import { ManagerClient } from '../../../src/node/session/manager-client.ts';
import { SESSION_HEADER } from '../../../src/protocol/options/version-gates.ts';
import { PEER_ROUTES } from '../../../src/protocol/peer-routes.ts';
import { identityFrom, MAKER } from '../../support/manager/certificates.ts';
import { reservePort } from '../../support/unique.ts';

const HOST = '127.0.0.1';
const REPORT = { tasks: [], portConflicts: [] };
const root = await MAKER.newRoot(Date.now());
const manager = await identityFrom(root, { role: 'manager', nodeId: 'manager1' });
const worker = await identityFrom(root);

const ANSWER = { heartbeatMs: 5_000 };

/** Fake manager that records the connection of each report. */
interface Recorder {
  port: number;
  readonly sockets: Socket[];
  /** Number of further reports at which the server closes the connection. */
  drops: number;
  readonly stop: () => void;
}

async function record(t: Test, identity: TlsIdentity = manager): Promise<Recorder> {
  const server = createServer(tlsServerOptions(identity), ({ url, socket }, response) => {
    if (url === '/weft/v1/session') return void response.write('{"kind":"ping"}\n');
    recorder.sockets.push(socket);
    if (recorder.drops-- > 0) socket.destroy();
    else response.end(JSON.stringify(ANSWER));
  });
  const stop = (): void => server.close().closeAllConnections();
  const recorder: Recorder = { port: 0, sockets: [], drops: 0, stop };
  server.keepAliveTimeout = 0;
  await once(server.listen(await reservePort(), HOST), 'listening');
  t.teardown(stop);
  recorder.port = (server.address() as AddressInfo).port;
  return recorder;
}

test('a node’s status reports share one connection until the certificate changes or the session ends', async (t) => {
  const { port, sockets } = await record(t);
  let identity = worker;
  const client = new ManagerClient(`${HOST}:${port}`, () => identity);
  const session = client.session(new AbortController().signal);
  await session.next();
  for (let count = 0; count < 3; count++) await client.report(REPORT);
  t.equal(new Set(sockets).size, 1);
  identity = await identityFrom(root, { role: 'manager' });
  await Promise.all([once(sockets[0]!, 'close'), client.report(REPORT)]);
  const last = client.report(REPORT);
  await Promise.all([once(sockets[3]!, 'close'), session.return(undefined)]);
  t.same(await last, ANSWER, 'a report under way gets its answer');
  t.equal(new Set(sockets).size, 2);
});

test('a node’s status report is sent once more if the server closes the persistent connection', async (t) => {
  const server = await record(t);
  const client = new ManagerClient(`${HOST}:${server.port}`, () => worker);
  const session = client.session(new AbortController().signal);
  await session.next();
  await client.report(REPORT);
  server.drops = 1;
  t.same(await client.report(REPORT), ANSWER);
  await client.report(REPORT);
  server.drops = 2;
  await t.rejects(client.report(REPORT), { message: /the connection was closed/ });
  await session.return(undefined);
});

test('a node’s status reports name their session, and count up', async (t) => {
  const seen: unknown[] = [];
  const server = createServer(tlsServerOptions(manager), async (request, response) => {
    const body = await text(request);
    seen.push(body === '' ? request.headers[SESSION_HEADER] : JSON.parse(body).order);
    response.end(`${JSON.stringify(ANSWER)}\n`);
  });
  await once(server.listen(0, HOST), 'listening');
  t.teardown(() => server.close().closeAllConnections());
  const client = new ManagerClient(
    `${HOST}:${(server.address() as AddressInfo).port}`,
    () => worker,
  );
  const ids = new Set<unknown>();
  for (let round = 0; round < 2; round++) {
    for await (const _ of client.session(new AbortController().signal)) {
      await client.report(REPORT);
      await client.report(REPORT);
    }
    const [sessionId, ...orders] = seen.splice(0);
    t.same(orders, [
      { sessionId, number: 1 },
      { sessionId, number: 2 },
    ]);
    ids.add(sessionId);
  }
  t.equal(ids.size, 2);
});

test('status reports forwarded to the leader share one connection and are retried when the connection closes', async (t) => {
  const server = await record(t);
  const target = {
    host: HOST,
    port: server.port,
    path: '/',
    headers: {},
    options: tlsClientOptions(manager),
    connectTimeoutMs: 60_000,
    failover: new Promise<void>(() => {}),
    pool: new ConnectionPool(),
  };
  const request = new Request('http://localhost/', { method: 'POST' });
  const relay = async (): Promise<string> =>
    (await forward(request, target, Uint8Array.of(1))).text();
  for (let count = 0; count < 3; count++) await relay();
  t.equal(new Set(server.sockets).size, 1);
  server.drops = 1;
  t.equal(await relay(), JSON.stringify(ANSWER));
  await relay();
  server.stop();
  await t.rejects(relay(), NotSentError, 'the next leader can get the report');
});

test('a node’s session request waits for a slow TLS handshake, while other requests time out', async (t) => {
  const server = createServer(tlsServerOptions(manager), (_, response) => response.end('{}\n'));
  const busy = createTcpServer({ pauseOnConnect: true }, (socket) =>
    t.teardown(() => socket.destroy()),
  );
  await once(busy.listen(0, HOST), 'listening');
  t.teardown(() => busy.close());
  const client = new ManagerClient(`${HOST}:${(busy.address() as AddressInfo).port}`, () => worker);
  const session = client.session(new AbortController().signal);
  const first = session.next();
  const [socket] = await once(busy, 'connection');
  await t.rejects(client.call(PEER_ROUTES.NodeLeave, {}), { message: /the connection timed out/ });
  server.emit('connection', socket);
  t.same((await first).value, {});
  await session.return(undefined);
});

/** Returns a function that sends a worker's request over persistent connections. */
function pooled(port: number): () => Promise<unknown> {
  const pool = new ConnectionPool();
  const address = {
    kind: 'tls',
    host: HOST,
    port,
    options: () => tlsClientOptions(worker),
  } as const;
  return () => new HttpClient(address, { peerName: 'the manager' }).json('GET', '/', { pool });
}

test('a failed handshake with a manager reports the TLS error code', async (t) => {
  const { port } = await record(t, await identityFrom(root, { role: 'manager', hours: [1, 2] }));
  await t.rejects(pooled(port)(), {
    message: /CERT_NOT_YET_VALID/,
    cause: { code: 'CERT_NOT_YET_VALID' },
  });
});

test('a TLS server verifies a client again after its certificate expires or the root CAs change', async (t) => {
  const handshakes = new Set<object>();
  const server = await serveTls(
    (_, { peer }) => Response.json([peer.kind, handshakes.add(peer).size]),
    { host: HOST, port: 0 },
    manager,
    () => {},
  );
  t.teardown(() => server.close());
  const ask = pooled(server.port);
  await ask();
  t.same(await ask(), ['node', 1]);
  const tomorrowMs = Date.now() + 86_400_000;
  const clock = t.capture(Date, 'now', () => tomorrowMs);
  const late = await ask();
  clock.restore();
  t.same(late, ['node', 2], 'OpenSSL has the real time, and accepts the new handshake');
  await ask();
  server.setIdentity({ ...manager, trust: (await MAKER.newRoot(Date.now())).certificate });
  t.same(await ask(), ['refused', 4]);
});
