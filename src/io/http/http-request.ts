import type { ClientRequest, IncomingMessage, RequestOptions } from 'node:http';
import type { Socket } from 'node:net';
import type { ConnectionOptions } from 'node:tls';
import type { TlsClientOptions } from '../pki/tls-options.ts';
import { type ConnectionPool, KEEPALIVE_MS } from './connection-pool.ts';

export type HttpAddress =
  | { readonly kind: 'unix'; readonly path: string }
  | { readonly kind: 'tcp'; readonly host: string; readonly port: number }
  | {
      readonly kind: 'tls';
      readonly host: string;
      readonly port: number;
      /** Returns the trusted CAs and the client certificate. Each request calls this function. */
      readonly options: () => TlsClientOptions;
    };

/** An HTTP request with its timeouts. An absent timeout means no limit. */
export interface OutgoingRequest {
  /** Address of the server, or an open connection to the server. */
  readonly server: HttpAddress | { readonly kind: 'connected'; readonly socket: Socket };
  readonly method: string;
  /** Absolute URL path of the HTTP request, including the query string. */
  readonly path: string;
  readonly headers?: Readonly<Record<string, string | number>>;
  /** Complete HTTP request body, or a function that streams the body and ends the request. */
  readonly body?: string | Uint8Array | ((request: ClientRequest) => void) | undefined;
  /** Persistent TLS connections. Only an idempotent request with a complete body may use a pool. */
  readonly pool?: ConnectionPool | undefined;
  /** Abort signal that closes the HTTP connection, even while the response body is arriving. */
  readonly signal?: AbortSignal | undefined;
  /** Timeout for opening a TLS connection. Includes the handshake unless `handshakeTimeoutMs` is set. */
  readonly connectTimeoutMs?: number;
  /** Timeout for TLS, counted from the TCP connection. Applies only with `connectTimeoutMs`. */
  readonly handshakeTimeoutMs?: number | undefined;
  /** Timeout for the response headers, counted from the start of the request. */
  readonly responseTimeoutMs?: number | undefined;
  /** Timeout for a connection without traffic. Expiry causes an {@link IdleTimeoutError}. */
  readonly idleTimeoutMs?: number;
  /** True for a long-lived response, whose idle timeout ends when its headers arrive. */
  readonly isStreaming?: boolean;
  /**
   * Promise that resolves when another server replaces the request's target server (failover). A
   * TLS connection that is still being opened then fails at once. A sent request fails unless its
   * response begins within {@link FAILOVER_GRACE_MS}.
   */
  readonly failover?: Promise<void>;
  /**
   * Converts a failure before the response headers into the error that the call rejects with.
   *
   * @param isSent - False if no TLS connection was established, so that the server cannot have seen the request.
   */
  readonly mapError?: (error: Error, isSent: boolean) => unknown;
}

/** Error for a connection that had no traffic for {@link OutgoingRequest.idleTimeoutMs}. */
export class IdleTimeoutError extends Error {
  override readonly name = 'IdleTimeoutError';
  readonly timeoutMs: number;

  constructor(timeoutMs: number) {
    super(`silent for ${timeoutMs} ms`);
    this.timeoutMs = timeoutMs;
  }
}

/** Timeout for the response headers, once a failover has replaced the server. */
const FAILOVER_GRACE_MS = 2_000;

/** Callbacks by failover promise. Their number is BOUNDED by the open requests. */
const FAILOVER_CALLBACKS = new WeakMap<Promise<void>, Set<() => void>>();

/**
 * Sends an HTTP/1.1 request and returns the response, whatever its status, as soon as the headers
 * arrive. Retries once on a new connection if the server has closed a pooled one. After a protocol
 * upgrade, the caller owns the response's `socket`.
 */
export function sendRequest(outgoing: OutgoingRequest): Promise<IncomingMessage> {
  const { server, body, signal, mapError = (error) => error } = outgoing;
  return new Promise((resolve, reject) => {
    const request = openRequest(outgoing);
    let isSent = server.kind !== 'tls' || request.reusedSocket;
    let hasResponse = false;
    if (!isSent) {
      request.once('socket', (socket) =>
        socket.once('secureConnect', () => {
          socket.setKeepAlive(true, KEEPALIVE_MS);
          isSent = true;
        }),
      );
    }
    request.on('error', (error) => {
      if (hasResponse) return; // After the response headers, the body stream reports errors.
      if (signal?.aborted !== true && isStaleConnection(request, error)) {
        resolve(sendRequest({ ...outgoing, pool: undefined }));
      } else reject(mapError(error, isSent));
    });
    request.once('response', (response) => {
      hasResponse = true;
      resolve(response);
    });
    if (outgoing.headers?.upgrade !== undefined) {
      request.once('upgrade', (response, socket, head) => {
        socket.on('error', () => {}); // Ignore socket errors: the caller cleans up on 'close'.
        if (head.length > 0) socket.unshift(head);
        resolve(response);
      });
    }
    applyTimeouts(request, outgoing);
    if (signal !== undefined) destroyOnAbort(request, signal);
    if (typeof body === 'function') body(request);
    else request.end(body);
  });
}

/** Returns the headers that describe a JSON body. Returns no headers if there is no body. */
export function jsonHeaders(json: string | undefined): Record<string, string | number> {
  if (json === undefined) return {};
  return { 'content-type': 'application/json', 'content-length': Buffer.byteLength(json) };
}

function openRequest(outgoing: OutgoingRequest): ClientRequest {
  const { server, method, path, headers, pool, idleTimeoutMs } = outgoing;
  const common: RequestOptions = { method, path, headers, timeout: idleTimeoutMs };
  // Avoid a static import of node:http. The import reads every export, including WebSocket, and so
  // loads the whole undici library. A CLI command would then take 50 % longer.
  const http = process.getBuiltinModule('node:http');
  switch (server.kind) {
    case 'connected':
      return http.request({ ...common, createConnection: () => server.socket });
    case 'unix':
      return http.request({ ...common, socketPath: server.path, host: 'localhost', agent: false });
    case 'tcp':
      return http.request({ ...common, host: server.host, port: server.port, agent: false });
    case 'tls': {
      const { reach, connect, ...tls } = server.options();
      const { port } = server;
      const host = reach?.(server.host) ?? server.host;
      const https = process.getBuiltinModule('node:https');
      const agent = pool?.agentFor(tls) ?? new https.Agent();
      if (connect !== undefined) agent.createConnection = (to) => connect(to as ConnectionOptions);
      return https.request({ ...tls, ...common, host, port, agent });
    }
  }
}

/** Checks whether a request failed because the server had closed its persistent connection (RFC 9112 9.3.1). */
function isStaleConnection(request: ClientRequest, { code }: NodeJS.ErrnoException): boolean {
  return request.reusedSocket && (code === 'ECONNRESET' || code === 'EPIPE');
}

function destroyOnAbort(request: ClientRequest, signal: AbortSignal): void {
  const destroy = (): void => void request.destroy();
  signal.addEventListener('abort', destroy, { once: true });
  request.once('close', () => signal.removeEventListener('abort', destroy));
  if (signal.aborted) destroy();
}

function applyTimeouts(request: ClientRequest, outgoing: OutgoingRequest): void {
  const { server, connectTimeoutMs, responseTimeoutMs, idleTimeoutMs } = outgoing;
  const failover = outgoing.failover && whileOpen(request, outgoing.failover);
  if (server.kind === 'tls' && connectTimeoutMs !== undefined && !request.reusedSocket) {
    limitConnect(request, connectTimeoutMs, outgoing.handshakeTimeoutMs, failover);
  }
  if (responseTimeoutMs !== undefined) {
    const toError = (): Error => new Error(`silent for ${responseTimeoutMs} ms`);
    limitResponse(request, Promise.resolve(), responseTimeoutMs, toError);
  }
  if (failover !== undefined) {
    const toError = (): Error => systemError('ECONNABORTED', 'no answer came');
    limitResponse(request, failover, FAILOVER_GRACE_MS, toError);
  }
  if (idleTimeoutMs !== undefined) limitIdle(request, idleTimeoutMs, outgoing.isStreaming === true);
}

/** Fails a request with ETIMEDOUT at a timeout or a failover before the TLS handshake ends. */
function limitConnect(
  request: ClientRequest,
  timeoutMs: number,
  handshakeTimeoutMs: number | undefined,
  failover: Promise<void> | undefined,
): void {
  let isWaiting = true;
  const fail = (): void => {
    if (isWaiting) request.destroy(systemError('ETIMEDOUT', 'connect ETIMEDOUT'));
  };
  let timer = setTimeout(fail, timeoutMs);
  void failover?.then(fail);
  const done = (): void => {
    isWaiting = false;
    clearTimeout(timer);
  };
  const connected = (): void => {
    if (handshakeTimeoutMs === undefined) return;
    clearTimeout(timer);
    timer = setTimeout(fail, handshakeTimeoutMs);
  };
  request.once('socket', (socket) => socket.once('connect', connected).once('secureConnect', done));
  request.once('close', done);
}

/** Fails a request whose response has not begun `timeoutMs` after `start` resolves. */
function limitResponse(
  request: ClientRequest,
  start: Promise<void>,
  timeoutMs: number,
  toError: () => Error,
): void {
  let isWaiting = true;
  let timer: NodeJS.Timeout | undefined;
  void start.then(() => {
    if (isWaiting) timer = setTimeout(() => request.destroy(toError()), timeoutMs);
  });
  const done = (): void => {
    isWaiting = false;
    clearTimeout(timer);
  };
  request.once('response', done).once('close', done);
}

/** Fails a request and its response body when the connection's idle timeout expires. */
function limitIdle(request: ClientRequest, timeoutMs: number, isStreaming: boolean): void {
  let response: IncomingMessage | undefined;
  request.once('response', (received) => {
    response = received;
    if (isStreaming) request.setTimeout(0);
  });
  request.once('timeout', () => {
    response?.destroy(new IdleTimeoutError(timeoutMs));
    request.destroy(new IdleTimeoutError(timeoutMs));
  });
}

/**
 * Returns a promise that resolves at a server failover, unless the HTTP request closes first.
 * Waiting on the shared failover promise directly would keep every finished request in memory.
 */
function whileOpen(request: ClientRequest, failover: Promise<void>): Promise<void> {
  const callbacks = FAILOVER_CALLBACKS.get(failover) ?? watchFailover(failover);
  const { promise, resolve } = Promise.withResolvers<void>();
  callbacks.add(resolve);
  request.once('close', () => callbacks.delete(resolve));
  return promise;
}

function watchFailover(failover: Promise<void>): Set<() => void> {
  const callbacks = new Set<() => void>();
  FAILOVER_CALLBACKS.set(failover, callbacks);
  void failover.then(() => {
    FAILOVER_CALLBACKS.delete(failover);
    for (const callback of callbacks) callback();
  });
  return callbacks;
}

function systemError(code: string, message: string): Error {
  return Object.assign(new Error(message), { code });
}

export function formatQuery(query: Readonly<Record<string, string | number | undefined>>): string {
  const parameters = new URLSearchParams();
  for (const [name, value] of Object.entries(query)) {
    if (value !== undefined) parameters.set(name, String(value));
  }
  return parameters.size === 0 ? '' : `?${parameters}`;
}
