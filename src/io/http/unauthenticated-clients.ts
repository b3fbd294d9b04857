import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Server } from 'node:https';
import type { Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';
import { ConnectionLimit } from './connection-limit.ts';

export const HANDSHAKE_TIMEOUT_MS = 5_000;
/** Timeout for a complete request with its body, counted from the end of the TLS handshake. */
const REQUEST_TIMEOUT_MS = 8_000;
/** A manager may wait 10 s for the cluster state and another 10 s for a write. */
const RESPONSE_TIMEOUT_MS = 30_000;
/** A further handshake evicts the oldest, because legitimate clients need only milliseconds. */
const HANDSHAKES_MAX = 256;
/** Maximum number of concurrent connections from clients without a cluster certificate. */
const CLIENTS_MAX = 128;
/** Maximum number of clients with a join token that wait for their answer: a whole cluster. */
const JOINERS_MAX = 4_096;
/** Time for which a joining host waits for its answer. */
const JOIN_TIMEOUT_MS = 60_000;
/** The limit fits a join request with its CSR, labels and plugin list. */
export const BODY_BYTES_MAX: number = 64 * 1024;

/**
 * Limits the connections, time and memory that clients without a cluster certificate can use on a
 * TLS server. Each such connection carries one request. Authenticated nodes are exempt.
 */
export class UnauthenticatedClients {
  readonly #isNode: (socket: TLSSocket) => boolean;
  /** Handshakes in progress, by address and port. The map is BOUNDED by HANDSHAKES_MAX. */
  readonly #handshakes = new Map<string, Socket>();
  /** Connections from clients without a cluster certificate. */
  readonly #clients = new ConnectionLimit({
    connectionsMax: CLIENTS_MAX,
    idleMs: REQUEST_TIMEOUT_MS,
  });
  /** Connections that {@link vouchFor} has moved out of `#clients`. */
  readonly #joiners = new ConnectionLimit({ connectionsMax: JOINERS_MAX });
  readonly #deadlines = new WeakMap<Socket, NodeJS.Timeout>();

  /** @param isNode - Checks whether a connection has a valid node certificate. */
  constructor(server: Server, isNode: (socket: TLSSocket) => boolean) {
    this.#isNode = isNode;
    server.on('connection', (socket) => this.#handshakeStarted(socket));
    server.on('secureConnection', (socket) => this.#handshakeEnded(socket));
  }

  /**
   * Passes a request to `answer`. For an unauthenticated client, first buffers the body in
   * `rawBody`, and rejects an oversized one.
   */
  async admit(
    request: IncomingMessage & { rawBody?: Buffer },
    response: ServerResponse,
    answer: () => void,
  ): Promise<void> {
    if (request.socket.destroyed) return; // An evicted client is no longer on the list.
    if (!this.#clients.has(request.socket)) return answer();
    response.shouldKeepAlive = false;
    const body = await readBody(request).catch(() => undefined); // Reading the request body fails if the client disconnects.
    if (body === undefined) {
      request.socket.destroy();
    } else if (body === 'too large') {
      const message = `the request body is too large: ${BODY_BYTES_MAX} bytes at most without a certificate of the cluster`;
      response.writeHead(413, { 'content-type': 'application/json' });
      response.end(JSON.stringify({ message }), () => request.socket.destroy());
    } else {
      this.#clients.hold(request.socket);
      this.#closeAfter(request.socket, RESPONSE_TIMEOUT_MS);
      request.rawBody = body;
      answer();
    }
  }

  /** Lets a client that has shown a valid join token wait in a queue that strangers cannot fill. */
  vouchFor(socket: Socket): void {
    if (!this.#clients.has(socket)) return;
    this.#clients.forget(socket);
    if (!this.#joiners.admit(socket)) return;
    this.#joiners.hold(socket);
    this.#closeAfter(socket, JOIN_TIMEOUT_MS);
  }

  #closeAfter(socket: Socket, timeoutMs: number): void {
    clearTimeout(this.#deadlines.get(socket));
    const timer = setTimeout(() => socket.destroy(), timeoutMs).unref();
    this.#deadlines.set(socket, timer);
    socket.once('close', () => clearTimeout(timer));
  }

  #handshakeStarted(socket: Socket): void {
    const name = nameOf(socket);
    const [oldest] = this.#handshakes.values();
    if (this.#handshakes.size >= HANDSHAKES_MAX) oldest?.destroy();
    this.#handshakes.set(name, socket);
    socket.once('close', () => {
      if (this.#handshakes.get(name) === socket) this.#handshakes.delete(name);
    });
  }

  #handshakeEnded(socket: TLSSocket): void {
    this.#handshakes.delete(nameOf(socket));
    if (!this.#isNode(socket)) this.#clients.admit(socket);
  }
}

/** Reads up to {@link BODY_BYTES_MAX} bytes. Throws if the connection closes too early. */
async function readBody(request: IncomingMessage): Promise<Buffer | 'too large'> {
  if (Number(request.headers['content-length'] ?? 0) > BODY_BYTES_MAX) return 'too large';
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of request.iterator({ destroyOnReturn: false })) {
    bytes += (chunk as Buffer).length;
    if (bytes > BODY_BYTES_MAX) return 'too large';
    chunks.push(chunk as Buffer);
  }
  return Buffer.concat(chunks);
}

function nameOf({ remoteAddress, remotePort, localAddress }: Socket): string {
  return `${remoteAddress} ${remotePort} ${localAddress}`;
}
