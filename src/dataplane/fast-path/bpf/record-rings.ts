import { fenceBeforeWrites, loadAfterReads } from '../../../core/memory-order.ts';
import { LAYOUT } from './bytecode.ts';

/** Time for which the recorder tries to keep packets. */
export const RECORDED_MS = 60_000;
/** Length of a tick, in which a heavy flow gets at most one sample. */
export const TICK_MS: number = 2 ** LAYOUT.tickBits / 1e6;
/** Value instead of the index of a ring or a record. */
export const NOT_RECORDED = -1;

export const RING_NAMES = ['quiet', 'burst', 'sample', 'control', 'drop'] as const;
export type RingName = (typeof RING_NAMES)[number];

/** Index of each ring, and its share of the records in sixteenths. */
const RINGS: Readonly<Record<RingName, readonly [number, number]>> = {
  quiet: [LAYOUT.ringQuiet, 8],
  burst: [LAYOUT.ringBurst, 2],
  sample: [LAYOUT.ringSample, 2],
  control: [LAYOUT.ringControl, 3],
  drop: [LAYOUT.ringDrop, 1],
};

const RECORD_WORDS = LAYOUT.recordBytes / 4;
const STAMP_USED = LAYOUT.stampUsed | 0;
const SENDER_SHIFT = 24;

/** Returns the number of elements of the rings' memory. */
export function recordSlots(recorderBytes: number): number {
  return Math.max(1, Math.floor(recorderBytes / LAYOUT.recordBytes));
}

/** Returns the `place` field of a record. `sender` is one of the layout's `from…` constants. */
export function placeOf(sender: number, vni: number): number {
  return (sender << SENDER_SHIFT) | vni;
}

/** Decoded `struct record` of programs.bpf.h. */
export interface PacketRecord {
  /** Time on the monotonic clock. */
  readonly timeUs: number;
  readonly vni: number;
  readonly sender: number;
  readonly frameBytes: number;
  readonly omitted: number;
  readonly rule: number;
  readonly receiver: number;
  readonly drop: number;
  readonly headers: Uint8Array;
}

/**
 * Rings of the recorder, in memory that the BPF programs and all threads share. A writer claims the
 * oldest record of a ring with an atomic addition. The record's stamp works as a seqlock.
 */
export class RecordRings {
  readonly #words: Int32Array;

  constructor(memory: Uint8Array) {
    this.#words = new Int32Array(memory.buffer, memory.byteOffset, memory.length / 4);
  }

  /** Divides new memory into rings. Keeps the rings of an earlier agent. */
  format(nowMs: number): void {
    const words = this.#words;
    if (words[LAYOUT.recorderSamplesMax / 4] !== 0) return;
    const sixteenth = Math.floor((words.length / RECORD_WORDS - 1) / 16);
    let first = 1;
    for (const [ring, share] of Object.values(RINGS)) {
      words[wordOf(ring, LAYOUT.ringFirst)] = first;
      Atomics.store(words, wordOf(ring, LAYOUT.ringSlots), share * sixteenth);
      first += share * sixteenth;
    }
    const samples = (RINGS.sample[1] * sixteenth) / (RECORDED_MS / TICK_MS + 2);
    words[LAYOUT.recorderStartSeconds / 4] = Math.floor(nowMs / 1_000);
    words[LAYOUT.recorderSamplesMax / 4] = Math.max(1, Math.floor(samples));
  }

  /**
   * Overwrites the oldest record of a ring. Allocates nothing.
   *
   * @param record - Complete record, except for the time.
   * @param nowMs - Time on the monotonic clock, in its first element.
   * @returns the record's index, or {@link NOT_RECORDED} if this tick has no sample left
   */
  write(ring: number, record: Int32Array, nowMs: Float64Array): number {
    const words = this.#words;
    const timeMs = nowMs[0] ?? 0;
    if (ring === LAYOUT.ringSample && !this.#takeSample((timeMs / TICK_MS) | 0))
      return NOT_RECORDED;
    const written = Atomics.add(words, wordOf(ring, 0), 1) >>> 0;
    const slots = words[wordOf(ring, LAYOUT.ringSlots)] ?? 1;
    const slot = ((words[wordOf(ring, LAYOUT.ringFirst)] ?? 0) + (written % slots)) | 0;
    const at = slot * RECORD_WORDS;
    const seconds = (timeMs / 1_000) | 0;
    Atomics.store(words, at, 0);
    fenceBeforeWrites();
    for (let word = 1; word < RECORD_WORDS; word++) words[at + word] = record[word] ?? 0;
    words[at + LAYOUT.recordSeconds / 4] = seconds;
    Atomics.store(words, at, STAMP_USED | ((timeMs - seconds * 1_000) * 1e6));
    return slot;
  }

  erase(slot: number): void {
    Atomics.store(this.#words, slot * RECORD_WORDS, 0);
  }

  /** Time at which the recorder started, on the monotonic clock. */
  get startUs(): number {
    return (this.#words[LAYOUT.recorderStartSeconds / 4] ?? 0) * 1e6;
  }

  /** Returns the time of the oldest record of each ring that has overwritten records. */
  horizons(): Map<RingName, number> {
    const horizons = new Map<RingName, number>();
    for (const name of RING_NAMES) {
      const [written = 0, first = 0, slots = 0] = [0, LAYOUT.ringFirst, LAYOUT.ringSlots].map(
        (field) => Atomics.load(this.#words, wordOf(RINGS[name][0], field)) >>> 0,
      );
      if (written <= slots) continue;
      let oldestUs = Number.POSITIVE_INFINITY;
      for (let slot = first; slot < first + slots; slot++) {
        oldestUs = Math.min(oldestUs, timeOf(this.#words, slot) ?? oldestUs);
      }
      horizons.set(name, oldestUs);
    }
    return horizons;
  }

  /** Copies the records between two times on the monotonic clock. Writers may continue. */
  snapshot(fromUs: number, toUs: number): Iterable<PacketRecord> {
    const words = this.#words;
    const isWanted = (timeUs = -1): boolean => timeUs >= Math.max(0, fromUs) && timeUs <= toUs;
    const slots: number[] = [];
    for (let slot = 1; slot < words.length / RECORD_WORDS; slot++) {
      if (isWanted(timeOf(words, slot))) slots.push(slot);
    }
    const copy = new Int32Array(slots.length * RECORD_WORDS);
    const times = new Float64Array(slots.length);
    const order: number[] = [];
    for (const [index, slot] of slots.entries()) {
      const at = slot * RECORD_WORDS;
      const stamp = Atomics.load(words, at);
      for (let word = 0; word < RECORD_WORDS; word++) {
        copy[index * RECORD_WORDS + word] = words[at + word] ?? 0;
      }
      const timeUs = timeOf(copy, index);
      times[index] = timeUs ?? 0;
      if (loadAfterReads(words, at) === stamp && stamp !== 0 && isWanted(timeUs)) order.push(index);
    }
    order.sort((left, right) => (times[left] ?? 0) - (times[right] ?? 0));
    return {
      *[Symbol.iterator]() {
        const view = new DataView(copy.buffer);
        for (const index of order) yield decode(view, index, times[index] ?? 0);
      },
    };
  }

  #takeSample(tick: number): boolean {
    const words = this.#words;
    if (((tick - (words[LAYOUT.recorderSampleTick / 4] ?? 0)) | 0) > 0) {
      words[LAYOUT.recorderSampleTick / 4] = tick;
      words[LAYOUT.recorderSamples / 4] = 0;
    }
    const taken = Atomics.add(words, LAYOUT.recorderSamples / 4, 1);
    return taken < (words[LAYOUT.recorderSamplesMax / 4] ?? 0);
  }
}

function wordOf(ring: number, field: number): number {
  return (ring * LAYOUT.ringBytes + field) >> 2;
}

/** Returns the time of a record, or undefined if the record is unused. */
function timeOf(words: Int32Array, slot: number): number | undefined {
  const stamp = words[slot * RECORD_WORDS] ?? 0;
  const seconds = words[slot * RECORD_WORDS + LAYOUT.recordSeconds / 4] ?? 0;
  return stamp === 0 ? undefined : seconds * 1e6 + (stamp & ~STAMP_USED) / 1_000;
}

function decode(view: DataView, index: number, timeUs: number): PacketRecord {
  const at = index * LAYOUT.recordBytes;
  const place = view.getUint32(at + LAYOUT.recordPlace, true);
  const receiver = at + LAYOUT.recordReceiver;
  const bytes = Math.min(view.getUint8(at + LAYOUT.recordHeaderBytes), LAYOUT.recordHeadersMax);
  return {
    timeUs,
    vni: place & ((1 << SENDER_SHIFT) - 1),
    sender: place >>> SENDER_SHIFT,
    frameBytes: view.getUint32(at + LAYOUT.recordFrameBytes, true),
    omitted: view.getUint32(at + LAYOUT.recordOmitted, true),
    rule: view.getUint32(at + LAYOUT.recordRule, true),
    receiver: view.getUint16(receiver) * 2 ** 32 + view.getUint32(receiver + 2),
    drop: view.getUint8(at + LAYOUT.recordDrop),
    headers: new Uint8Array(view.buffer, at + LAYOUT.recordHeaders, bytes),
  };
}
