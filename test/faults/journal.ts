import { appendFileSync, closeSync, fstatSync, openSync, readSync } from 'node:fs';
import { type Event, nowMs } from './history.ts';

type Untimed<Timed> = Timed extends unknown ? Omit<Timed, 'atMs'> : never;
export type UntimedEvent = Untimed<Event>;

/** File with the history of a run. Each line is one append, so writers need no lock. */
export class Journal {
  readonly path: string;
  readonly #descriptor: number;
  /** Events read so far. BOUNDED by the duration of the run. */
  readonly #events: Event[] = [];
  #offset = 0;

  constructor(path: string) {
    this.path = path;
    this.#descriptor = openSync(path, 'a+');
  }

  record(event: UntimedEvent): void {
    appendFileSync(this.#descriptor, `${JSON.stringify({ atMs: nowMs(), ...event })}\n`);
  }

  /** Returns the events of all writers. */
  read(): readonly Event[] {
    const bytes = Buffer.alloc(fstatSync(this.#descriptor).size - this.#offset);
    readSync(this.#descriptor, bytes, { position: this.#offset });
    const complete = bytes.subarray(0, bytes.lastIndexOf('\n') + 1);
    this.#offset += complete.length;
    for (const line of String(complete).split('\n').slice(0, -1)) {
      this.#events.push(JSON.parse(line) as Event);
    }
    return this.#events;
  }

  close(): void {
    closeSync(this.#descriptor);
  }
}
