import { createSocket } from 'node:dgram';
import { connect, isIPv6, Socket } from 'node:net';
import { parseIp } from '../../../core/net/ip.ts';
import { StreamFrames, streamFrame } from '../../../dns/stream-frames.ts';
import type { UpstreamAddress } from '../../../dns/upstreams.ts';
import { connect as connectSocket } from '../../../io/linux/ffi.ts';
import { socketAddress } from '../../../io/linux/udp-socket.ts';

/** Handler of responses and failures. It is not called after a query's socket is closed. */
export interface UpstreamDelegate {
  received(exchange: number, bytes: Uint8Array): void;
  exchangeFailed(exchange: number): void;
}

/**
 * Sockets for queries to upstream resolvers. Each query uses a new socket, so its source port is
 * unpredictable (RFC 5452 section 9.2). The socket accepts responses only from the queried
 * resolver.
 *
 * The number of sockets is BOUNDED by the caller's limit on pending queries.
 */
export class UpstreamSockets {
  readonly #delegate: UpstreamDelegate;
  /** Functions that close the socket of each pending query, by sequence number. */
  readonly #open = new Map<number, () => void>();

  constructor(delegate: UpstreamDelegate) {
    this.#delegate = delegate;
  }

  /**
   * Sends a DNS query to an upstream resolver. The response or failure is always reported
   * asynchronously.
   *
   * @param openSocket - Opens the socket to send from, for example in another network namespace.
   *   The default is a new socket in this process's namespace. A TCP socket must be non-blocking.
   */
  send(
    exchange: number,
    transport: 'udp' | 'tcp',
    upstream: UpstreamAddress,
    bytes: Uint8Array,
    openSocket?: () => number,
  ): void {
    try {
      const fd = openSocket?.();
      if (transport === 'udp') this.#sendUdp(exchange, upstream, bytes, fd);
      else this.#sendTcp(exchange, upstream, bytes, fd);
    } catch {
      if (!this.#open.has(exchange)) this.#open.set(exchange, () => {}); // Opening a socket failed: no file descriptor was free.
      setImmediate(() => this.#failed(exchange));
    }
  }

  /** Closes the socket of a query. Nothing is reported for it afterwards. */
  end(exchange: number): void {
    const close = this.#open.get(exchange);
    this.#open.delete(exchange);
    close?.();
  }

  close(): void {
    for (const exchange of [...this.#open.keys()]) this.end(exchange);
  }

  #sendUdp(
    exchange: number,
    { address, port }: UpstreamAddress,
    bytes: Uint8Array,
    fd: number | undefined,
  ): void {
    const socket = createSocket({ type: isIPv6(address) ? 'udp6' : 'udp4', lookup: lookupNothing });
    if (fd !== undefined) socket.bind({ fd });
    this.#open.set(exchange, () => socket.close());
    socket.on('message', (message) => this.#received(exchange, message));
    socket.on('error', () => this.#failed(exchange));
    // A connected UDP socket reports ICMP port unreachable errors immediately.
    socket.connect(port, address, (error?: Error) => {
      if (error != null) this.#failed(exchange);
      else if (this.#open.has(exchange)) socket.send(bytes);
    });
  }

  #sendTcp(
    exchange: number,
    { address, port }: UpstreamAddress,
    bytes: Uint8Array,
    fd: number | undefined,
  ): void {
    const socket =
      fd === undefined ? connect({ host: address, port }) : connected(fd, address, port);
    this.#open.set(exchange, () => socket.destroy());
    const frames = new StreamFrames();
    socket.on('error', () => {}); // The 'close' handler reports a socket error as a failure.
    socket.on('close', () => this.#failed(exchange));
    socket.on('data', (chunk: Uint8Array) => {
      frames.push(chunk);
      const message = frames.next();
      if (message !== undefined) this.#received(exchange, message);
    });
    socket.write(streamFrame(bytes));
  }

  #received(exchange: number, bytes: Uint8Array): void {
    if (this.#open.has(exchange)) this.#delegate.received(exchange, bytes);
  }

  #failed(exchange: number): void {
    if (this.#open.has(exchange)) this.#delegate.exchangeFailed(exchange);
  }
}

/**
 * Connects an existing TCP socket by its file descriptor, which Node.js cannot do. Node.js delays
 * writes until the connection is established.
 */
function connected(fd: number, address: string, port: number): Socket {
  const name = socketAddress(parseIp(address), port);
  connectSocket(fd, name, name.length); // A failed connect(2) shows up at the first write.
  return new Socket({ fd });
}

/** Replaces the host name lookup of a UDP socket, which would cost an event loop turn. */
function lookupNothing(
  address: string,
  _options: unknown,
  done: (error: null, address: string, family: number) => void,
): void {
  done(null, address, isIPv6(address) ? 6 : 4);
}
