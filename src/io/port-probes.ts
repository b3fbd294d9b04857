// A probe carries a nonce to a port, in a datagram or on a new connection. Nothing is sent back.

import { createSocket, type Socket as UdpSocket } from 'node:dgram';
import { once } from 'node:events';
import { connect, createServer, isIPv6, type Server, type Socket } from 'node:net';
import type { ProbedPort } from '../protocol/session-protocol.ts';
import { ConnectionLimit } from './http/connection-limit.ts';
import { within } from './system.ts';

/** Bounds on either side. The lifetime allows for two lost SYNs. */
const BOUNDS = { connectionsMax: 256, idleMs: 4_000 };

/** The first byte is none of VXLAN, gossip or TLS, so a node that gets a stray probe drops it. */
function payloadOf(nonce: string): string {
  return `weft probe ${nonce}\n`;
}

export function probedPortName({ port, protocol }: ProbedPort): string {
  return `${port}/${protocol}`;
}

function udpSocketFor(address: string): UdpSocket {
  return createSocket(isIPv6(address) ? 'udp6' : 'udp4');
}

function admit(connections: ConnectionLimit, socket: Socket): Socket {
  connections.admit(socket);
  return socket.on('error', () => {}); // The probe then does not arrive.
}

export class ProbeSender {
  readonly #connections = new ConnectionLimit(BOUNDS);

  /**
   * Sends one probe to each port. Neither the result nor its time tells what became of them.
   *
   * @param from - Source address. By default, the kernel chooses one.
   */
  async send(
    to: string,
    ports: readonly ProbedPort[],
    nonce: string,
    from?: string,
  ): Promise<void> {
    const payload = payloadOf(nonce);
    const sent = ports.map(async ({ port, protocol }) => {
      if (protocol === 'udp') return await sendDatagram(payload, port, to, from);
      const socket = admit(this.#connections, connect({ host: to, port, localAddress: from }));
      socket.end(payload, () => socket.destroy());
    });
    await Promise.all(sent);
  }

  close(): void {
    this.#connections.closeAll();
  }
}

async function sendDatagram(text: string, port: number, to: string, from?: string): Promise<void> {
  const socket = udpSocketFor(to);
  await new Promise((resolve) => {
    socket.on('error', resolve);
    socket.bind(0, from, () => socket.send(text, port, to, resolve));
  });
  socket.close();
}

/** Sockets that wait for the probes with one nonce. */
export class ProbeListener {
  readonly #payload: string;
  /** Ports that listen and have had no probe. BOUNDED by the calls of `listen`. */
  readonly #missing = new Set<ProbedPort>();
  readonly #sockets: (Server | UdpSocket)[] = [];
  readonly #connections = new ConnectionLimit(BOUNDS);
  #onComplete: () => void = () => {};

  constructor(nonce: string) {
    this.#payload = payloadOf(nonce);
  }

  get missing(): readonly ProbedPort[] {
    return [...this.#missing];
  }

  /** @throws {Error} if the port is in use */
  async listen(address: string, probed: ProbedPort): Promise<void> {
    const receive = (text: string): void => {
      if (text === this.#payload) this.#missing.delete(probed);
      if (this.#missing.size === 0) this.#onComplete();
    };
    const socket =
      probed.protocol === 'udp'
        ? udpSocketFor(address)
            .on('message', (bytes) => receive(String(bytes)))
            .bind(probed.port, address)
        : createServer((client) => this.#read(client, receive)).listen(probed.port, address);
    this.#sockets.push(socket);
    await once(socket, 'listening');
    this.#missing.add(probed);
  }

  /** Waits until no probe is missing, or for `timeoutMs`. */
  async wait(timeoutMs: number): Promise<void> {
    if (this.#missing.size === 0) return;
    await within(timeoutMs, new Promise<void>((resolve) => (this.#onComplete = resolve)));
  }

  /** Resolves when the ports are free. */
  async close(): Promise<void> {
    this.#connections.closeAll();
    await Promise.all(
      this.#sockets.map(
        (socket) => new Promise<unknown>((done) => socket.close(() => done(undefined))),
      ),
    );
  }

  #read(client: Socket, receive: (text: string) => void): void {
    let text = '';
    admit(this.#connections, client).on('data', (chunk) => {
      text += String(chunk);
      if (text.length < this.#payload.length) return;
      client.destroy();
      receive(text);
    });
  }
}

/** Returns the address from which this host connects to `host`, if it has a route. Sends nothing. */
export async function sourceTowards(host: string, port: number): Promise<string | undefined> {
  const socket = udpSocketFor(host);
  socket.connect(port, host);
  const source = await once(socket, 'connect').then(
    () => socket.address().address,
    () => undefined,
  );
  socket.close();
  return source;
}
