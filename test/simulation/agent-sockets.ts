// Models the sockets between agents: TCP as a pipe that outlasts a cut, and TLS as an exchange of
// certificates. HTTP on top of them is Node's own.
import type { Socket as UdpSocket } from 'node:dgram';
import { EventEmitter } from 'node:events';
import { createServer } from 'node:http';
import type { Server, Socket } from 'node:net';
import { Duplex } from 'node:stream';
import type { ConnectionOptions, TLSSocket } from 'node:tls';
import { getRequestListener } from '@hono/node-server';
import type { PeerHandler, TlsAcceptor } from '../../src/io/http/http-server.ts';
import type { Network } from '../../src/io/linux/network.ts';
import type { TlsIdentity } from '../../src/io/pki/tls-identity.ts';
import { ROLE_UNITS } from '../../src/protocol/pki/node-identity.ts';
import { ownerOf } from './certificate.ts';
import type { Machine } from './machine.ts';
import { type Process, standIn, systemError, type Timer } from './world.ts';

/** First timeouts of a SYN and of any other segment, and the time after which TCP gives up. */
const SYN_RETRY_MS = 1_000;
const SEGMENT_RETRY_MS = 200;
const GIVE_UP_MS = 120_000;
/** Duration of Node's ten keepalive probes. */
const PROBES_MS = 10_000;
/** First byte of a TLS handshake, by which the gossip port recognizes a query. */
const HELLO = '\x16';
const EPHEMERAL_PORT = 40_000;

type Segment = Buffer | 'syn' | 'accepted' | 'fin';
type Accept = (socket: Pipe) => void;

/** End of a TCP connection, with the methods of Node's socket. */
class Pipe extends Duplex {
  readonly remoteAddress: string;
  readonly remotePort: number;
  connecting = false;
  timeout = 0;
  /** Set by Node's HTTP. A parser that is never closed keeps the whole world in memory. */
  declare parser?: { close(): void } | null;
  /** Takes the first data instead of the reader. Writes wait for it. */
  handshake: ((hello: string) => void) | undefined;
  readonly #machine: Machine;
  readonly #process: Process;
  readonly #kernel: Process;
  readonly #localPort: number;
  readonly #unsent: Segment[] = [];
  #other: Pipe | undefined;
  #idleTimer: Timer | undefined;
  #heldWrite: (() => void) | undefined;
  #hasKeepalive = false;

  constructor(machine: Machine, process: Process, localPort: number, to: Target) {
    super({ allowHalfOpen: false });
    this.#machine = machine;
    this.#process = process;
    this.#kernel = machine.kernel;
    this.#localPort = localPort;
    this.remoteAddress = to.host;
    this.remotePort = to.port;
    process.atExit.add(this.#close);
    process.world.atEnd.add(this.#closeParser);
  }

  connect(): this {
    this.connecting = true;
    this.send('syn');
    return this;
  }

  /** Returns this end as what Node's libraries take it for. */
  get asSocket(): TLSSocket {
    return this as Duplex as TLSSocket;
  }

  send(segment: Segment): void {
    if (this.#unsent.push(segment) > 1) return;
    const firstMs = segment === 'syn' ? SYN_RETRY_MS : SEGMENT_RETRY_MS;
    const transmit = (waitedMs: number): void => {
      if (this.#unsent[0] === 'syn' && this.#isClosed) return;
      const to = this.#reach();
      if (to !== undefined) for (const one of this.#unsent.splice(0)) this.#arrive(to, one);
      else if (waitedMs >= GIVE_UP_MS) this.#fail('ETIMEDOUT');
      else this.#kernel.plainly(waitedMs + firstMs, () => transmit(2 * waitedMs + firstMs));
    };
    this.#kernel.plainly(this.#machine.link.latencyMs(), () => transmit(0));
  }

  setTimeout(timeoutMs: number, onTimeout?: () => void): this {
    this.timeout = timeoutMs;
    if (onTimeout !== undefined) this[timeoutMs > 0 ? 'once' : 'off']('timeout', onTimeout);
    this.#touch();
    return this;
  }

  setKeepAlive(_: boolean, idleMs = 0): this {
    const isGone = () => this.#reach() === undefined || this.#other!.#kernel.isDead;
    const probe = (): void => {
      if (this.#isClosed) return;
      if (!isGone()) this.#kernel.plainly(idleMs, probe);
      else this.#kernel.plainly(PROBES_MS, () => (isGone() ? this.#fail('ETIMEDOUT') : probe()));
    };
    if (!this.#hasKeepalive) this.#kernel.plainly(idleMs, probe);
    this.#hasKeepalive = true;
    return this;
  }

  setNoDelay(): this {
    return this;
  }

  ref(): this {
    return this;
  }

  unref(): this {
    return this;
  }

  override _read(): void {}

  override _write(chunk: Buffer, _: string, done: () => void): void {
    const write = (): void => {
      this.#touch();
      this.send(Buffer.from(chunk));
      done();
    };
    if (this.handshake === undefined) write();
    else this.#heldWrite = write;
  }

  override _final(done: () => void): void {
    this.send('fin');
    done();
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#idleTimer?.cancel();
    this.#process.world.atEnd.delete(this.#closeParser);
    this.#close();
    done(error);
  }

  get #isClosed(): boolean {
    return !this.#process.atExit.has(this.#close);
  }

  readonly #close = (): void => {
    if (this.#process.atExit.delete(this.#close)) this.send('fin');
  };

  readonly #closeParser = (): void => this.parser?.close();

  #reach(): Machine | undefined {
    const machine = this.#machine;
    const to = machine.link.reach(machine, this.remoteAddress);
    // A segment needs its acknowledgement too.
    const isDropped = to?.deafToPort === this.#localPort || machine.deafToPort === this.remotePort;
    return isDropped ? undefined : to;
  }

  #arrive(to: Machine, segment: Segment): void {
    const other = this.#other;
    if (segment === 'syn') this.#open(to);
    else if (other === undefined) return;
    else if (!other.#isClosed) other.#process.after(0, () => other.#receive(segment));
    else if (typeof segment !== 'string') this.#fail('ECONNRESET');
  }

  #open(to: Machine): void {
    const listener = to.ports.get(`tcp/${this.remotePort}`) as ((from: Pipe) => void) | undefined;
    if (listener === undefined) this.#fail('ECONNREFUSED');
    else listener(this);
  }

  /** Completes the handshake of this client, as the kernel of a listener does. */
  acceptAt(machine: Machine, process: Process, accept: Accept): void {
    const from = { host: this.#machine.address, port: this.#localPort };
    const server = new Pipe(machine, process, this.remotePort, from);
    server.#other = this;
    this.#other = server;
    server.send('accepted');
    process.after(0, () => accept(server));
  }

  #receive(segment: Segment): void {
    if (this.destroyed) return;
    this.#touch();
    if (segment === 'accepted') {
      this.connecting = false;
      this.emit('connect');
    } else if (segment === 'fin') {
      if (this.handshake === undefined) this.push(null);
      else this.destroy(systemError('ECONNRESET'));
    } else if (this.handshake === undefined) this.push(segment);
    else {
      const { handshake } = this;
      this.handshake = undefined;
      handshake(String(segment));
      if (!this.destroyed) this.#heldWrite?.();
    }
  }

  #fail(code: string): void {
    this.#process.after(0, () => this.destroy(systemError(code)));
  }

  #touch(): void {
    this.#idleTimer?.cancel();
    if (this.timeout > 0 && !this.destroyed)
      this.#idleTimer = this.#process.after(this.timeout, () => this.emit('timeout'));
  }
}

interface Target {
  readonly host: string;
  readonly port: number;
}

/** Returns the sockets of one process. */
export function networkOf(machine: Machine, process: Process): Network {
  const connect = (to: Target) => new Pipe(machine, process, EPHEMERAL_PORT, to).connect();
  return {
    udpSocket: () => udpSocket(machine, process),
    tcpServer: (accept) => tcpServer(machine, process, accept),
    connect: (to) => connect(to).asSocket,
    connectTls: (options) => secure(connect(options as Target), options),
    tlsAcceptor,
  };
}

/** Binds a port until the process ends, or the result is called. */
function bind(machine: Machine, process: Process, port: string, take: (...all: never[]) => void) {
  if (machine.ports.has(port)) throw systemError('EADDRINUSE');
  const release = () => process.atExit.delete(release) && machine.ports.delete(port);
  machine.ports.set(port, take);
  process.atExit.add(release);
  return release;
}

function udpSocket(machine: Machine, process: Process): UdpSocket {
  const socket = new EventEmitter();
  const own = { address: machine.address, port: 0 };
  let release = (): unknown => undefined;
  const members = standIn<UdpSocket>({
    bind(port: number) {
      own.port = port;
      release = bind(machine, process, `udp/${port}`, (bytes: Buffer, from: object) =>
        process.after(0, () => socket.emit('message', bytes, from)),
      );
      process.after(0, () => socket.emit('listening'));
    },
    send(bytes: Uint8Array, port: number, address: string) {
      if (!machine.link.losesGossip())
        machine.send(address, `udp/${port}`, Buffer.from(bytes), own);
    },
    close(done: () => void) {
      release();
      socket.removeAllListeners('message');
      process.after(0, done);
    },
  });
  return Object.assign(socket, members);
}

function tcpServer(machine: Machine, process: Process, accept: (socket: Socket) => void): Server {
  const server = new EventEmitter();
  let release = (): unknown => undefined;
  const members = standIn<Server>({
    listening: true,
    listen(port: number) {
      release = bind(machine, process, `tcp/${port}`, (client: Pipe) =>
        client.acceptAt(machine, process, (pipe) => accept(pipe.asSocket)),
      );
      process.after(0, () => server.emit('listening'));
    },
    close(done?: () => void) {
      release();
      process.after(0, () => done?.());
    },
  });
  return Object.assign(server, members);
}

function secure(pipe: Pipe, { cert = '', servername }: ConnectionOptions): TLSSocket {
  pipe.once('connect', () => pipe.send(Buffer.from(`${HELLO}${cert}`)));
  pipe.handshake = (certificate) => {
    const { nodeId, role } = ownerOf(certificate);
    if (servername === nodeId || servername === ROLE_UNITS[role]) pipe.emit('secureConnect');
    else pipe.destroy(systemError('ERR_TLS_CERT_ALTNAME_INVALID'));
  };
  return pipe.asSocket;
}

function tlsAcceptor(handler: PeerHandler, first: TlsIdentity): TlsAcceptor {
  let identity = first;
  const sockets = new Set<Socket>();
  return {
    accept(socket) {
      sockets.add(socket.on('error', () => {}).once('close', () => sockets.delete(socket)));
      socket.resume().once('data', (hello) => {
        const certificate = String(hello).slice(HELLO.length);
        const peer = certificate
          ? ({ kind: 'node', identity: ownerOf(certificate) } as const)
          : ({ kind: 'none' } as const);
        socket.write(identity.certificate);
        serveOn(socket, (request) => handler(request, { peer, from: socket.remoteAddress! }));
      });
    },
    setIdentity(next) {
      identity = next;
    },
    async close() {
      for (const socket of sockets) socket.destroy();
    },
  };
}

/** Answers the HTTP requests of one connection. */
export function serveOn(socket: Socket, fetch: Parameters<typeof getRequestListener>[0]): void {
  const server = createServer({ keepAliveTimeout: 0 }, getRequestListener(fetch));
  server.emit('connection', socket);
}
