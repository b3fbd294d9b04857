import type { Duplex } from 'node:stream';
import type { ConnectionOptions } from 'node:tls';
import { sendRequest } from './http-request.ts';

const SWITCHING_PROTOCOLS = 101;

/** Where a connection is to become one of another protocol (RFC 9110 7.8). */
export interface UpgradeTarget {
  readonly host: string;
  readonly port: number;
  readonly options: ConnectionOptions;
  readonly path: string;
  readonly protocol: string;
}

/**
 * Opens a connection to an HTTP server over TLS, and makes it one of another protocol.
 *
 * @throws {Error} if there is no such server, or it refuses
 */
export async function connectUpgraded(target: UpgradeTarget): Promise<Duplex> {
  const { host, port, options, path, protocol } = target;
  const response = await sendRequest({
    server: { kind: 'tls', host, port, options: () => options },
    method: 'GET',
    path,
    headers: { connection: 'Upgrade', upgrade: protocol },
  });
  const { statusCode, headers, socket } = response;
  if (statusCode === SWITCHING_PROTOCOLS && headers.upgrade !== undefined) return socket;
  response.resume();
  throw new Error(`Cannot speak ${protocol}: the server answers ${statusCode}`);
}

/** Agrees to {@link connectUpgraded}: the connection is the caller's from now on. */
export function agreeToUpgrade(socket: Duplex, protocol: string): void {
  socket.write(
    `HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: ${protocol}\r\n\r\n`,
  );
}
