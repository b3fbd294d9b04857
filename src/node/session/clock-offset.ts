import type { Log } from '../../core/capabilities.ts';
import { describeOffset } from '../../core/durations.ts';
import { splitHostPort } from '../../core/net/ip.ts';
import { HttpError } from '../../io/http/http-client.ts';
import { explainDates } from '../../io/pki/remote-authority.ts';
import { MANAGER_PORT } from '../../protocol/manager-port.ts';

/** Maximum difference at which two clocks count as synchronized. */
export const TOLERANCE_MS = 5_000;

/** Clock readings of one response of the leader, since the Unix epoch. */
export interface ClockSample {
  /** Time on the leader's clock, as sent in its heartbeat response. */
  readonly leaderMs: number;
  /** Time on this host's clock when the leader's heartbeat response arrived. */
  readonly ownMs: number;
  /** Round-trip time of the heartbeat to the leader, measured with the monotonic clock. */
  readonly roundTripMs: number;
}

/** This host's clock minus the leader's, estimated from heartbeats (Cristian's algorithm). */
export class ClockOffset {
  readonly #log: Log;
  #offsetMs = 0;

  constructor(log: Log) {
    this.#log = log;
  }

  /** Offset, rounded to whole seconds. Zero while the clocks agree. */
  get ms(): number {
    return this.#offsetMs;
  }

  /** Warning for `weft status`. Undefined while the clocks agree. */
  get warning(): string | undefined {
    if (this.#offsetMs === 0) return undefined;
    return `The clock of this host is ${describeOffset(this.#offsetMs)} the leading manager's: synchronise the clocks, for example by NTP`;
  }

  /** Returns true after a change. Ignores jitter, as each new offset causes a store write. */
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

/** Explains a failed request to `manager` (`HOST[:PORT]`) if a wrong clock caused it. */
export async function clockFault(error: unknown, manager: string): Promise<string | undefined> {
  if (!(error instanceof HttpError)) return undefined;
  return await explainDates(error, splitHostPort(manager, MANAGER_PORT));
}
