import { ticksBetween, toTicks } from '../routing-mesh/connections/ticks.ts';

/** Interval between two checks whether the queues are empty. */
const CHECK_TICKS: number = toTicks(100);
/** Number of turns of the packet loop that read a whole queue of small frames, even under load. */
const QUEUE_TURNS = 512;

/**
 * Time by which a packet thread may be behind its queues, after a pause or on a busy host. A queue
 * holds a SYN with its retransmissions, while the SYN-ACK waits in another queue. Within this time,
 * a repeated SYN therefore does not show that a backend has missed the first one.
 */
export class QueueLag {
  /** True until the thread has found all its queues empty. The thread must not block meanwhile. */
  isChecking = false;
  readonly #pauseTicks: number;
  #lastTurn: number | undefined;
  /** Time up to which the thread has read all packets. */
  #readUntil = 0;
  /** Start of the current count of turns. */
  #start = 0;
  #turns = 0;
  #hasPaused = false;

  /** @param pauseMs - Time between two turns of the packet loop that shows a pause. */
  constructor(pauseMs: number) {
    this.#pauseTicks = toTicks(pauseMs);
  }

  /** True while the thread reads the packets that have queued during a pause. */
  get followsPause(): boolean {
    return this.isChecking && this.#hasPaused;
  }

  /** Notes that the thread begins to read queues that nobody has read since `readUntil`. */
  begin(readUntil: number, now: number): void {
    this.isChecking = true;
    this.#readUntil = readUntil;
    this.#start = now;
    this.#turns = 0;
    this.#hasPaused = false;
  }

  /** Notes a turn of the packet loop at the tick `now`, and returns the lag. Allocates nothing. */
  turn(now: number, hasPackets: boolean): number {
    const last = this.#lastTurn ?? now;
    this.#lastTurn = now;
    const isPause = ticksBetween(last, now) > this.#pauseTicks;
    if (!this.isChecking) {
      const isDue = hasPackets && Math.abs(ticksBetween(this.#start, now)) >= CHECK_TICKS;
      if (isPause || isDue) this.begin(isPause ? last : now, now);
    } else if (!hasPackets && !isPause) this.isChecking = false;
    else if (++this.#turns === QUEUE_TURNS) this.begin(this.#start, now);
    if (isPause) this.#hasPaused = true;
    return this.isChecking ? Math.max(0, ticksBetween(this.#readUntil, now)) : 0;
  }
}
