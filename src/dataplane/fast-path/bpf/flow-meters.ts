import { LAYOUT } from './bytecode.ts';
import { NOT_RECORDED } from './record-rings.ts';

const SET_BITS = 9;
const WAYS = 4;
// Words of a meter.
const HASH = 0;
const TICK = 1;
const LOAD = 2;
const OMITTED = 3;
const METER_WORDS = 4;
/** Maximum number of new meters per tick, and in one burst. A TCP connection takes four meters. */
const NEW_PER_TICK = 128;
const NEW_BURST = 2_048;
/** Position of the meter that counts the packets that a flood has skipped. */
const UNMETERED = (WAYS << SET_BITS) * METER_WORDS;

/**
 * Recent traffic of the flows on the userspace path, which decides what the recorder keeps. A new
 * flow takes the meter with the lowest load in its set, so heavy flows stay known. A flood of new
 * flows would overwrite the rings within a second, so it pauses the recorder for the rest of each
 * tick. Allocates nothing.
 */
export class FlowMeters {
  /** Number of packets that the current flow has lost to sampling since its last record. */
  get omitted(): number {
    return this.#words[this.#current + OMITTED] ?? 0;
  }

  set omitted(packets: number) {
    this.#words[this.#current + OMITTED] = packets;
  }

  readonly #words = new Int32Array(UNMETERED + METER_WORDS);
  #current = 0;
  /** Number of new meters that are left in `#creditTick`. */
  #credit = NEW_BURST;
  #creditTick = 0;

  /** Checks whether new flows have used up the meters of this tick. */
  isFlooded(tick: number): boolean {
    const ticks = (tick - this.#creditTick) & 0xffff;
    this.#creditTick = tick;
    this.#credit = Math.min(NEW_BURST, this.#credit + ticks * NEW_PER_TICK);
    return this.#credit === 0;
  }

  /** Takes the credit for the meters that a new connection needs after its SYN. */
  takeConnection(): void {
    this.#credit = Math.max(0, this.#credit - 3);
  }

  /** Counts a packet as omitted, without looking for its flow. */
  skip(): void {
    this.#current = UNMETERED;
    this.omitted += 1;
  }

  /**
   * Adds a packet to its flow's load, as `choose_ring` in programs.bpf.c does.
   *
   * @param hash - Hash of the flow, with 30 bits.
   * @param tick - Current tick, modulo 2^16.
   * @returns the ring for the packet, or {@link NOT_RECORDED}
   */
  chooseRing(hash: number, tick: number): number {
    const words = this.#words;
    const at = this.#find(hash, tick);
    this.#current = at;
    const load = this.#load(at, tick);
    const isNewTick = words[at + TICK] !== tick;
    words[at + TICK] = tick;
    words[at + LOAD] = Math.min(load + 1, LAYOUT.loadMax);
    if (load < LAYOUT.loadQuiet) return LAYOUT.ringQuiet;
    if (load < LAYOUT.loadBurst) return LAYOUT.ringBurst;
    return isNewTick ? LAYOUT.ringSample : NOT_RECORDED;
  }

  #find(hash: number, tick: number): number {
    const words = this.#words;
    const first = (hash & ((1 << SET_BITS) - 1)) * WAYS * METER_WORDS;
    const end = first + WAYS * METER_WORDS;
    for (let at = first; at < end; at += METER_WORDS) if (words[at + HASH] === hash) return at;
    if (this.#credit > 0) this.#credit -= 1;
    let lightest = first;
    for (let at = first + METER_WORDS; at < end; at += METER_WORDS) {
      if (this.#load(at, tick) < this.#load(lightest, tick)) lightest = at;
    }
    words[lightest + HASH] = hash;
    words[lightest + LOAD] = 0;
    // The new flow's first record reports the packets that a flood has skipped.
    words[lightest + OMITTED] = words[UNMETERED + OMITTED] ?? 0;
    words[UNMETERED + OMITTED] = 0;
    return lightest;
  }

  #load(at: number, tick: number): number {
    const ticks = (tick - (this.#words[at + TICK] ?? 0)) & 0xffff;
    return Math.max(0, (this.#words[at + LOAD] ?? 0) - ticks * LAYOUT.loadLeak);
  }
}
