import { Distance } from '../core/distance.ts';

export interface RoundTrips {
  /** Smoothed round-trip time (SRTT of RFC 6298 section 2). */
  readonly smoothedUs: number;
  readonly minUs: number;
  readonly lastUs: number;
}

/** Number of recent probes that give the loss ratio. Each takes one bit of an integer. */
export const LOSS_WINDOW_PROBES = 32;
/** Timeout of a probe before the first round trip is measured (RFC 6298 section 2.1). */
const FIRST_TIMEOUT_MS = 1_000;
/** Minimum wait beyond the round trip. Less would misjudge a busy peer, more find black holes late. */
const MARGIN_MIN_MS = 200;
const TIMEOUT_MAX_MS = 3_000;
/** Smoothing gains alpha and beta of RFC 6298 section 2.3. */
const SMOOTHING = 1 / 8;
const VARIATION_SMOOTHING = 1 / 4;

/** Round-trip time and loss ratio of a path, measured with probes small enough for any path. */
export class PathQuality {
  readonly distance: Distance = new Distance();
  #smoothedUs = 0;
  #variationUs = 0;
  #minUs = Number.POSITIVE_INFINITY;
  #lastUs = 0;
  /** Bitmap of recent probe outcomes. Bit 0 is the newest probe, and a set bit means lost. */
  #outcomes = 0;
  #decided = 0;
  /** Serial number of the newest probe in the loss history. */
  #serial = 0;

  /** Round-trip statistics. Undefined until the first probe reply. */
  get roundTrips(): RoundTrips | undefined {
    if (this.#minUs === Number.POSITIVE_INFINITY) return undefined;
    return { smoothedUs: this.#smoothedUs, minUs: this.#minUs, lastUs: this.#lastUs };
  }

  /** Lost share of the last {@link LOSS_WINDOW_PROBES} probes. Undefined before any outcome. */
  get lossRatio(): number | undefined {
    if (this.#decided === 0) return undefined;
    let lost = 0;
    for (let bits = this.#outcomes; bits !== 0; bits &= bits - 1) lost += 1;
    return lost / this.#decided;
  }

  /** Timeout after which a probe counts as lost, in milliseconds: the RTO of RFC 6298, clamped. */
  get timeoutMs(): number {
    if (this.#minUs === Number.POSITIVE_INFINITY) return FIRST_TIMEOUT_MS;
    const timeoutMs = (this.#smoothedUs + 4 * this.#variationUs) / 1000;
    return Math.min(TIMEOUT_MAX_MS, Math.max(this.distance.roundTripMs + MARGIN_MIN_MS, timeoutMs));
  }

  /**
   * Records the round-trip time of a probe reply, even a late one. The first reply resets the loss
   * history, because a peer ignores probes until it knows this node.
   */
  measured(rttUs: number): void {
    if (this.#minUs === Number.POSITIVE_INFINITY) {
      this.#outcomes = 0;
      this.#decided = 0;
      this.#smoothedUs = rttUs;
      this.#variationUs = rttUs / 2;
    } else {
      const difference = Math.abs(this.#smoothedUs - rttUs);
      this.#variationUs += (difference - this.#variationUs) * VARIATION_SMOOTHING;
      this.#smoothedUs += (rttUs - this.#smoothedUs) * SMOOTHING;
    }
    this.#minUs = Math.min(this.#minUs, rttUs);
    this.#lastUs = rttUs;
    this.distance.measured(rttUs / 1000);
  }

  /** Records an outcome, and returns its serial number for {@link PathQuality.arrivedLate}. */
  decided(isLost: boolean): number {
    this.#outcomes = (this.#outcomes << 1) | (isLost ? 1 : 0);
    this.#decided = Math.min(LOSS_WINDOW_PROBES, this.#decided + 1);
    this.#serial += 1;
    return this.#serial;
  }

  /** Clears the recorded loss of a probe whose reply arrived after the timeout. */
  arrivedLate(outcome: number): void {
    const age = this.#serial - outcome;
    if (age < LOSS_WINDOW_PROBES) this.#outcomes &= ~(1 << age);
  }
}
