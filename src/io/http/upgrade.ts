import type { Duplex } from 'node:stream';
import type { ConnectionOptions } from 'node:tls';
import { operationFailed } from '../../core/coded-error.ts';
import { splitRequest, type UpgradeRoute } from '../../protocol/route.ts';
import { sendRequest } from './http-request.ts';

const SWITCHING_PROTOCOLS = 101;
/** Timeout for the connection, the TLS handshake and the server's response together. */
const RESPONSE_TIMEOUT_MS = 15_000;

/** Server and route of an HTTP upgrade (RFC 9110 7.8). */
export interface UpgradeTarget {
  readonly host: string;
  readonly port: number;
  readonly options: ConnectionOptions;
  readonly route: UpgradeRoute;
  readonly id?: string;
  /** Earlier timeout for TCP, for a caller that retries: a stall of this process can exceed it. */
  readonly connectTimeoutMs?: number;
}

/** Server's side of a route that switches to another protocol. */
export interface Upgrade {
  readonly route: UpgradeRoute;
  /** Returns undefined if nothing awaits a connection with this ID. */
  readonly receiver: (id: string) => UpgradeReceiver | undefined;
}

export interface UpgradeReceiver {
  /** Node that a route with the caller `awaited` admits. */
  readonly nodeId?: string | undefined;
  /** Takes over the connection of an authenticated caller. */
  readonly take: (socket: Duplex) => void;
}

/** Opens an HTTPS connection and upgrades it. Throws if the server is silent or refuses. */
export async function connectUpgraded(target: UpgradeTarget): Promise<Duplex> {
  const { host, port, options, route, id, ...timeouts } = target;
  const [method, path] = splitRequest(route.request, id);
  const response = await sendRequest({
    server: { kind: 'tls', host, port, options: () => options },
    method,
    path,
    headers: { connection: 'Upgrade', upgrade: route.upgrade },
    ...timeouts,
    handshakeTimeoutMs: RESPONSE_TIMEOUT_MS,
    responseTimeoutMs: RESPONSE_TIMEOUT_MS,
  });
  const { statusCode, headers, socket } = response;
  if (statusCode === SWITCHING_PROTOCOLS && headers.upgrade !== undefined) return socket;
  response.resume();
  throw operationFailed(`Cannot speak ${route.upgrade}: the server answers ${statusCode}`);
}

/** Sends `101 Switching Protocols`. The caller then owns the socket. */
export function agreeToUpgrade(socket: Duplex, protocol: string): void {
  socket.write(
    `HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: ${protocol}\r\n\r\n`,
  );
}

export function refuseUpgrade(socket: Duplex): void {
  socket.end('HTTP/1.1 403 Forbidden\r\nConnection: close\r\n\r\n', () => socket.destroy());
}
