import type { Log } from '../../core/capabilities.ts';
import { describeOffset } from '../../core/durations.ts';
import { HttpError } from '../../io/http-client.ts';
import { MANAGER_PORT, splitHostPort } from '../../io/manager-client.ts';
import { explainDates } from '../../io/pki/remote-authority.ts';

/** Maximum difference at which two clocks count as synchronized. */
export const TOLERANCE_MS = 5_000;

/**
 * Clock readings from one response of the leader. Times are in milliseconds since the Unix epoch.
 */
export interface ClockSample {
  /** Time on the leader's clock, as sent in its heartbeat response. */
  readonly leaderMs: number;
  /** Time on this host's clock when the leader's heartbeat response arrived. */
  readonly ownMs: number;
  /** Round-trip time of the heartbeat to the leader, measured with the monotonic clock. */
  readonly roundTripMs: number;
}

/**
 * Estimate of this host's clock minus the leader's clock, from heartbeat responses (Cristian's
 * algorithm).
 */
export class ClockOffset {
  readonly #log: Log;
  #offsetMs = 0;

  constructor(log: Log) {
    this.#log = log;
  }

  /**
   * Offset of this host's clock from the leader's in milliseconds, rounded to whole seconds. Zero
   * while the clocks agree.
   */
  get ms(): number {
    return this.#offsetMs;
  }

  /**
   * Warning for `weft status` that this host's clock differs from the leader's. Undefined while the
   * clocks agree.
   */
  get warning(): string | undefined {
    if (this.#offsetMs === 0) return undefined;
    return `The clock of this host is ${describeOffset(this.#offsetMs)} the leading manager's: synchronise the clocks, for example by NTP`;
  }

  /**
   * Updates the clock offset from one heartbeat. Ignores jitter, because each new offset causes a
   * write to the cluster store.
   *
   * @returns true if the offset changed
   */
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

/**
 * Returns an explanation if a wrong clock caused a failed request to `manager` (`HOST[:PORT]`).
 * Returns undefined for other causes.
 */
export async function clockFault(error: unknown, manager: string): Promise<string | undefined> {
  if (!(error instanceof HttpError)) return undefined;
  return await explainDates(error, splitHostPort(manager, MANAGER_PORT));
}
