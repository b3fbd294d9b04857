// The bounds of each TCP and unix listener, as `docs/reference/limits.md` lists them. The tests
// control `setTimeout`, so a connection ends only by an eviction or by a step of the test's clock.
// Only the DNS server has its own thread, whose timeouts take their real time.
import { once } from 'node:events';
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { connect, Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { mock } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { connect as connectTls, createSecureContext } from 'node:tls';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { parseIpv4 } from '../../../src/core/net/address.ts';
import { streamFrame } from '../../../src/dns/stream-frames.ts';
import { Gossip } from '../../../src/gossip/gossip.ts';
import { encodeMessage } from '../../../src/gossip/messages.ts';
import { Engine } from '../../../src/io/docker/engine.ts';
import { ConnectionLimit } from '../../../src/io/http/connection-limit.ts';
import { serveHttp, serveTls, tlsAcceptor } from '../../../src/io/http/http-server.ts';
import { SYSTEM_CLOCK } from '../../../src/io/system.ts';
import { DnsServer } from '../../../src/node/dns/server/dns-server.ts';
import { NodeGossipCipher } from '../../../src/node/gossip/gossip-cipher.ts';
import { GossipTransport } from '../../../src/node/gossip/gossip-transport.ts';
import { query } from '../../dns/queries.ts';
import { identityFrom, MAKER } from '../../support/manager/certificates.ts';
import { seededRandom } from '../../support/seed.ts';
import { reservePort } from '../../support/unique.ts';

const RANDOM = seededRandom();

const HOST = '127.0.0.1';
const GET = 'GET / HTTP/1.1\r\nHost: localhost\r\n\r\n';
const STREAM = 'GET /stream HTTP/1.1\r\nHost: localhost\r\n\r\n';

/** Function that opens a connection, which is then ready for a request. */
type Open = () => Promise<Socket>;

interface Listener {
  readonly name: string;
  readonly start: (t: Test) => Promise<Open>;
  readonly connectionsMax: number;
  readonly idleMs: number;
  /** Request that gets a response. */
  readonly request: string | Uint8Array;
  /** Request whose response never ends. */
  readonly endless?: string;
}

function handler({ url }: Request): Response {
  if (!url.endsWith('/stream')) return new Response('done');
  return new Response(new ReadableStream({ start: (body) => body.enqueue(Uint8Array.of(1)) }));
}

async function opened(socket: Socket, event = 'connect'): Promise<Socket> {
  await once(socket, event);
  return socket.on('error', () => {}).resume();
}

async function closed(socket: Socket | undefined): Promise<void> {
  if (socket?.closed !== true) await new Promise((resolve) => socket?.once('close', resolve));
}

async function responds(socket: Socket, request: string | Uint8Array): Promise<boolean> {
  socket.write(request);
  const data = new Promise<boolean>((resolve) => socket.once('data', () => resolve(true)));
  return await Promise.race([data, closed(socket).then(() => false)]);
}

async function httpPort(t: Test): Promise<Open> {
  const server = await serveHttp(handler, { kind: 'tcp', host: HOST, port: 0 });
  t.teardown(() => server.close());
  return () => opened(connect(server.port, HOST));
}

async function httpSocket(t: Test, hasEngine: boolean): Promise<Open> {
  const folder = mkdtempSync(join(tmpdir(), 'weft-test-'));
  const [path, enginePath] = [join(folder, 'weft.sock'), join(folder, 'docker.sock')];
  const engine = await serveHttp(handler, { kind: 'unix', path: enginePath });
  const proxy = {
    engine: new Engine(enginePath, path),
    isForEngine: (_: string, asked: string) => asked === '/stream',
  };
  const server = await serveHttp(handler, { kind: 'unix', path }, hasEngine ? proxy : undefined);
  t.teardown(async () => {
    await Promise.all([server.close(), engine.close()]);
    rmSync(folder, { recursive: true });
  });
  return () => opened(connect(path));
}

async function gossipPort(t: Test, onTls?: (socket: Socket) => void): Promise<number> {
  const port = await reservePort();
  const config = { name: 'a', address: HOST, port, generation: 1 };
  const deps = { random: RANDOM, cipher: new NodeGossipCipher() };
  const gossip = new Gossip(deps, config, SYSTEM_CLOCK.nowMs());
  const transport = new GossipTransport(
    { gossip, clock: SYSTEM_CLOCK, log: SILENT_LOG },
    { onEvent: () => {}, ...(onTls && { onTls }) },
  );
  await transport.start();
  t.teardown(() => transport.close());
  return port;
}

async function tlsPort(t: Test, of: 'manager' | 'gossip', isNode: boolean): Promise<Open> {
  const root = await MAKER.newRoot(Date.now());
  const identity = await identityFrom(root, { role: 'manager' });
  const acceptor = tlsAcceptor(handler, identity);
  const server = await serveTls(handler, { host: HOST, port: 0 }, identity, () => {});
  const port = of === 'manager' ? server.port : await gossipPort(t, acceptor.accept);
  t.teardown(() => Promise.all([server.close(), acceptor.close()]));
  const { certificate: cert, key } = await identityFrom(root);
  // One context and a classical key exchange keep a thousand handshakes cheap.
  const secureContext = createSecureContext({ ecdhCurve: 'X25519', ...(isNode && { cert, key }) });
  const options = { host: HOST, port, rejectUnauthorized: false, secureContext };
  return async () => {
    const socket = await opened(connectTls(options), 'secureConnect');
    // Before its first request, a connection also has Node's timeout for headers, in real time.
    if (isNode) await responds(socket, GET);
    return socket;
  };
}

/** @param clients - Number of client addresses that take turns. */
async function dnsPort(t: Test, clients: number): Promise<Open> {
  const server = DnsServer.start({ log: SILENT_LOG, forward: { upstreams: [] } });
  t.teardown(() => server.close());
  const scope = { kind: 'network', networkId: 'backend' } as const;
  const [state] = server.listen([{ address: parseIpv4(HOST), port: await reservePort(), scope }]);
  let count = 0;
  return () => {
    const localAddress = `127.0.0.${1 + (count++ % clients)}`;
    return opened(connect({ port: state?.port ?? 0, host: HOST, localAddress }));
  };
}

const HTTP = { request: GET, endless: STREAM };
const DNS = { request: streamFrame(query('web.weft')), idleMs: 10_000 };
const LISTENERS: readonly Listener[] = [
  { name: 'metrics and dashboard', start: httpPort, connectionsMax: 128, idleMs: 10_000, ...HTTP },
  ...[true, false].map((hasEngine) => ({
    name: hasEngine ? 'API socket with the proxy to the engine' : 'plugin socket',
    start: (t: Test) => httpSocket(t, hasEngine),
    ...{ connectionsMax: 4_096, idleMs: 60_000, ...HTTP },
  })),
  ...(['manager', 'gossip'] as const).map((of) => ({
    name: `TLS on the ${of} port, without a certificate`,
    start: (t: Test) => tlsPort(t, of, false),
    ...{ connectionsMax: 128, idleMs: 8_000, ...HTTP },
  })),
  {
    name: 'TLS of one node',
    start: (t) => tlsPort(t, 'manager', true),
    ...{ connectionsMax: 1_024, idleMs: 140_000, ...HTTP },
  },
  {
    name: 'gossip',
    start: async (t) => {
      const port = await gossipPort(t);
      return () => opened(connect(port, HOST));
    },
    request: encodeMessage({ kind: 'ping', sequence: 1, node: 'a' }),
    ...{ connectionsMax: 128, idleMs: 10_000 },
  },
  { name: 'DNS, many clients', start: (t) => dnsPort(t, 100), connectionsMax: 256, ...DNS },
  { name: 'DNS, one client', start: (t) => dnsPort(t, 1), connectionsMax: 32, ...DNS },
];

mock.timers.enable({ apis: ['setTimeout'] });

for (const { name, start, connectionsMax, idleMs, request, endless } of LISTENERS) {
  test(`${name}: a new connection evicts the oldest idle one, and idle ones time out`, async (t) => {
    const open = await start(t);
    const busy = endless === undefined ? undefined : await open();
    if (busy !== undefined && endless !== undefined) t.ok(await responds(busy, endless));
    const idle: Socket[] = [];
    while (idle.length < connectionsMax - (busy === undefined ? 0 : 1)) {
      idle.push(await open());
      await setImmediate(); // The server accepts one connection per turn of the event loop.
    }
    t.ok(await responds(await open(), request), 'the full listener serves a new client');
    await closed(idle.shift());
    t.equal(idle.filter((socket) => socket.closed).length, 0, 'only the oldest was evicted');

    mock.timers.tick(idleMs - 1);
    t.ok(await responds(idle.pop() as Socket, request), 'a client may use all its time');
    mock.timers.tick(1);
    await Promise.all(idle.map(closed));
    t.ok(await responds(await open(), request));
    t.not(busy?.closed, true, 'a response in progress continues');
  });
}

test('a client that does not read its responses loses its connection to an HTTP port', async (t) => {
  const body = 'x'.repeat(16 * 2 ** 20);
  const asked = Promise.withResolvers<void>();
  const answer = async () => {
    asked.resolve();
    return new Response(body);
  };
  const server = await serveHttp(answer, { kind: 'tcp', host: HOST, port: 0 });
  t.teardown(() => server.close());
  const socket = (await opened(connect(server.port, HOST))).pause();
  socket.write(GET.repeat(2));
  await asked.promise;
  await setImmediate();
  mock.timers.tick(10_000);
  await closed(socket.resume());
  t.ok(socket.bytesRead < body.length);
});

test('a new connection is refused while all are busy, and a request renews the age', (t) => {
  const limit = new ConnectionLimit({ connectionsMax: 2 });
  const sockets = [new Socket(), new Socket(), new Socket(), new Socket()] as const;
  const [first, second, refused, last] = sockets;
  for (const socket of [first, second]) limit.admit(socket);
  const releases = [limit.hold(second), limit.hold(first)];
  t.notOk(limit.admit(refused));
  for (const release of releases) release();
  t.ok(limit.admit(last));
  t.same(
    sockets.map(({ destroyed }) => destroyed),
    [false, true, true, false],
  );
  t.end();
});

test('every file that creates a stream server limits its connections', (t) => {
  const source = new URL('../../../src/', import.meta.url);
  const servers = readdirSync(source, { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith('.ts'))
    .map((path) => ({ path, text: readFileSync(new URL(path, source), 'utf8') }))
    // `Network.tcpServer` only creates the server of its caller.
    .filter(({ path }) => path !== 'io/linux/network.ts')
    .filter(({ text }) => /\bcreate\w*Server\(|\.tcpServer\(/.test(text));
  t.ok(servers.length > 0);
  for (const { path, text } of servers) t.ok(/ConnectionLimit\(|maxConnections/.test(text), path);
  t.end();
});
