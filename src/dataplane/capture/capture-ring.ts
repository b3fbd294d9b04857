/**
 * Lock-free ring buffer of captured frames in shared memory, with one writer thread and one reader
 * thread. A frame that does not fit is dropped and counted.
 *
 * Positions count bytes modulo 2^32 as signed integers, so `write - read` is the number of bytes in
 * use. Records are contiguous. A record that does not fit before the end of the ring starts at
 * offset 0.
 *
 *     | captured i32, or SKIP | point i32 | crossing u16 | drop u16 | rule i32 |
 *     | original i32          | lost i32  | time, microseconds f64             |
 *     | captured bytes of the frame, padded to 8                               |
 */

// Indexes of the ring header's 32-bit words. Writer and reader write to separate cache lines.
const WRITE = 0;
const LOST = 1;
const READ = 16;
const HEADER_BYTES = 128;

// Byte offsets of the fields in the header of a captured frame's record.
const CAPTURED = 0;
const POINT = 4;
const CROSSING = 8;
const DROP = 10;
const RULE = 12;
const ORIGINAL = 16;
const LOST_BEFORE = 20;
const TIME = 24;
const RECORD_HEADER_BYTES = 32;
/** Marker in a record's length field: the next record starts at offset 0 of the ring buffer. */
const SKIP = -1;
const ALIGNMENT = 8;

/** Default size of a ring, a power of two: about 250 superframes or 160,000 small frames. */
const CAPACITY_BYTES = 16 * 1024 * 1024;

/** Allocates the shared memory of a ring. The capacity is a power of two of at least 64. */
export function makeCaptureRing(capacityBytes: number = CAPACITY_BYTES): SharedArrayBuffer {
  return new SharedArrayBuffer(HEADER_BYTES + capacityBytes);
}

/**
 * Writer of a packet capture's ring buffer. For each frame, call {@link begin}, then {@link append}
 * until all captured bytes are written, then {@link commit}.
 */
export class CaptureRingWriter {
  readonly #header: Int32Array;
  readonly #view: DataView;
  readonly #capacity: number;
  #write: number;
  /** Ring buffer offset for the next byte of the frame being captured. */
  #next = 0;
  /** Ring buffer offset of the record that waits for {@link commit}, or -1. */
  #open = -1;
  /** Number of captured frames dropped since the last frame that fit in the ring buffer. */
  #lost = 0;

  constructor(memory: SharedArrayBuffer) {
    this.#header = new Int32Array(memory, 0, HEADER_BYTES / 4);
    this.#view = new DataView(memory, HEADER_BYTES);
    this.#capacity = memory.byteLength - HEADER_BYTES;
    this.#write = Atomics.load(this.#header, WRITE);
  }

  /**
   * Starts the record of a captured frame. Returns false and counts the frame as lost if the ring
   * buffer is full.
   *
   * @param captured - Number of bytes that will be appended.
   * @param original - Length of the whole frame, in bytes.
   * @param timeUs - Microseconds since the Unix epoch.
   */
  begin(
    point: number,
    crossing: number,
    captured: number,
    original: number,
    timeUs: number,
  ): boolean {
    const bytes = aligned(RECORD_HEADER_BYTES + captured);
    const at = this.#write & (this.#capacity - 1);
    const left = this.#capacity - at;
    const skipped = bytes > left ? left : 0;
    const used = (this.#write - Atomics.load(this.#header, READ)) | 0;
    if (used + skipped + bytes > this.#capacity) {
      this.#lost = (this.#lost + 1) | 0;
      Atomics.add(this.#header, LOST, 1);
      return false;
    }
    const view = this.#view;
    if (skipped > 0) view.setInt32(at, SKIP, true);
    const start = skipped > 0 ? 0 : at;
    this.#write = (this.#write + skipped + bytes) | 0;
    this.#open = start;
    this.#next = start + RECORD_HEADER_BYTES;
    view.setInt32(start + POINT, point, true);
    view.setUint16(start + CROSSING, crossing, true);
    view.setInt32(start + CAPTURED, captured, true);
    view.setInt32(start + ORIGINAL, original, true);
    view.setInt32(start + LOST_BEFORE, this.#lost, true);
    view.setFloat64(start + TIME, timeUs, true);
    this.#lost = 0;
    return true;
  }

  /** Appends to the open record. Copies by words, because `set()` would allocate a view. */
  append(source: DataView, start: number, bytes: number): void {
    const view = this.#view;
    const target = this.#next;
    const words = bytes & ~3;
    for (let done = 0; done < words; done += 4) {
      view.setInt32(target + done, source.getInt32(start + done, true), true);
    }
    for (let done = words; done < bytes; done++) {
      view.setUint8(target + done, source.getUint8(start + done));
    }
    this.#next = target + bytes;
  }

  /**
   * Makes the captured frame visible to the ring buffer's reader. Does nothing without such a frame.
   *
   * @param drop - Index of the frame's drop reason plus one, or 0.
   * @param rule - Number of the rule that refused the frame, or 0.
   */
  commit(drop = 0, rule = 0): void {
    if (this.#open < 0) return;
    this.#view.setUint16(this.#open + DROP, drop, true);
    this.#view.setInt32(this.#open + RULE, rule, true);
    this.#open = -1;
    Atomics.store(this.#header, WRITE, this.#write);
  }
}

/** Cursor over captured frames. */
export interface CaptureRecords {
  /** ID of the switch port, or `PeerCounters` index of the peer, where it was captured. */
  readonly point: number;
  readonly crossing: number;
  /** Length of the frame before truncation, in bytes. */
  readonly originalBytes: number;
  /** Number of frames that the capture lost between the previous frame and this frame. */
  readonly lostBefore: number;
  /** Capture time in microseconds since the Unix epoch. */
  readonly timeUs: number;
  /** Index of the reason for which the switch dropped the frame, plus one. Otherwise 0. */
  readonly drop: number;
  /** Number of the rule that refused the frame, or 0. */
  readonly rule: number;
  /** Captured bytes of the frame. Valid until {@link release}. */
  readonly frame: Uint8Array;
  /** Total number of frames that the capture lost because a ring buffer was full, modulo 2^32. */
  readonly lost: number;
  /** Advances to the next captured frame. Returns false if no frame is available. */
  next(): boolean;
  /** Frees the space of all frames read so far, including the current one. */
  release(): void;
}

/** Reader of a ring. {@link next} advances to a frame, which stays valid until {@link release}. */
export class CaptureRingReader implements CaptureRecords {
  point = 0;
  crossing = 0;
  originalBytes = 0;
  lostBefore = 0;
  timeUs = 0;
  drop = 0;
  rule = 0;
  readonly #header: Int32Array;
  readonly #bytes: Uint8Array;
  readonly #view: DataView;
  readonly #capacity: number;
  /** Ring buffer positions of the next and the current captured frame. */
  #read: number;
  #current: number;
  #data = 0;
  #captured = 0;

  constructor(memory: SharedArrayBuffer) {
    this.#header = new Int32Array(memory, 0, HEADER_BYTES / 4);
    this.#view = new DataView(memory, HEADER_BYTES);
    this.#bytes = new Uint8Array(memory, HEADER_BYTES);
    this.#capacity = memory.byteLength - HEADER_BYTES;
    this.#read = Atomics.load(this.#header, READ);
    this.#current = this.#read;
  }

  get lost(): number {
    return Atomics.load(this.#header, LOST) >>> 0;
  }

  /** Captured bytes of the current frame, as a view into the ring. */
  get frame(): Uint8Array {
    return this.#bytes.subarray(this.#data, this.#data + this.#captured);
  }

  next(): boolean {
    if (Atomics.load(this.#header, WRITE) === this.#read) return false;
    let at = this.#read & (this.#capacity - 1);
    if (this.#view.getInt32(at, true) === SKIP) {
      this.#read = (this.#read + this.#capacity - at) | 0;
      at = 0;
    }
    const view = this.#view;
    this.#current = this.#read;
    this.#captured = view.getInt32(at + CAPTURED, true);
    this.#read = (this.#read + aligned(RECORD_HEADER_BYTES + this.#captured)) | 0;
    this.point = view.getInt32(at + POINT, true);
    this.crossing = view.getUint16(at + CROSSING, true);
    this.originalBytes = view.getInt32(at + ORIGINAL, true);
    this.lostBefore = view.getInt32(at + LOST_BEFORE, true) >>> 0;
    this.timeUs = view.getFloat64(at + TIME, true);
    this.drop = view.getUint16(at + DROP, true);
    this.rule = view.getInt32(at + RULE, true);
    this.#data = at + RECORD_HEADER_BYTES;
    return true;
  }

  release(): void {
    Atomics.store(this.#header, READ, this.#read);
  }

  /** Frees the space of all frames before the current one, which must exist and stays valid. */
  releasePast(): void {
    Atomics.store(this.#header, READ, this.#current);
  }
}

function aligned(bytes: number): number {
  return (bytes + ALIGNMENT - 1) & ~(ALIGNMENT - 1);
}
