import { invariant } from '../../core/invariant.ts';
import type { CaptureRecords, CaptureRingReader } from './capture-ring.ts';

/**
 * Reader that merges the capture ring buffers of several packet threads, oldest available frame
 * first. A frame that a thread writes late can appear slightly out of order.
 */
export class MergedCapture implements CaptureRecords {
  readonly #rings: readonly CaptureRingReader[];
  /** Ring buffers whose current captured frame has been read but not yet returned to the caller. */
  readonly #waiting = new Set<CaptureRingReader>();
  #current: CaptureRingReader;

  /** @param rings - At least one ring. This object must be their only reader. */
  constructor(rings: readonly CaptureRingReader[]) {
    const [first] = rings;
    invariant(first !== undefined, 'a capture has a ring per packet thread');
    this.#rings = rings;
    this.#current = first;
  }

  get point(): number {
    return this.#current.point;
  }

  get crossing(): number {
    return this.#current.crossing;
  }

  get originalBytes(): number {
    return this.#current.originalBytes;
  }

  get lostBefore(): number {
    return this.#current.lostBefore;
  }

  get timeUs(): number {
    return this.#current.timeUs;
  }

  get drop(): number {
    return this.#current.drop;
  }

  get rule(): number {
    return this.#current.rule;
  }

  get frame(): Uint8Array {
    return this.#current.frame;
  }

  get lost(): number {
    return this.#rings.reduce((sum, ring) => sum + ring.lost, 0) >>> 0;
  }

  next(): boolean {
    let oldest: CaptureRingReader | undefined;
    for (const ring of this.#rings) {
      if (!this.#waiting.has(ring)) {
        if (!ring.next()) continue;
        this.#waiting.add(ring);
      }
      if (oldest === undefined || ring.timeUs < oldest.timeUs) oldest = ring;
    }
    if (oldest === undefined) return false;
    this.#waiting.delete(oldest);
    this.#current = oldest;
    return true;
  }

  release(): void {
    for (const ring of this.#rings) {
      if (this.#waiting.has(ring)) ring.releasePast();
      else ring.release();
    }
  }
}
