import type { Arena } from '../io/linux/arena.ts';
import { Offload } from './offload.ts';

/** Maximum number and total size of the frames that wait for a session with one peer. */
export const WAITING_FRAMES_MAX = 64;
export const WAITING_BYTES_MAX: number = 256 * 1024;
/** Maximum time that a frame waits. A TCP client retransmits its SYN after this time. */
export const WAITING_MS_MAX = 1_000;

interface WaitingFrame {
  readonly bytes: Uint8Array;
  readonly offload: Offload;
  readonly vni: number;
  readonly sinceMs: number;
}

/**
 * FIFO queue of frames for a peer that has no encryption session yet. The queue is BOUNDED by
 * {@link WAITING_FRAMES_MAX} and {@link WAITING_BYTES_MAX}, and rejects further frames.
 */
export class WaitingFrames {
  readonly #frames: WaitingFrame[] = [];
  #bytes = 0;

  get size(): number {
    return this.#frames.length;
  }

  /** Appends a copy of a frame. Returns false if the queue is full. */
  add(
    arena: Arena,
    start: number,
    length: number,
    offload: Offload,
    vni: number,
    nowMs: number,
  ): boolean {
    if (this.#frames.length >= WAITING_FRAMES_MAX) return false;
    if (this.#bytes + length > WAITING_BYTES_MAX) return false;
    const bytes = arena.bytes.slice(start, start + length);
    const copy = Object.assign(new Offload(), offload);
    this.#frames.push({ bytes, offload: copy, vni, sinceMs: nowMs });
    this.#bytes += length;
    return true;
  }

  /** Removes and returns the oldest frame. */
  take(): WaitingFrame | undefined {
    const frame = this.#frames.shift();
    if (frame !== undefined) this.#bytes -= frame.bytes.length;
    return frame;
  }

  /** Drops the frames queued for {@link WAITING_MS_MAX} or longer, and returns their number. */
  dropOld(nowMs: number): number {
    let dropped = 0;
    while (this.#frames[0] !== undefined && nowMs - this.#frames[0].sinceMs >= WAITING_MS_MAX) {
      this.take();
      dropped += 1;
    }
    return dropped;
  }
}
