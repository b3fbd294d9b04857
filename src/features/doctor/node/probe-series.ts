import { setTimeout as delay } from 'node:timers/promises';
import type { Echo } from '../../../protocol/messages/doctor-messages.ts';
import { nextProbeBytes } from '../../../vxlan/path-mtu.ts';

/** Numbers of attempts before the first and the second barrier, and the interval between attempts. */
const ATTEMPTS = [10, 5];
const ATTEMPT_INTERVAL_MS = 100;
/** Pace of a loss test. 32 senders together stay below the rate at which a node answers. */
const BURST_PROBES = 3;
const BURST_INTERVAL_MS = 25;
/** Numbers of bursts of the short and of the long loss test. */
const SHORT_BURSTS = 25;
const LONG_BURSTS = 50;
/** Number of small probes that must overtake the large probes before a size counts as too large. */
const OVERTAKERS = 8;
/** Maximum number of rounds that test one size. */
const SIZE_ROUNDS_MAX = 60;
/** Size of an IP packet that passes every IPv4 path (RFC 1122). */
const FLOOR_BYTES = 576;

/** Numbered probes of one kind to one peer. */
export interface Series {
  /** Sends the probe with the given index, as an IP packet of `bytes` or of the minimum size. */
  readonly send: (index: number, bytes?: number) => void;
  readonly answered: ReadonlySet<number>;
  /** Waits until another reply arrives, or for `ms`. */
  readonly wait: (ms: number) => Promise<void>;
  /**
   * Waits until both nodes have processed the packets in their queues, however busy they are.
   * Returns undefined if the peer cannot be queried.
   */
  readonly barrier: () => Promise<Echo | undefined>;
}

/**
 * Repeats `count` probes until all are answered, and then returns true. A late reply is no loss:
 * only a barrier ends the wait, and its result is returned.
 */
export async function makeContact(series: Series, count = 1): Promise<true | Echo | undefined> {
  const isMissing = (): boolean => series.answered.size < count;
  // The reply to one probe must not hasten the repetition of the others.
  const wait = count === 1 ? series.wait : delay;
  let echo: Echo | undefined;
  for (const attempts of ATTEMPTS) {
    for (let attempt = 0; attempt < attempts && isMissing(); attempt += 1) {
      for (let index = 0; index < count; index += 1) {
        if (series.answered.has(index)) continue;
        for (let copy = 0; copy <= Math.min(attempt, 1); copy += 1) series.send(index);
      }
      await wait(ATTEMPT_INTERVAL_MS);
    }
    if (isMissing()) echo = await series.barrier();
  }
  if (isMissing()) await wait(ATTEMPT_INTERVAL_MS);
  return !isMissing() || echo;
}

/**
 * Counts the probes that do not reach the peer. A short test comes first, and only its failure starts
 * the test that counts. A brief disturbance, such as a restart of the peer, thus is no loss.
 * If the peer cannot report its arrivals, lost replies count too.
 *
 * @returns undefined if the peer stops answering
 */
export async function measureLoss(
  open: () => Series,
): Promise<{ readonly sent: number; readonly lost: number } | undefined> {
  let series = open();
  let sent = await sendBursts(series, SHORT_BURSTS);
  // The reply to a later probe follows all earlier replies.
  if (series.answered.size < sent) await makeContact(open());
  if (series.answered.size === sent) return { sent, lost: 0 };
  series = open();
  sent = await sendBursts(series, LONG_BURSTS);
  if ((await makeContact(open())) !== true) return undefined;
  await delay(ATTEMPT_INTERVAL_MS); // The network may have reordered some probes.
  const echo = await series.barrier();
  return { sent, lost: Math.max(0, sent - Math.max(series.answered.size, echo?.arrived ?? 0)) };
}

/** Sends probes at the pace of a loss test, and returns their number. */
async function sendBursts(series: Series, bursts: number): Promise<number> {
  let sent = 0;
  for (let burst = 0; burst < bursts; burst += 1) {
    for (let probe = 0; probe < BURST_PROBES; probe += 1) series.send(sent++);
    await delay(BURST_INTERVAL_MS);
  }
  return sent;
}

/** Searches the largest IP packet up to `maxBytes`. Undefined if the peer stops answering. */
export async function measureSize(
  open: () => Series,
  maxBytes: number,
): Promise<number | undefined> {
  const bracket = { passes: Math.min(FLOOR_BYTES, maxBytes), fails: maxBytes + 1 };
  while (bracket.fails - bracket.passes > 1) {
    const bytes = nextProbeBytes(bracket, maxBytes) ?? (bracket.passes + bracket.fails) >> 1;
    const hasPassed = await passes(open(), bytes);
    if (hasPassed === undefined) return undefined;
    bracket[hasPassed ? 'passes' : 'fails'] = bytes;
  }
  return bracket.passes;
}

/** Tests one size. Each round sends two large probes with index 0, and then a small probe. */
async function passes(series: Series, bytes: number): Promise<boolean | undefined> {
  for (let round = 1; round <= SIZE_ROUNDS_MAX; round += 1) {
    series.send(0, bytes);
    series.send(0, bytes);
    series.send(round);
    await series.wait(ATTEMPT_INTERVAL_MS);
    if (series.answered.size >= OVERTAKERS && !series.answered.has(0)) {
      await delay(ATTEMPT_INTERVAL_MS); // The network may have reordered some probes.
      return series.answered.has(0);
    }
    if (series.answered.has(0)) return true;
  }
  return undefined;
}
