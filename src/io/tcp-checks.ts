import { request } from 'node:https';
import type { Socket } from 'node:net';
import { setTimeout as delay } from 'node:timers/promises';
import type { ConnectionOptions, TLSSocket } from 'node:tls';
import { type Network, SYSTEM_NETWORK } from './linux/network.ts';

/** Number of connection attempts, and the interval between them. Random loss rarely takes all. */
const ATTEMPTS = 12;
const ATTEMPT_INTERVAL_MS = 200;
/** Number of connection attempts to a host that may be dead. The verdict then takes 1.2 s. */
const PROBE_ATTEMPTS = 6;
const CLOCK_TIMEOUT_MS = 10_000;
const HANDSHAKE_TIMEOUT_MS = 5_000;

export interface TcpTarget {
  readonly host: string;
  readonly port: number;
}

/**
 * Checks whether a TCP port accepts a new connection, and sends no data. The server's kernel answers,
 * so a busy server does not look silent.
 */
export async function checkTcpPort(
  target: TcpTarget,
  attempts: number = ATTEMPTS,
  network: Network = SYSTEM_NETWORK,
): Promise<'open' | 'refused' | 'silent'> {
  const sockets: Socket[] = [];
  const { promise, resolve } = Promise.withResolvers<'open' | 'refused'>();
  try {
    for (let attempt = 0; attempt < attempts; attempt += 1) {
      const socket = network.connect(target).once('connect', () => resolve('open'));
      socket.on('error', ({ code }: NodeJS.ErrnoException) => {
        if (code === 'ECONNREFUSED') resolve('refused');
      });
      sockets.push(socket);
      const state = await Promise.race([promise, delay(ATTEMPT_INTERVAL_MS)]);
      if (state !== undefined) return state;
    }
    return 'silent';
  } finally {
    for (const socket of sockets) socket.destroy();
  }
}

/**
 * Checks whether a host's kernel accepts or refuses a TCP connection. An ICMP host unreachable comes
 * from another machine, and is no answer.
 */
export async function probeHost(host: string, port: number, network?: Network): Promise<boolean> {
  return (await checkTcpPort({ host, port }, PROBE_ATTEMPTS, network)) !== 'silent';
}

/** Owner of a TLS port. It is `unknown` if only the host's kernel answers. */
export type PortOwner = 'expected' | 'other' | 'unknown' | 'nobody';

/** Checks whether a server has a certificate that `tls` accepts, and sends no request. */
export async function identifyServer(
  target: TcpTarget,
  tls: ConnectionOptions,
  network: Network = SYSTEM_NETWORK,
): Promise<PortOwner> {
  if (!(await probeHost(target.host, target.port, network))) return 'nobody';
  const socket = network.connectTls({ ...tls, ...target, rejectUnauthorized: false });
  return await new Promise<PortOwner>((resolve) => {
    socket.once('secureConnect', () => resolve(socket.authorized ? 'expected' : 'other'));
    socket.on('error', () => resolve('unknown'));
    socket.setTimeout(HANDSHAKE_TIMEOUT_MS, () => resolve('unknown'));
  }).finally(() => socket.destroy());
}

/**
 * Reads the `Date` header and the certificate's end from an HTTPS server, if it answers. Neither
 * side authenticates, so the result is good only for explaining why TLS has failed.
 */
export function readUnverifiedDates(
  target: TcpTarget,
): Promise<{ readonly epochMs: number; readonly certificateEndMs: number } | undefined> {
  return new Promise((resolve) => {
    const signal = AbortSignal.timeout(CLOCK_TIMEOUT_MS);
    const asking = request({ ...target, signal, agent: false, rejectUnauthorized: false });
    asking.on('response', ({ headers, socket }) => {
      const epochMs = Date.parse(headers.date ?? '');
      const end = (socket as TLSSocket).getPeerX509Certificate()?.validToDate;
      const isComplete = end !== undefined && !Number.isNaN(epochMs);
      resolve(isComplete ? { epochMs, certificateEndMs: end.getTime() } : undefined);
      asking.destroy();
    });
    asking.on('error', () => resolve(undefined));
    asking.end();
  });
}
