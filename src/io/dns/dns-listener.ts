import { createSocket, type Socket as UdpSocket } from 'node:dgram';
import { createServer, isIPv6, type Server, type Socket } from 'node:net';
import { formatHostPort } from '../../core/ip.ts';
import { StreamFrames, streamFrame } from '../../dns/stream-frames.ts';
import type { Scope } from '../../dns/zones.ts';
import { sendto } from '../linux/ffi.ts';
import { MSG_DONTWAIT } from '../linux/udp-socket.ts';
import type { DatagramBatch } from './datagram-batch.ts';

/** How a message came, and how its answer goes. */
export interface Incoming {
  readonly transport: 'udp' | 'tcp';
  readonly scope: Scope;
  readonly address: string;
  readonly port: number;
  /**
   * Sends the answer, or says that there is none. Called once, at any time; who is gone gets nothing. The bytes
   * may be others afterwards.
   */
  readonly reply: (answer: Uint8Array | undefined) => void;
}

/** Who takes what comes in. Must not throw. */
export interface ListenerDelegate {
  /** @param bytes - Others after the call. */
  message(bytes: Uint8Array, from: Incoming): void;
  /** A datagram that could not be sent. */
  unsent(): void;
  refusedConnection(): void;
  failed(error: Error): void;
}

/**
 * Both sockets of one address: what comes in goes to the delegate.
 *
 * Node reads the first datagram of each burst, for it is Node that waits for them; those behind it are read
 * here, and all answers leave here, as Node takes longer for a datagram than its answer does.
 */
export class DnsListener {
  scope: Scope;
  /** Address and port, as {@link formatHostPort} writes them. */
  readonly where: string;
  readonly #delegate: ListenerDelegate;
  readonly #batch: DatagramBatch;
  readonly #isIpv6: boolean;
  readonly #udp: UdpSocket;
  readonly #udpFd: number;
  readonly #streams: DnsStreams;
  #isClosed = false;

  /**
   * @param batch - That of the thread.
   * @param sockets - Bound ones, which are the listener's from now on.
   */
  constructor(
    scope: Scope,
    delegate: ListenerDelegate,
    batch: DatagramBatch,
    sockets: {
      readonly address: string;
      readonly port: number;
      readonly udpFd: number;
      readonly tcpFd: number;
    },
  ) {
    this.where = formatHostPort(sockets.address, sockets.port);
    this.scope = scope;
    this.#delegate = delegate;
    this.#batch = batch;
    this.#isIpv6 = isIPv6(sockets.address);
    this.#udpFd = sockets.udpFd;
    this.#udp = createSocket(this.#isIpv6 ? 'udp6' : 'udp4');
    this.#udp.on('message', (bytes, from) => this.#burst(bytes, from.address, from.port));
    this.#udp.on('error', (error) => delegate.failed(error));
    this.#udp.bind({ fd: sockets.udpFd });
    this.#streams = new DnsStreams(sockets.tcpFd, () => this.scope, delegate);
  }

  /** Frees the port, and ends all connections. */
  close(): void {
    this.#isClosed = true;
    this.#udp.close();
    this.#streams.close();
  }

  #burst(first: Uint8Array, address: string, port: number): void {
    const batch = this.#batch;
    batch.begin(address, port, this.#isIpv6);
    this.#datagram(first, 0, address);
    const count = batch.receive(this.#udpFd, this.#isIpv6);
    for (let place = 1; place <= count; place += 1) {
      this.#datagram(batch.query(place), place, batch.address(place));
    }
    for (let left = batch.flush(this.#udpFd); left > 0; left -= 1) this.#delegate.unsent();
  }

  #datagram(bytes: Uint8Array, place: number, address: string): void {
    const batch = this.#batch;
    let isAnswered = false;
    /** Where the answer goes if it comes later, when others have the place. */
    let later: Uint8Array | undefined;
    this.#delegate.message(bytes, {
      transport: 'udp',
      scope: this.scope,
      address,
      port: batch.port(place),
      reply: (answer) => {
        isAnswered = true;
        if (answer === undefined) return;
        if (later === undefined) batch.answer(place, answer);
        else this.#send(answer, later);
      },
    });
    if (!isAnswered) later = batch.name(place);
  }

  #send(answer: Uint8Array, name: Uint8Array): void {
    if (this.#isClosed) return; // the descriptor may be another's by now
    const { length } = answer;
    const sent = sendto(this.#udpFd, answer, length, MSG_DONTWAIT, name, name.length);
    if (sent < 0) this.#delegate.unsent();
  }
}

/** Connections to one address, and of one client among them. Our own bounds. */
const CONNECTIONS_MAX = 256;
const CONNECTIONS_PER_CLIENT_MAX = 32;
/** A connection without a whole query for so long is closed (RFC 7766 section 6.2.3: a few seconds). */
const IDLE_MS = 10_000;
/** Queries of a connection that have no answer yet. What comes behind them is not read meanwhile. */
const PIPELINED_MAX = 64;
/** Answers that a client has not read. What it asks behind them is not read meanwhile. */
const UNREAD_BYTES_MAX = 256 * 1024;

/**
 * DNS over TCP (RFC 1035 section 4.2.2, RFC 7766): queries on a connection are answered as the answers come,
 * in any order.
 *
 * BOUNDED by {@link CONNECTIONS_MAX}, each with one message that has not come whole.
 */
export class DnsStreams {
  readonly #scope: () => Scope;
  readonly #delegate: ListenerDelegate;
  readonly #server: Server;
  readonly #connections = new Set<Socket>();
  /** Connections by client. */
  readonly #clients = new Map<string, number>();

  /** @param fd - A bound socket, which is the server's from now on. */
  constructor(fd: number, scope: () => Scope, delegate: ListenerDelegate) {
    this.#scope = scope;
    this.#delegate = delegate;
    this.#server = createServer({ allowHalfOpen: true }, (socket) => this.#accept(socket));
    this.#server.on('error', (error) => delegate.failed(error));
    this.#server.listen({ fd });
  }

  close(): void {
    this.#server.close();
    for (const socket of this.#connections) socket.destroy();
  }

  #accept(socket: Socket): void {
    const { remoteAddress: client = '' } = socket;
    const ofClient = this.#clients.get(client) ?? 0;
    if (this.#connections.size >= CONNECTIONS_MAX || ofClient >= CONNECTIONS_PER_CLIENT_MAX) {
      this.#delegate.refusedConnection();
      socket.destroy();
      return;
    }
    this.#connections.add(socket);
    this.#clients.set(client, ofClient + 1);
    socket.on('error', () => {}); // 'close' follows
    socket.on('close', () => {
      this.#connections.delete(socket);
      const left = (this.#clients.get(client) ?? 1) - 1;
      if (left > 0) this.#clients.set(client, left);
      else this.#clients.delete(client);
    });
    this.#serve(socket, client, socket.remotePort ?? 0);
  }

  #serve(socket: Socket, address: string, port: number): void {
    const frames = new StreamFrames();
    const idle = setTimeout(() => socket.destroy(), IDLE_MS).unref();
    socket.on('close', () => clearTimeout(idle));
    let unanswered = 0;
    let hasEnded = false;
    let isAdvancing = false;
    const isFull = (): boolean =>
      unanswered >= PIPELINED_MAX || socket.writableLength > UNREAD_BYTES_MAX;
    const advance = (): void => {
      isAdvancing = true; // answers that come at once do not call it again
      for (let message = isFull() ? undefined : frames.next(); message !== undefined; ) {
        unanswered += 1;
        idle.refresh();
        const from = { transport: 'tcp', scope: this.#scope(), address, port, reply } as const;
        this.#delegate.message(message, from);
        message = isFull() ? undefined : frames.next();
      }
      isAdvancing = false;
      if (isFull()) socket.pause();
      else socket.resume();
      if (hasEnded && unanswered === 0) socket.end();
    };
    const reply = (answer: Uint8Array | undefined): void => {
      unanswered -= 1;
      if (socket.destroyed) return;
      if (answer !== undefined) socket.write(streamFrame(answer));
      idle.refresh();
      if (!isAdvancing) advance();
    };
    socket.on('data', (chunk: Uint8Array) => {
      frames.push(chunk);
      advance();
    });
    socket.on('drain', advance);
    socket.on('end', () => {
      hasEnded = true;
      advance();
    });
  }
}
