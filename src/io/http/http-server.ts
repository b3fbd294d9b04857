import { chmod, mkdir, rm, stat } from 'node:fs/promises';
import { createServer, type IncomingMessage, maxHeaderSize } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import {
  createConnection,
  createServer as createNetServer,
  type Server,
  type Socket,
} from 'node:net';
import { dirname } from 'node:path';
import type { TLSSocket } from 'node:tls';
import type { getRequestListener, HttpBindings } from '@hono/node-server';
import { operationFailed } from '../../core/coded-error.ts';
import { formatHostPort } from '../../core/net/ip.ts';
import { swarmPortAdvice } from '../../protocol/options/swarm-migration.ts';
import type { Peer } from '../../protocol/pki/node-identity.ts';
import { type DockerProxy, dockerProxy, HEAD_BYTES_MAX } from '../docker/docker-proxy.ts';
import { limitSegments } from '../linux/tcp-segments.ts';
import type { TlsIdentity } from '../pki/tls-identity.ts';
import { tlsServerOptions } from '../pki/tls-options.ts';
import { ConnectionPeers } from '../pki/tls-peer.ts';
import { type ConnectionBounds, ConnectionLimit } from './connection-limit.ts';
import { IDLE_TIMEOUT_MS, KEEPALIVE_MS } from './connection-pool.ts';
import { HANDSHAKE_TIMEOUT_MS, UnauthenticatedClients } from './unauthenticated-clients.ts';
import { refuseUpgrade } from './upgrade.ts';

/** Timeout for a request's headers, and the interval between checks of that timeout. */
const HEADERS_TIMEOUT_MS = 10_000;
const HEADERS_CHECK_MS = 2_000;
/** Bounds of a plain TCP port, to which at least every local user can connect. */
const TCP_BOUNDS: ConnectionBounds = { connectionsMax: 128, idleMs: HEADERS_TIMEOUT_MS };
/**
 * Bounds of a unix socket, whose clients have root's power. A log collector keeps one connection
 * per container, and a client behind `ssh` connects before it has its request.
 */
const UNIX_BOUNDS: ConnectionBounds = { connectionsMax: 4_096, idleMs: 60_000 };
/** Bounds of the nodes' connections to a TLS server. The keep-alive timeout ends them earlier. */
const NODE_BOUNDS: ConnectionBounds = {
  connectionsMax: 16_384,
  perClientMax: 1_024,
  idleMs: 2 * IDLE_TIMEOUT_MS,
};

/**
 * Length of the kernel's queue of new connections to a manager, in which the nodes of a whole
 * cluster wait for their handshakes. `net.core.somaxconn` may shorten it.
 */
const MANAGER_BACKLOG = 4_096;

/** HTTP request handler, with the signature of `app.fetch` in the Hono web framework. */
export type FetchHandler = (request: Request) => Response | Promise<Response>;

/** Request handler that also receives the client's TLS identity and source address. */
export type PeerHandler = (request: Request, client: TlsClient) => Response | Promise<Response>;

export interface TlsClient {
  readonly peer: Peer;
  readonly from: string;
  /** Reports a valid join token. See {@link UnauthenticatedClients.vouchFor}. */
  readonly vouch?: () => void;
}

export type ListenAddress =
  | { readonly kind: 'unix'; readonly path: string }
  | { readonly kind: 'tcp'; readonly host: string; readonly port: number };

export interface HttpServer {
  /** TCP port of the server, or 0 for a unix socket. */
  readonly port: number;
  /** Checks whether the unix socket's file was deleted, which makes the server unreachable. */
  isFileMissing(): Promise<boolean>;
  /** Recreates a deleted socket file, or throws. Existing connections stay open. */
  restoreFile(): Promise<void>;
  /** Also serves, and owns, the listening socket `fd`. Returns a function that closes it. */
  alsoServe(fd: number): () => void;
  /** Also closes all connections, including those with streamed responses. */
  close(): Promise<void>;
}

/**
 * Starts an HTTP server with a {@link ConnectionLimit}. A unix socket gets mode 0600, so only root
 * can connect. Replaces a stale socket file, but not a socket that another process serves.
 *
 * @param others - Proxy for the requests that bypass the handler. With a proxy, each connection
 *   carries one request.
 * @throws {Error} if the address is in use or not permitted
 */
export async function serveHttp(
  handler: FetchHandler,
  address: ListenAddress,
  others?: DockerProxy,
): Promise<HttpServer> {
  const answer = requestListener(handler);
  const limit = new ConnectionLimit(address.kind === 'unix' ? UNIX_BOUNDS : TCP_BOUNDS);
  const options = address.kind === 'unix' ? { maxHeaderSize: HEAD_BYTES_MAX } : {};
  const http = createServer(options, (request, response) => {
    if (others !== undefined) response.setHeader('Connection', 'close');
    // The Host header is meaningless on a unix socket. Docker's plugin client sends the socket
    // path, which is an invalid host.
    if (address.kind === 'unix') request.headers.host = 'localhost';
    const release = limit.hold(request.socket);
    const answered = answer(request, response);
    // Only root may take any time to read a complete response.
    if (address.kind === 'unix') response.once('close', release);
    else void answered.finally(release);
  });
  http.requestTimeout = 0; // No timeout: node sessions and `logs --follow` run indefinitely.
  http.keepAliveTimeout = 5_000;
  let server: Server = http;
  if (others !== undefined) {
    server = createNetServer({ allowHalfOpen: true }, (socket) => {
      const serve = () => http.emit('connection', socket);
      void dockerProxy(socket, others, serve, () => limit.hold(socket));
    });
  }
  server.on('connection', (socket) => limit.admit(socket));
  const connections = trackConnections(server);
  if (address.kind === 'unix') await removeStaleSocket(address.path);
  const open = async (): Promise<void> => {
    await listen(server, address);
    if (address.kind === 'unix') await chmod(address.path, 0o600);
  };
  await open();
  const closing = new AbortController();
  return {
    port: portOf(server),
    isFileMissing: async () => address.kind === 'unix' && (await isMissing(address.path)),
    restoreFile: async () => {
      if (address.kind !== 'unix') return;
      server.close(); // close() stops listening at once but keeps existing connections open.
      await mkdir(dirname(address.path), { recursive: true, mode: 0o755 });
      await open();
    },
    alsoServe: (fd) => {
      const accept = (socket: Socket) => server.emit('connection', socket);
      const listener = createNetServer({ allowHalfOpen: true }, accept);
      listener.listen({ fd, signal: closing.signal });
      return () => void listener.close();
    },
    close: () => {
      closing.abort();
      return closeServer(server, connections);
    },
  };
}

/** HTTPS server whose certificate can be replaced while the server runs. */
export interface TlsServer extends Pick<HttpServer, 'port' | 'close'> {
  /**
   * Replaces the certificate and the trusted roots for new connections. If the roots change,
   * persistent connections close at their next request.
   */
  setIdentity(identity: TlsIdentity): void;
}

/** HTTPS server for connections that another listener has accepted. */
export interface TlsAcceptor extends Pick<TlsServer, 'setIdentity' | 'close'> {
  /** Serves a connection whose TLS handshake is still unread. */
  accept(socket: Socket): void;
}

/** Starts a manager's HTTPS server. `onUpgrade` takes over a node's upgraded connection. */
export async function serveTls(
  handler: PeerHandler,
  address: { readonly host: string; readonly port: number },
  identity: TlsIdentity,
  onUpgrade: (request: IncomingMessage, socket: TLSSocket, peer: Peer) => void,
): Promise<TlsServer> {
  const { server, nodes, peerBehind, close, setIdentity } = tlsServer(handler, identity);
  server.on('upgrade', (request: IncomingMessage, socket: TLSSocket) => {
    socket.on('error', () => {}); // Ignore socket errors: cleanup runs on the 'close' event.
    nodes.hold(socket);
    const peer = peerBehind(socket);
    if (peer.kind === 'node') onUpgrade(request, socket, peer);
    else refuseUpgrade(socket);
  });
  await listen(server, { kind: 'tcp', ...address }, MANAGER_BACKLOG);
  limitSegments(server);
  return { port: portOf(server), close, setIdentity };
}

/** Loads hono's adapter at the first request. It loads undici, which would delay an agent's start. */
const requestListener: typeof getRequestListener = (handler) => {
  let listener: ReturnType<typeof getRequestListener> | undefined;
  return async (request, response) => {
    listener ??= (await import('@hono/node-server')).getRequestListener(handler);
    await listener(request, response);
  };
};

/** Creates an HTTPS server without a port of its own. */
export function tlsAcceptor(handler: PeerHandler, identity: TlsIdentity): TlsAcceptor {
  const { server, close, setIdentity } = tlsServer(handler, identity);
  return { accept: (socket) => void server.emit('connection', socket), close, setIdentity };
}

/**
 * Creates an HTTPS server for the nodes of a cluster. Client certificates are optional, and
 * {@link UnauthenticatedClients} limits the clients without a valid certificate.
 */
function tlsServer(
  handler: PeerHandler,
  identity: TlsIdentity,
): Omit<TlsServer, 'port'> & {
  server: Server;
  nodes: ConnectionLimit;
  peerBehind: (socket: Socket) => Peer;
} {
  const peers = new ConnectionPeers(identity.trust);
  const peerBehind = (socket: Socket): Peer => peers.of(socket as TLSSocket);
  const answer = requestListener((request, bindings) => {
    const { incoming } = bindings as HttpBindings; // The cast is safe, because this server never uses HTTP/2.
    const { socket } = incoming;
    const vouch = (): void => clients.vouchFor(socket);
    return handler(request, { peer: peerBehind(socket), from: socket.remoteAddress ?? '', vouch });
  });
  const options = {
    ...tlsServerOptions(identity),
    handshakeTimeout: HANDSHAKE_TIMEOUT_MS,
    connectionsCheckingInterval: HEADERS_CHECK_MS,
  };
  const nodes = new ConnectionLimit(NODE_BOUNDS);
  const server = createTlsServer(options, (request, response) => {
    response.once('close', nodes.hold(request.socket));
    if (!peers.admit(request.socket as TLSSocket)) request.socket.destroy();
    else void clients.admit(request, response, () => void answer(request, response));
  });
  const clients = new UnauthenticatedClients(
    server,
    (socket) => peerBehind(socket).kind === 'node',
  );
  // Only a follower, which forwards its socket's requests, may send long heads. Node's own listener
  // reads the limit for each connection.
  server.prependListener('secureConnection', (socket) => {
    const peer = peerBehind(socket);
    const isManager = peer.kind === 'node' && peer.identity.role === 'manager';
    Object.assign(server, { maxHeaderSize: isManager ? HEAD_BYTES_MAX : maxHeaderSize });
  });
  server.on('secureConnection', (socket) => {
    socket.setKeepAlive(true, KEEPALIVE_MS);
    const peer = peerBehind(socket);
    if (peer.kind !== 'node') return;
    const { nodeId, role } = peer.identity;
    // A follower relays the connections of any number of nodes.
    nodes.admit(socket, nodeId, role === 'manager' ? NODE_BOUNDS.connectionsMax : undefined);
  });
  server.requestTimeout = 0; // No timeout: node sessions and `logs --follow` run indefinitely.
  server.keepAliveTimeout = IDLE_TIMEOUT_MS;
  server.headersTimeout = HEADERS_TIMEOUT_MS;
  const connections = trackConnections(server);
  return {
    server,
    nodes,
    peerBehind,
    close: () => closeServer(server, connections),
    setIdentity: (next) => {
      peers.trust = next.trust;
      server.setSecureContext(tlsServerOptions(next));
    },
  };
}

function trackConnections(server: Server): ReadonlySet<Socket> {
  const connections = new Set<Socket>(); // The set is BOUNDED by the server's limits.
  server.on('connection', (socket) => {
    connections.add(socket);
    socket.once('close', () => connections.delete(socket));
  });
  return connections;
}

async function listen(server: Server, address: ListenAddress, backlog?: number): Promise<void> {
  await new Promise<void>((resolve, reject) => {
    server.once('error', (cause: NodeJS.ErrnoException) => {
      reject(
        operationFailed(`Cannot listen on ${describe(address)}: ${reasonOf(cause, address)}`, {
          cause,
        }),
      );
    });
    const done = () => resolve();
    if (address.kind === 'unix') server.listen(address.path, done);
    else server.listen(address.port, address.host, backlog, done);
  });
}

function closeServer(server: Server, connections: ReadonlySet<Socket>): Promise<void> {
  return new Promise((resolve) => {
    server.close(() => resolve());
    for (const socket of connections) socket.destroy();
  });
}

async function isMissing(path: string): Promise<boolean> {
  return await stat(path).then(
    () => false,
    (error: NodeJS.ErrnoException) => error.code === 'ENOENT',
  );
}

/** Deletes the file at `path`. Throws if a process listens on it. */
export async function removeStaleSocket(path: string): Promise<void> {
  await mkdir(dirname(path), { recursive: true, mode: 0o755 });
  const isServed = await new Promise<boolean>((resolve) => {
    const probe = createConnection(path);
    probe.once('connect', () => {
      probe.destroy();
      resolve(true);
    });
    probe.once('error', () => resolve(false));
  });
  if (isServed) {
    throw operationFailed(`Cannot listen on ${path}: another agent serves it, stop that one first`);
  }
  await rm(path, { force: true });
}

function portOf(server: Server): number {
  const address = server.address();
  return typeof address === 'object' && address !== null ? address.port : 0;
}

function describe(address: ListenAddress): string {
  return address.kind === 'unix' ? address.path : formatHostPort(address.host, address.port);
}

function reasonOf(error: NodeJS.ErrnoException, address: ListenAddress): string {
  const advice = address.kind === 'unix' ? '' : swarmPortAdvice(address.port);
  if (error.code === 'EADDRINUSE') return `another process uses it${advice}`;
  if (error.code === 'EADDRNOTAVAIL') return 'this host does not have that address';
  return error.code ?? error.message;
}
