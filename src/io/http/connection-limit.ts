import type { Socket } from 'node:net';

export interface ConnectionBounds {
  readonly connectionsMax: number;
  /** Maximum number of open connections of one client. The default is `connectionsMax`. */
  readonly perClientMax?: number;
  /** Timeout between requests, which single bytes do not extend. Absent if the listener has one. */
  readonly idleMs?: number;
}

interface Connection {
  readonly client: string;
  requests: number;
  timer?: NodeJS.Timeout;
}

/**
 * Limits the connections of a listener. At the limit, a new connection evicts the connection that
 * has been idle longest. Clients that send nothing therefore cannot lock out other clients.
 */
export class ConnectionLimit {
  readonly #bounds: ConnectionBounds;
  readonly #onFull: () => void;
  /** Open connections, BOUNDED by `connectionsMax`. The idle ones are in the order of their age. */
  readonly #open = new Map<Socket, Connection>();
  /** Number of open connections by client. The map is BOUNDED by `connectionsMax`. */
  readonly #counts = new Map<string, number>();

  /** @param onFull - Called for each connection that is evicted or refused. */
  constructor(bounds: ConnectionBounds, onFull: () => void = () => {}) {
    this.#bounds = bounds;
    this.#onFull = onFull;
  }

  /** Admits a connection as idle. Destroys it and returns false if no room can be made. */
  admit(socket: Socket, client = '', perClientMax = this.#bounds.perClientMax): boolean {
    const { connectionsMax } = this.#bounds;
    const isClientFull = (this.#counts.get(client) ?? 0) >= (perClientMax ?? connectionsMax);
    if (isClientFull || this.#open.size >= connectionsMax) {
      this.#onFull();
      const evicted = this.#oldestIdle(isClientFull ? client : undefined) ?? socket;
      this.forget(evicted);
      evicted.destroy();
      if (evicted === socket) return false;
    }
    this.#counts.set(client, (this.#counts.get(client) ?? 0) + 1);
    this.#becomeIdle(socket, { client, requests: 0 });
    socket.once('close', () => this.forget(socket));
    return true;
  }

  /** Exempts a connection from eviction and the timeout, until the result is called once. */
  hold(socket: Socket): () => void {
    const connection = this.#open.get(socket);
    if (connection === undefined) return () => {};
    connection.requests += 1;
    clearTimeout(connection.timer);
    return () => {
      connection.requests -= 1;
      if (connection.requests > 0 || !this.#open.delete(socket)) return;
      this.#becomeIdle(socket, connection);
    };
  }

  has(socket: Socket): boolean {
    return this.#open.has(socket);
  }

  /** Stops counting a connection, and leaves the connection open. */
  forget(socket: Socket): void {
    const connection = this.#open.get(socket);
    if (connection === undefined) return;
    this.#open.delete(socket);
    clearTimeout(connection.timer);
    const left = (this.#counts.get(connection.client) ?? 1) - 1;
    if (left > 0) this.#counts.set(connection.client, left);
    else this.#counts.delete(connection.client);
  }

  closeAll(): void {
    for (const socket of this.#open.keys()) socket.destroy();
  }

  #becomeIdle(socket: Socket, connection: Connection): void {
    this.#open.set(socket, connection);
    const { idleMs } = this.#bounds;
    if (idleMs !== undefined) connection.timer = setTimeout(() => socket.destroy(), idleMs).unref();
  }

  /** @param ofClient - Client whose connections are searched, or undefined for all clients. */
  #oldestIdle(ofClient: string | undefined): Socket | undefined {
    for (const [socket, { client, requests }] of this.#open) {
      if (requests === 0 && client === (ofClient ?? client)) return socket;
    }
    return undefined;
  }
}
