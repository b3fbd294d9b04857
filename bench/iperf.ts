import { once } from 'node:events';
import type { Lab } from '../test/support/lab/lab.ts';
import { Lines } from '../test/support/lab/lines.ts';
import type { Path } from './ground.ts';

/**
 * Extra time that iperf3 may take after its run. A saturated path delays the control connection of
 * iperf3.
 */
const GRACE_SECONDS = 20;

interface Report {
  readonly end: {
    readonly sum_received?: { readonly bytes: number; readonly seconds: number };
    readonly sum?: { readonly seconds: number };
  };
  readonly server_output_text?: string;
}

/** Amount of data that the iperf3 server received, and the duration of the transfer. */
export interface Received {
  /** Number of bytes for TCP, or number of datagrams for UDP. */
  readonly amount: number;
  readonly seconds: number;
}

/**
 * Sends TCP data at full speed over `streams` parallel connections.
 *
 * @throws {Error} if iperf3 fails
 */
export async function sendTcp(
  lab: Lab,
  path: Path,
  seconds: number,
  streams: number,
): Promise<Received> {
  const { end } = await iperf(lab, path, seconds, ['-P', String(streams)]);
  if (end.sum_received === undefined) throw new Error('iperf3 did not report the received amount');
  return { amount: end.sum_received.bytes, seconds: end.sum_received.seconds };
}

/**
 * Sends UDP datagrams at full speed and counts the datagrams that arrive. The count comes from the
 * receiver, because the sender's report includes datagrams that are still in flight.
 *
 * @throws {Error} if iperf3 fails
 */
export async function sendUdp(
  lab: Lab,
  path: Path,
  seconds: number,
  payloadBytes: number,
): Promise<Received> {
  const flags = ['-u', '-b', '0', '-l', String(payloadBytes), '--get-server-output'];
  const { end, server_output_text: text = '' } = await iperf(lab, path, seconds, flags);
  const [, lost, total] = /(\d+)\/(\d+) \([^)]*\)\s+receiver/.exec(text) ?? [];
  if (lost === undefined || end.sum === undefined) {
    throw new Error('iperf3 did not report the received amount');
  }
  return { amount: Number(total) - Number(lost), seconds: end.sum.seconds };
}

async function iperf(
  lab: Lab,
  path: Path,
  seconds: number,
  flags: readonly string[],
): Promise<Report> {
  return await withServer(lab, path, async () => {
    const command = ['iperf3', '-c', path.address, '-t', String(seconds), '-J', ...flags];
    const { stdout } = await lab.exec(path.from, command, (seconds + GRACE_SECONDS) * 1_000);
    return JSON.parse(stdout) as Report;
  });
}

/**
 * Saturates the path with one stream while `work` runs.
 *
 * @param flags - Flags of the iperf3 client. Without flags, the stream is a TCP connection.
 * @throws {Error} if the transfer does not start
 */
export async function withLoad<Result>(
  lab: Lab,
  path: Path,
  flags: readonly string[],
  work: () => Promise<Result>,
): Promise<Result> {
  return await withServer(lab, path, async () => {
    const command = ['iperf3', '-c', path.address, '-t', '3600', '--forceflush', ...flags];
    const client = lab.spawn(path.from, command);
    const ended = once(client, 'exit');
    try {
      // Wait for iperf3's first one-second report. By then the stream has reached full speed.
      await new Lines(client).until(/bits\/sec/);
      return await work();
    } finally {
      client.kill('SIGKILL');
      await ended;
    }
  });
}

async function withServer<Result>(
  lab: Lab,
  { to }: Path,
  work: () => Promise<Result>,
): Promise<Result> {
  const server = lab.spawn(to, ['iperf3', '-s', '-1', '--forceflush']);
  const ended = once(server, 'exit');
  try {
    await new Lines(server).until(/Server listening/);
    return await work();
  } finally {
    server.kill('SIGKILL');
    await ended;
  }
}
