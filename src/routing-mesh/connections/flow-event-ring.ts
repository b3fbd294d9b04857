// Ring of flow events in shared memory. An event is a copy of the connection's record. The lock of
// the connection table admits one writer at a time, and the control thread is the only reader.
import {
  CONNECTION_BYTES,
  ConnectionRecords,
  DESCRIPTION_WORDS,
  JUDGED,
  type Moment,
  NEXT,
} from './connection-records.ts';
import { FLOW_ENDS, FLOW_EVENT_KINDS, FLOW_REFUSALS, type FlowEvent } from './flow-event.ts';

/** Maximum number of unread events. Further events are lost and counted. */
export const FLOW_EVENTS_MAX = 8192;

// Positions in the header, in 32-bit words. Writer and reader have separate cache lines.
const WRITE = 0;
const LOST = 1;
const READ = 16;
/** Position of the word that is 1 while the reader waits. */
const IS_WAITING = 17;
const HEADER_BYTES = 128;
// Fields of the copy that mean nothing outside the table, and hold the event's own values.
const ID = NEXT;
const KIND_AND_REASON = JUDGED;

export function makeFlowEventMemory(): SharedArrayBuffer {
  return new SharedArrayBuffer(HEADER_BYTES + FLOW_EVENTS_MAX * (8 + CONNECTION_BYTES));
}

/** One thread's end of the ring. Only the constructor and {@link FlowEventRing.wait} allocate. */
export class FlowEventRing {
  readonly #header: Int32Array;
  readonly #times: Float64Array;
  readonly #copies: ConnectionRecords;

  /** @param memory - Result of {@link makeFlowEventMemory}. */
  constructor(memory: SharedArrayBuffer) {
    this.#header = new Int32Array(memory, 0, HEADER_BYTES / 4);
    this.#times = new Float64Array(memory, HEADER_BYTES, FLOW_EVENTS_MAX);
    const copiesAt = HEADER_BYTES + FLOW_EVENTS_MAX * 8;
    this.#copies = new ConnectionRecords(memory, copiesAt, FLOW_EVENTS_MAX);
  }

  /** Number of events that found the ring full. */
  get lost(): number {
    return Atomics.load(this.#header, LOST) >>> 0;
  }

  /**
   * Adds an event for the connection in `slot`, and wakes a waiting reader.
   *
   * @param code - Position in FLOW_EVENT_KINDS, plus 256 times the position of the reason.
   */
  write(records: ConnectionRecords, slot: number, code: number, { nowMs }: Moment): void {
    const header = this.#header;
    const position = header[WRITE] ?? 0;
    if (((position - Atomics.load(header, READ)) | 0) >= FLOW_EVENTS_MAX) {
      Atomics.add(header, LOST, 1);
      return;
    }
    const index = position & (FLOW_EVENTS_MAX - 1);
    records.copyTo(slot, this.#copies, index, DESCRIPTION_WORDS);
    this.#copies.set(index, ID, slot);
    this.#copies.set(index, KIND_AND_REASON, code);
    this.#times[index] = nowMs;
    Atomics.store(header, WRITE, (position + 1) | 0);
    if (Atomics.load(header, IS_WAITING) === 0) return;
    Atomics.store(header, IS_WAITING, 0);
    Atomics.notify(header, IS_WAITING);
  }

  /** Moves the oldest event into `event`. Returns false if the ring is empty. */
  next(event: FlowEvent): boolean {
    const position = this.#header[READ] ?? 0;
    if (Atomics.load(this.#header, WRITE) === position) return false;
    const index = position & (FLOW_EVENTS_MAX - 1);
    const code = this.#copies.get(index, KIND_AND_REASON);
    event.kind = FLOW_EVENT_KINDS[code & 0xff] ?? 'open';
    event.refusal = (event.kind === 'refused' && FLOW_REFUSALS[code >> 8]) || 'none';
    event.end = (event.kind === 'end' && FLOW_ENDS[code >> 8]) || 'none';
    event.id = this.#copies.get(index, ID);
    event.timeMs = this.#times[index] ?? 0;
    this.#copies.readEvent(index, event);
    Atomics.store(this.#header, READ, (position + 1) | 0);
    return true;
  }

  /** Resolves when the ring holds an event. The wait does not keep the process alive. */
  async wait(): Promise<void> {
    const header = this.#header;
    for (;;) {
      Atomics.store(header, IS_WAITING, 1);
      if (Atomics.load(header, WRITE) !== header[READ]) return;
      await Atomics.waitAsync(header, IS_WAITING, 1).value;
    }
  }
}
