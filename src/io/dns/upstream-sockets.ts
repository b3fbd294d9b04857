import { createSocket } from 'node:dgram';
import { connect, isIPv6, Socket } from 'node:net';
import { parseIp } from '../../core/ip.ts';
import { StreamFrames, streamFrame } from '../../dns/stream-frames.ts';
import type { UpstreamAddress } from '../../dns/upstreams.ts';
import { connect as connectSocket } from '../linux/ffi.ts';
import { socketAddress } from '../linux/udp-socket.ts';

/** Who is told what comes of an exchange, until it is ended. */
export interface UpstreamDelegate {
  received(exchange: number, bytes: Uint8Array): void;
  exchangeFailed(exchange: number): void;
}

/**
 * What is sent to other servers: each query from a socket of its own, so from a port that cannot be guessed
 * (RFC 5452 section 9.2), and which takes only what comes from that server.
 *
 * BOUNDED by the forwarder's exchanges.
 */
export class UpstreamSockets {
  readonly #delegate: UpstreamDelegate;
  /** What closes each exchange. */
  readonly #open = new Map<number, () => void>();

  constructor(delegate: UpstreamDelegate) {
    this.#delegate = delegate;
  }

  /**
   * Sends a query. What comes of it is never told before this has returned.
   *
   * @param openSocket - Opens the socket to send from, for instance in another network namespace; by default a new one
   *   of this process's namespace. A TCP socket must be non-blocking.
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
      if (!this.#open.has(exchange)) this.#open.set(exchange, () => {}); // no descriptors are left
      setImmediate(() => this.#failed(exchange));
    }
  }

  /** Closes an exchange: nothing more is told of it. */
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
    // Connected, so that it is told at once if nothing listens there.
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
    socket.on('error', () => {}); // 'close' follows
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

/** Connects a socket that is open, which Node does not offer. Node waits for the connection when it writes. */
function connected(fd: number, address: string, port: number): Socket {
  const name = socketAddress(parseIp(address), port);
  connectSocket(fd, name, name.length); // in progress, or an error that the first write reports
  return new Socket({ fd });
}

/** Stands for the look-up of a datagram's destination, which is an address already: it costs a turn of the event loop. */
export function lookupNothing(
  address: string,
  _options: unknown,
  done: (error: null, address: string, family: number) => void,
): void {
  done(null, address, isIPv6(address) ? 6 : 4);
}
