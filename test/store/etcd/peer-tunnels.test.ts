import { createHash } from 'node:crypto';
import { once } from 'node:events';
import {
  existsSync,
  linkSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  statSync,
} from 'node:fs';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { PeerTunnels } from '../../../src/store/etcd/peer-tunnels.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { seededBytes } from '../../support/seed.ts';

const randomBytes = seededBytes();

/**
 * Tunnels of two managers. A connection to `ann/bob:0` arrives at `bob/bob:0`, where the test
 * listens instead of etcd.
 */
class Pair {
  readonly directory: string = mkdtempSync(join(tmpdir(), 'weft-tunnels-'));
  readonly ann: PeerTunnels;
  readonly bob: PeerTunnels;
  /** Transport sockets that Ann's tunnels have opened. */
  readonly carriers: Socket[] = [];
  /** Connects Ann to Bob. Tests may replace this function. */
  reach: () => Promise<Socket> = async () => {
    const carrier = connect({ path: join(this.directory, 'wire'), allowHalfOpen: true });
    await once(carrier, 'connect');
    this.carriers.push(carrier);
    return carrier;
  };
  readonly #wire: Server;

  constructor(t: Test) {
    const tunnels = (name: string) =>
      new PeerTunnels({
        socketDirectory: join(this.directory, name),
        name,
        connect: () => this.reach(),
        log: SILENT_LOG,
      });
    this.ann = tunnels('ann');
    this.bob = tunnels('bob');
    this.#wire = createServer({ allowHalfOpen: true }, (socket) => this.bob.accept(socket));
    this.#wire.listen(join(this.directory, 'wire'));
    t.teardown(async () => {
      await Promise.all([this.ann.close(), this.bob.close()]);
      this.#wire.close();
      rmSync(this.directory, { recursive: true });
    });
  }

  async open(): Promise<void> {
    for (const tunnels of [this.ann, this.bob]) await tunnels.setPeers(['ann', 'bob']);
  }

  /** Listens as Bob's etcd. */
  async serve(t: Test, onConnection: (socket: Socket) => void): Promise<Server> {
    const server = createServer({ allowHalfOpen: true }, onConnection);
    await once(server.listen(join(this.directory, 'bob/bob:0')), 'listening');
    t.teardown(() => server.close());
    return server;
  }

  /** Connects as Ann's etcd. */
  dial(): Socket {
    return connect({ path: join(this.directory, 'ann/bob:0'), allowHalfOpen: true });
  }
}

async function readAll(socket: Socket): Promise<Buffer> {
  const chunks: Buffer[] = [];
  for await (const chunk of socket) chunks.push(chunk as Buffer);
  return Buffer.concat(chunks);
}

test('an etcd peer tunnel carries data intact, with backpressure and half-close', async (t) => {
  const pair = new Pair(t);
  await pair.open();
  await pair.serve(t, (socket) => {
    const hash = createHash('sha256');
    socket.on('data', (chunk) => {
      hash.update(chunk);
      socket.pause(); // Reads more slowly than the sender writes.
      setImmediate(() => socket.resume());
    });
    socket.on('end', () => socket.end(hash.digest()));
  });
  const socket = pair.dial();
  const sent = createHash('sha256');
  let waitingMax = 0;
  for (let i = 0; i < 100; i += 1) {
    const chunk = randomBytes(100_003);
    sent.update(chunk);
    if (!socket.write(chunk)) await once(socket, 'drain');
    waitingMax = Math.max(waitingMax, pair.carriers[0]?.writableLength ?? 0);
  }
  socket.end();
  t.same(await readAll(socket), sent.digest());
  t.ok(waitingMax < 1_000_000, 'a tunnel holds little');
});

test('an idle etcd peer tunnel is closed, and a tunnel with heartbeats stays open', async (t) => {
  const pair = new Pair(t);
  await pair.open();
  await pair.serve(t, (socket) => {
    socket.on('error', () => {});
    socket.once('data', (chunk) => {
      if (String(chunk) === 'beat') setInterval(() => socket.write('.'), 1_000).unref();
    });
  });
  const [silent, alive] = [pair.dial(), pair.dial()];
  silent.write('nothing');
  alive.write('beat');
  alive.resume();
  await once(silent.resume(), 'end');
  t.notOk(alive.destroyed);
  for (const socket of [silent, alive]) socket.destroy();
});

test('many short etcd peer tunnel connections leak no sockets', async (t) => {
  const pair = new Pair(t);
  await pair.open();
  const server = await pair.serve(t, (socket) => socket.pipe(socket));
  for (let round = 0; round < 5; round += 1) {
    const answers = Array.from({ length: 40 }, async (_, i) => {
      const socket = pair.dial();
      socket.end(`${i}`);
      return (await readAll(socket)).toString();
    });
    t.same(await Promise.all(answers), Object.keys([...answers]));
  }
  await eventually('all connections are closed', async () => {
    const open = await new Promise((resolve) =>
      server.getConnections((_, count) => resolve(count)),
    );
    return open === 0 && pair.carriers.every(({ destroyed }) => destroyed) ? true : undefined;
  });
});

test('breaking one end of an etcd peer tunnel closes the other end', async (t) => {
  const pair = new Pair(t);
  await pair.open();
  const served: Socket[] = [];
  await pair.serve(t, (socket) => served.push(socket.on('error', () => {}).resume()));
  for (const breakOff of [
    (near: Socket) => near.destroy(),
    (_: Socket, far: Socket) => far.destroy(),
    () => pair.carriers.at(-1)?.destroy(new Error('no carrier')),
  ]) {
    const near = pair.dial().on('error', () => {});
    near.write('hello');
    const far = await eventually('it arrives', async () => served.pop());
    const closed = [near, far].map((end) => once(end.resume(), 'close'));
    for (const end of [near, far]) end.on('end', () => end.end());
    breakOff(near, far);
    t.equal((await Promise.all(closed)).length, 2);
  }
});

test('an etcd peer tunnel closes connections to an unreachable or unresponsive peer', async (t) => {
  const pair = new Pair(t);
  await pair.open();
  const { reach } = pair;
  const expectNothing = async (): Promise<void> => {
    const socket = pair.dial().on('error', () => {});
    socket.write('hello');
    t.equal((await readAll(socket).catch(() => '')).length, 0);
  };
  await expectNothing(); // The peer's etcd is not listening.
  const late = Promise.withResolvers<void>();
  const silent = late.promise.then(reach);
  pair.reach = () => silent;
  await expectNothing();
  late.resolve();
  const carrier = await silent;
  if (!carrier.destroyed) await once(carrier, 'close');
  pair.reach = () => Promise.reject(new Error('no route'));
  await expectNothing();

  pair.reach = reach;
  await pair.serve(t, (socket) => socket.pipe(socket));
  await eventually('it is reached again', async () => {
    const socket = pair.dial().on('error', () => {});
    socket.end('hello');
    return (await readAll(socket).catch(() => '')).toString() === 'hello' ? true : undefined;
  });
});

test('an etcd peer tunnel reaches a peer whose handshakes all take too long', async (t) => {
  const pair = new Pair(t);
  await pair.open();
  await pair.serve(t, (socket) => socket.pipe(socket));
  const { reach } = pair;
  const handshakes: (() => void)[] = [];
  pair.reach = () => new Promise<void>((finish) => handshakes.push(finish)).then(reach);
  const echo = async (): Promise<string> => {
    const socket = pair.dial().on('error', () => {});
    socket.end('hello');
    return (await readAll(socket).catch(() => '')).toString();
  };
  t.equal(await echo(), '', 'the first attempt times out');
  // Each round is longer than the delay between attempts, so only the limit prevents an attempt.
  const rounds: Promise<string>[] = [];
  for (let round = 0; round < 8; round += 1) rounds.push(delay(round * 300).then(echo));
  await Promise.all(rounds);
  t.ok(handshakes.length <= 6, `${handshakes.length} handshakes wait for the peer`);

  await eventually('a late tunnel serves the next connection', async () => {
    const count = pair.carriers.length + handshakes.length;
    for (const finish of handshakes.splice(0)) finish();
    await eventually('the handshakes end', async () => pair.carriers.length === count || undefined);
    return (await echo()) === 'hello' || undefined;
  });
});

test('etcd peer tunnels replace the stale sockets of a killed agent, and remove all sockets on close', async (t) => {
  const pair = new Pair(t);
  const directory = join(pair.directory, 'ann');
  mkdirSync(directory);
  // Create stale sockets, as SIGKILL leaves them. Closing a server unlinks only its original path,
  // so the hard link remains.
  for (const name of ['bob', 'cat']) {
    const server = createServer().listen(join(directory, 'made'));
    await once(server, 'listening');
    linkSync(join(directory, 'made'), join(directory, `${name}:0`));
    await new Promise((resolve) => server.close(resolve));
  }
  await pair.open();
  await pair.serve(t, (socket) => socket.pipe(socket));
  t.same(readdirSync(directory), ['bob:0']);
  t.equal(statSync(directory).mode & 0o777, 0o700);
  const socket = pair.dial();
  socket.write('hello');
  t.equal(`${(await once(socket, 'data'))[0]}`, 'hello');

  await pair.ann.setPeers(['ann', 'dan']);
  t.same(readdirSync(directory), ['dan:0']);
  socket.write('still there');
  t.equal(`${(await once(socket, 'data'))[0]}`, 'still there');
  await pair.ann.close();
  await once(socket.resume(), 'end');
  socket.destroy();
  t.notOk(existsSync(join(directory, 'dan:0')));
});

test('etcd peer tunnels refuse a directory whose path is too long for Unix sockets', async (t) => {
  const socketDirectory = `/tmp/${'x'.repeat(100)}`;
  const options = { socketDirectory, name: 'ann', log: SILENT_LOG };
  const tunnels = new PeerTunnels({
    ...options,
    connect: () => Promise.reject(new Error('no route')),
  });
  await t.rejects(tunnels.setPeers(['bob']), {
    message: `Cannot use ${socketDirectory} for sockets of etcd: it is too long, expected at most 101 bytes`,
  });
});
