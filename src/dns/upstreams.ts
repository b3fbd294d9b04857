export interface UpstreamAddress {
  /** IPv4 or IPv6 address. A link-local address includes its zone ID. */
  readonly address: string;
  readonly port: number;
}

/** Maximum number of resolvers. glibc uses three, but a configuration may list more. */
export const UPSTREAMS_MAX = 8;
/** Weight of the newest sample in the smoothed round-trip time (RFC 6298 section 2). */
const SMOOTHING = 1 / 8;
/** Number of consecutive failures at which a resolver counts as dead and is tried last. */
const FAILURES_MAX = 2;
/** Interval between duplicate queries that measure the round trip to an unused resolver. */
const PROBE_MS = 10_000;
/** Number of consecutive queries that return to weft, at which it assumes a forwarding loop. */
const RETURNS_MAX = 3;
/** Delay before an upstream resolver is used again after a forwarding loop. */
const LOOP_MS = 60_000;
/** Bounds of a query's timeout, which is otherwise four round-trip times. */
const ATTEMPT_MS_MIN = 300;
const ATTEMPT_MS_MAX = 800;
const ROUND_TRIPS = 4;

/** Upstream resolver with its health and round-trip statistics. */
export class Upstream implements UpstreamAddress {
  readonly address: string;
  readonly port: number;
  /** True until the resolver rejects an EDNS query with FORMERR. */
  hasEdns = true;
  #roundTripMs: number | undefined;
  #failures = 0;
  #returns = 0;
  #loopUntilMs = Number.NEGATIVE_INFINITY;
  #queriedAtMs = Number.NEGATIVE_INFINITY;

  constructor({ address, port }: UpstreamAddress) {
    this.address = address;
    this.port = port;
  }

  /** Records a successful response, and updates the smoothed round-trip time. */
  answered(roundTripMs: number): void {
    this.#failures = 0;
    this.#returns = 0;
    const mean = this.#roundTripMs ?? roundTripMs;
    this.#roundTripMs = mean + SMOOTHING * (roundTripMs - mean);
  }

  failed(): void {
    this.#failures += 1;
  }

  /** Records that a forwarded query came back to weft. Returns true once that indicates a loop. */
  returned(nowMs: number): boolean {
    this.#returns += 1;
    if (this.#returns < RETURNS_MAX) return false;
    this.#returns = 0;
    this.#loopUntilMs = nowMs + LOOP_MS;
    return true;
  }

  isLooping(nowMs: number): boolean {
    return nowMs < this.#loopUntilMs;
  }

  get isDead(): boolean {
    return this.#failures >= FAILURES_MAX;
  }

  /** Timeout for this resolver's response, after which the next resolver is queried. */
  get attemptMs(): number {
    const expectedMs = ROUND_TRIPS * (this.#roundTripMs ?? ATTEMPT_MS_MAX);
    return Math.min(ATTEMPT_MS_MAX, Math.max(ATTEMPT_MS_MIN, expectedMs));
  }

  /** Smoothed round-trip time, which ranks the resolvers. Infinity until it is measured. */
  get expectedMs(): number {
    return this.#roundTripMs ?? Number.POSITIVE_INFINITY;
  }

  queried(nowMs: number): void {
    this.#queriedAtMs = nowMs;
  }

  /** Checks whether the resolver has been unused long enough to need a new measurement. */
  isProbeDue(nowMs: number): boolean {
    return nowMs >= this.#queriedAtMs + PROBE_MS;
  }
}

/** List of upstream DNS resolvers. The list is BOUNDED by {@link UPSTREAMS_MAX}. */
export class Upstreams {
  #all: readonly Upstream[] = [];

  /** Replaces the list, and returns true if it changed. Remaining resolvers keep statistics. */
  set(addresses: readonly UpstreamAddress[]): boolean {
    const before = new Map(this.#all.map((upstream) => [keyOf(upstream), upstream]));
    const desired = new Map(addresses.map((address) => [keyOf(address), address]));
    const all = [...desired]
      .slice(0, UPSTREAMS_MAX)
      .map(([key, address]) => before.get(key) ?? new Upstream(address));
    const isSame =
      all.length === this.#all.length && all.every((one, index) => one === this.#all[index]);
    this.#all = all;
    return !isSame;
  }

  /** Returns the query order: live before dead, then fastest first. Omits looping resolvers. */
  order(nowMs: number): readonly Upstream[] {
    return this.#all
      .filter((upstream) => !upstream.isLooping(nowMs))
      .toSorted(
        (a, b) => Number(a.isDead) - Number(b.isDead) || compare(a.expectedMs, b.expectedMs),
      );
  }

  /** Returns a resolver other than `queried` that is due for a round-trip measurement. */
  toProbe(queried: Upstream, nowMs: number): Upstream | undefined {
    return this.#all.find(
      (one) => one !== queried && !one.isLooping(nowMs) && one.isProbeDue(nowMs),
    );
  }
}

/** Avoids subtraction, which gives NaN for two infinite values. */
function compare(a: number, b: number): number {
  return a === b ? 0 : a < b ? -1 : 1;
}

function keyOf({ address, port }: UpstreamAddress): string {
  return `${address} ${port}`;
}
