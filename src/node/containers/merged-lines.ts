/** The streams that are merged. */
type Lines = ReadableStream<Uint8Array>;

/** Longer than any event: an object's attributes are its labels. */
const LINE_BYTES_MAX = 1024 * 1024;
const LINE_FEED = 10;

/**
 * One stream of lines out of several, whole lines in the order in which they arrive. It ends with the
 * last of them, and breaks off with the first that breaks off: a reader is to know that it misses
 * something. Leaving it leaves them all.
 *
 * Memory is BOUNDED by one line and one chunk of each stream: they are read as the merged one is.
 */
export function mergeLines(streams: readonly Lines[]): Lines {
  const sources = streams.map((stream) => stream.getReader());
  const arrivals = new Arrivals(sources.map((source) => new LineReader(source)));
  const leave = async (reason: unknown): Promise<void> => {
    await Promise.allSettled(sources.map((source) => source.cancel(reason)));
  };
  return new ReadableStream<Uint8Array>(
    {
      async pull(controller) {
        try {
          const lines = await arrivals.next();
          if (lines === undefined) controller.close();
          else controller.enqueue(lines);
        } catch (error) {
          void leave(error);
          controller.error(error);
        }
      },
      cancel: leave,
    },
    { highWaterMark: 0 },
  );
}

type Arrival =
  | { readonly turn: LineReader; readonly lines: Uint8Array | undefined }
  | { readonly error: unknown };

/**
 * What readers read, in the order of arrival. (Not by `Promise.race`, which would leave a reaction on
 * a silent reader for each line of the others.)
 */
class Arrivals {
  /** BOUNDED: one of each reader. */
  readonly #arrived: Arrival[] = [];
  #open: number;
  #wake: () => void = () => {};

  constructor(turns: readonly LineReader[]) {
    this.#open = turns.length;
    for (const turn of turns) this.#read(turn);
  }

  /** Undefined at the end of the last one. @throws what a reader throws */
  async next(): Promise<Uint8Array | undefined> {
    while (this.#open > 0) {
      const arrival = this.#arrived.shift();
      if (arrival === undefined) {
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
        });
      } else if ('error' in arrival) {
        throw arrival.error;
      } else if (arrival.lines === undefined) {
        this.#open -= 1;
      } else {
        this.#read(arrival.turn);
        return arrival.lines;
      }
    }
    return undefined;
  }

  #read(turn: LineReader): void {
    const arrive = (arrival: Arrival): void => {
      this.#arrived.push(arrival);
      this.#wake();
    };
    turn.next().then(
      (lines) => arrive({ turn, lines }),
      (error: unknown) => arrive({ error }),
    );
  }
}

/** Reads a stream by whole lines. */
class LineReader {
  readonly #reader: ReadableStreamDefaultReader<Uint8Array>;
  #begun: Uint8Array = new Uint8Array(0);

  constructor(reader: ReadableStreamDefaultReader<Uint8Array>) {
    this.#reader = reader;
  }

  /** The next lines, one at least; undefined at the end. @throws {RangeError} if a line is too long */
  async next(): Promise<Uint8Array | undefined> {
    for (;;) {
      const { done, value } = await this.#reader.read();
      if (done) return this.#rest();
      const end = value.lastIndexOf(LINE_FEED) + 1;
      const lines = joinBytes(this.#begun, value.subarray(0, end));
      if (end > 0) {
        this.#begun = value.slice(end);
        return lines;
      }
      this.#begun = joinBytes(this.#begun, value);
      if (this.#begun.length > LINE_BYTES_MAX) {
        throw new RangeError(`an event is longer than ${LINE_BYTES_MAX} bytes`);
      }
    }
  }

  /** A last line without an end, which gets one. */
  #rest(): Uint8Array | undefined {
    if (this.#begun.length === 0) return undefined;
    const lines = joinBytes(this.#begun, Uint8Array.of(LINE_FEED));
    this.#begun = new Uint8Array(0);
    return lines;
  }
}

function joinBytes(a: Uint8Array, b: Uint8Array): Uint8Array {
  const joined = new Uint8Array(a.length + b.length);
  joined.set(a);
  joined.set(b, a.length);
  return joined;
}
