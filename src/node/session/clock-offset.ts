import type { Log } from '../../core/capabilities.ts';
import { describeOffset } from '../../core/durations.ts';
import { HttpError } from '../../io/http-client.ts';
import { MANAGER_PORT, splitHostPort } from '../../io/manager-client.ts';
import { explainDates } from '../../io/pki/remote-authority.ts';

/** Maximum difference between two clocks that counts as none. */
const TOLERANCE_MS = 5_000;

/** One answer of the leader. Times are in milliseconds since the Unix epoch. */
export interface ClockSample {
  /** The leader's time in the answer. */
  readonly leaderMs: number;
  /** This host's time at the arrival of the answer. */
  readonly ownMs: number;
  /** Time from the request to the answer, by the monotonic clock. */
  readonly roundTripMs: number;
}

/** Estimates this host's clock minus the leader's from the answers to heartbeats (Cristian's algorithm). */
export class ClockOffset {
  readonly #log: Log;
  #offsetMs = 0;

  constructor(log: Log) {
    this.#log = log;
  }

  /** Offset in whole seconds, as milliseconds; 0 while the clocks agree. */
  get ms(): number {
    return this.#offsetMs;
  }

  /** Sentence for `weft status`; undefined while the clocks agree. */
  get warning(): string | undefined {
    if (this.#offsetMs === 0) return undefined;
    return `The clock of this host is ${describeOffset(this.#offsetMs)} the leading manager's: synchronise the clocks, for example by NTP`;
  }

  /** Takes a sample. Jitter changes nothing, because each change is a write to the store. @returns true for a change */
  measure({ leaderMs, ownMs, roundTripMs }: ClockSample): boolean {
    if (roundTripMs > TOLERANCE_MS) return false;
    const offsetMs = ownMs - roundTripMs / 2 - leaderMs;
    const isBack = this.#offsetMs !== 0 && Math.abs(offsetMs) < TOLERANCE_MS / 2;
    if (!isBack && Math.abs(offsetMs - this.#offsetMs) <= TOLERANCE_MS) return false;
    this.#offsetMs = isBack ? 0 : Math.round(offsetMs / 1_000) * 1_000;
    if (isBack) this.#log.info({}, 'the clock of this host agrees with the leader’s again');
    else
      this.#log.warn(
        { offsetMs: this.#offsetMs },
        'the clock of this host differs from the leader’s',
      );
    return true;
  }
}

/** Names the clock as the cause of a failed request to `HOST[:PORT]`. @returns undefined for other causes */
export async function clockFault(error: unknown, manager: string): Promise<string | undefined> {
  if (!(error instanceof HttpError)) return undefined;
  return await explainDates(error, splitHostPort(manager, MANAGER_PORT));
}
