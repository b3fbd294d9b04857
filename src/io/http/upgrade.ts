import type { Duplex } from 'node:stream';
import type { ConnectionOptions } from 'node:tls';
import { sendRequest } from './http-request.ts';

const SWITCHING_PROTOCOLS = 101;
/** Timeout for the connection, the TLS handshake and the server's response together. */
const RESPONSE_TIMEOUT_MS = 15_000;

/** Server, path and protocol of an HTTP upgrade (RFC 9110 7.8). */
export interface UpgradeTarget {
  readonly host: string;
  readonly port: number;
  readonly options: ConnectionOptions;
  readonly path: string;
  readonly protocol: string;
  /** Earlier timeout for TCP, for a caller that retries: a stall of this process can exceed it. */
  readonly connectTimeoutMs?: number;
}

/** Opens an HTTPS connection and upgrades it. Throws if the server is silent or refuses. */
export async function connectUpgraded(target: UpgradeTarget): Promise<Duplex> {
  const { host, port, options, path, protocol, ...timeouts } = target;
  const response = await sendRequest({
    server: { kind: 'tls', host, port, options: () => options },
    method: 'GET',
    path,
    headers: { connection: 'Upgrade', upgrade: protocol },
    ...timeouts,
    handshakeTimeoutMs: RESPONSE_TIMEOUT_MS,
    responseTimeoutMs: RESPONSE_TIMEOUT_MS,
  });
  const { statusCode, headers, socket } = response;
  if (statusCode === SWITCHING_PROTOCOLS && headers.upgrade !== undefined) return socket;
  response.resume();
  throw new Error(`Cannot speak ${protocol}: the server answers ${statusCode}`);
}

/** Sends `101 Switching Protocols`. The caller then owns the socket. */
export function agreeToUpgrade(socket: Duplex, protocol: string): void {
  socket.write(
    `HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: ${protocol}\r\n\r\n`,
  );
}
