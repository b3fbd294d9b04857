import type { Agent } from 'node:https';
import type { ConnectionOptions } from 'node:tls';

/** Timeout of an idle connection. A shorter timeout in a server's `Keep-Alive` header takes precedence. */
export const IDLE_TIMEOUT_MS = 70_000;
/**
 * Idle time before a TCP keepalive between nodes, short enough to hold a router's NAT mapping.
 * Node.js then sends ten probes a second apart, so a lost mapping ends a connection within 35 s.
 */
export const KEEPALIVE_MS = 25_000;
/** Default maximum number of idle connections to one server. */
const IDLE_CONNECTIONS_MAX = 4;

/**
 * Persistent TLS connections for idempotent requests. A server can close a connection while a request is under way,
 * so `sendRequest` retries such a request. Idle connections do not keep the process alive.
 */
export class ConnectionPool {
  readonly #idleMax: number;
  #current: { readonly agent: Agent; readonly options: ConnectionOptions } | undefined;
  #isClosed = false;

  constructor(idleMax: number = IDLE_CONNECTIONS_MAX) {
    this.#idleMax = idleMax;
  }

  /** Returns the pool's `https.Agent`, unless the pool is closed. A changed certificate or CA closes its connections. */
  agentFor(options: ConnectionOptions): Agent | undefined {
    if (this.#isClosed) return undefined;
    const { cert, ca } = this.#current?.options ?? {};
    if (cert !== options.cert || ca !== options.ca) this.#retire();
    this.#current ??= { agent: newAgent(this.#idleMax), options };
    return this.#current.agent;
  }

  /** Closes each connection as soon as it is idle. Later connections are not persistent. */
  close(): void {
    this.#isClosed = true;
    this.#retire();
  }

  #retire(): void {
    if (this.#current === undefined) return;
    const { agent } = this.#current;
    this.#current = undefined;
    agent.maxFreeSockets = 0;
    for (const socket of Object.values(agent.freeSockets).flat()) socket?.destroy();
  }
}

function newAgent(idleMax: number): Agent {
  // Load node:https on demand. A static import would load TLS for every CLI command.
  const https = process.getBuiltinModule('node:https');
  return new https.Agent({
    keepAlive: true,
    keepAliveMsecs: KEEPALIVE_MS,
    timeout: IDLE_TIMEOUT_MS,
    maxFreeSockets: idleMax,
    maxCachedSessions: 0, // A resumed TLS session would skip certificate verification.
  });
}
