import { SYN_RETRY_TICKS } from '../routing-mesh/tcp-tracking.ts';
import { ticksBetween, toTicks } from '../routing-mesh/ticks.ts';

/** Maximum duration of a replay, for a thread whose queues never become empty. */
const REPLAY_MAX_TICKS: number = toTicks(5_000);

/**
 * Period after a pause, in which a packet thread reads the packets that have waited in its queues.
 * Those hold each SYN with its retransmissions, and the SYN-ACK queues up behind other old packets.
 * The time of the replay therefore does not show that a backend has missed a SYN.
 */
export class QueueReplay {
  /** True until the thread has found all its queues empty. */
  isActive = false;
  readonly #pauseTicks: number;
  #turn: number | undefined;
  #start = 0;
  #end = 0;

  /** @param pauseMs - Time between two turns of the packet loop that shows a pause. */
  constructor(pauseMs: number) {
    this.#pauseTicks = toTicks(pauseMs);
  }

  /** Starts a replay at the next turn. The queues have filled while no agent read them. */
  expect(): void {
    this.#turn = undefined;
  }

  /**
   * Notes a turn of the packet loop. Allocates nothing.
   *
   * @param now - Current time in ticks.
   * @returns the ticks that must lie between a SYN and its retransmission in this turn
   */
  turn(now: number, hasPackets: boolean): number {
    if (this.#turn === undefined || ticksBetween(this.#turn, now) > this.#pauseTicks) {
      this.#start = now;
      this.isActive = true;
    } else if (!hasPackets || Math.abs(ticksBetween(this.#start, now)) > REPLAY_MAX_TICKS) {
      this.isActive = false;
    }
    this.#turn = now;
    if (this.isActive) this.#end = now;
    const isRecent = Math.abs(ticksBetween(this.#end, now)) < SYN_RETRY_TICKS;
    return SYN_RETRY_TICKS + (isRecent ? Math.max(0, ticksBetween(this.#start, this.#end)) : 0);
  }
}
