import { formatIp, type Ip } from '../../core/net/ip.ts';

/** Maximum number of series of peers whose arrivals are remembered. */
const SERIES_MAX = 4_096;

/**
 * Bookkeeping of the path probes of `weft doctor`. The upper 32 bits of a probe's nonce name its
 * series. A node counts the arrivals of a peer's series, which reveals the direction of a loss.
 */
export class TestProbes {
  /** Receivers of replies, by series. The map is BOUNDED by the running tests. */
  readonly #receivers = new Map<number, (index: number) => void>();
  /** Number of arrivals by sender and series. The map is BOUNDED by {@link SERIES_MAX}. */
  readonly #arrivals = new Map<string, number>();

  /** Passes the index of each answered probe of a series to `receive`, until the result is called. */
  listen(series: number, receive: (index: number) => void): () => void {
    this.#receivers.set(series, receive);
    return () => void this.#receivers.delete(series);
  }

  /** Returns the number of probes of a peer's series that have arrived. */
  arrived(from: Ip, series: number): number {
    return this.#arrivals.get(keyOf(from, series)) ?? 0;
  }

  /** Processes a probe reply. Returns false if no test waits for the reply. */
  answered(nonce: bigint): boolean {
    const receive = this.#receivers.get(Number(nonce >> 32n));
    receive?.(Number(nonce & 0xffff_ffffn));
    return receive !== undefined;
  }

  count(from: Ip, nonce: bigint): void {
    const series = Number(nonce >> 32n);
    this.#arrivals.set(keyOf(from, series), this.arrived(from, series) + 1);
    const [oldest = ''] = this.#arrivals.keys();
    if (this.#arrivals.size > SERIES_MAX) this.#arrivals.delete(oldest);
  }
}

export function seriesNonce(series: number, index: number): bigint {
  return (BigInt(series) << 32n) | BigInt(index);
}

function keyOf(from: Ip, series: number): string {
  return `${formatIp(from)} ${series}`;
}
