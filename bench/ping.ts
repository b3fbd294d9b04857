import type { Lab } from '../test/support/lab/lab.ts';
import type { Path } from './ground.ts';

/** Round-trip time recorded for a lost ping. The value equals the timeout of `ping -W 1`. */
const LOST_MS = 1_000;
/** Timeout for the first ping reply on a new path. */
const REACHABLE_SECONDS = 15;

/** Number and rate of pings. */
interface Pings {
  readonly count: number;
  readonly intervalSeconds: number;
  /** Number of additional pings that come first and are not measured. */
  readonly warmUp?: number;
}

/**
 * Sends pings and returns their round-trip times in milliseconds, in ascending order.
 *
 * @throws {Error} if no ping gets a reply
 */
export async function pingTimesMs(
  lab: Lab,
  { from, address }: Path,
  { count, intervalSeconds, warmUp = 0 }: Pings,
): Promise<readonly number[]> {
  const flags = ['-n', '-c', String(warmUp + count), '-i', String(intervalSeconds), '-W', '1'];
  const { stdout } = await lab.exec(from, ['ping', ...flags, address]);
  const times = new Map<string, number>();
  for (const [, sequence = '', time] of stdout.matchAll(/icmp_seq=(\d+) .*time=([\d.]+) ms/g)) {
    if (Number(sequence) > warmUp && !times.has(sequence)) times.set(sequence, Number(time));
  }
  const lost = Array.from({ length: count - times.size }, () => LOST_MS);
  return [...times.values(), ...lost].sort((a, b) => a - b);
}

/**
 * Waits until the receiver of a path replies to a ping.
 *
 * @throws {Error} if no reply arrives within `seconds`
 */
export async function untilReachable(
  lab: Lab,
  { from, address }: Path,
  seconds: number = REACHABLE_SECONDS,
): Promise<void> {
  try {
    await lab.exec(from, ['ping', '-n', '-c', '1', '-i', '0.2', '-w', String(seconds), address]);
  } catch (error) {
    throw new Error(`${address} does not answer`, { cause: error });
  }
}
