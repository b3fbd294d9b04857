type Lines = ReadableStream<Uint8Array>;

/** Exceeds any Docker event, whose largest part is the object's labels. */
const LINE_BYTES_MAX = 1024 * 1024;
const LINE_FEED = 10;

/**
 * Merges streams by whole lines, in order of arrival, until the last one ends. Fails with any
 * source, so the reader knows that lines are missing. Canceling cancels all sources. BOUNDED by one
 * line and one chunk per source, because they are read only on demand.
 */
export function mergeLines(streams: readonly Lines[]): Lines {
  const sources = streams.map((stream) => stream.getReader());
  const arrivals = new Arrivals(sources.map((source) => new LineReader(source)));
  const cancelAll = async (reason: unknown): Promise<void> => {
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
          void cancelAll(error);
          controller.error(error);
        }
      },
      cancel: cancelAll,
    },
    { highWaterMark: 0 },
  );
}

type Arrival =
  | { readonly reader: LineReader; readonly lines: Uint8Array | undefined }
  | { readonly error: unknown };

/** Replaces `Promise.race`, which would leak with every line while one stream is idle. */
class Arrivals {
  /** Unconsumed lines and errors. BOUNDED to one result per stream. */
  readonly #arrived: Arrival[] = [];
  #open: number;
  #wake: () => void = () => {};

  constructor(readers: readonly LineReader[]) {
    this.#open = readers.length;
    for (const reader of readers) this.#read(reader);
  }

  /** Returns the next lines, or undefined after all streams. Throws a failed source's error. */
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
        this.#read(arrival.reader);
        return arrival.lines;
      }
    }
    return undefined;
  }

  #read(reader: LineReader): void {
    const arrive = (arrival: Arrival): void => {
      this.#arrived.push(arrival);
      this.#wake();
    };
    reader.next().then(
      (lines) => arrive({ reader, lines }),
      (error: unknown) => arrive({ error }),
    );
  }
}

class LineReader {
  readonly #reader: ReadableStreamDefaultReader<Uint8Array>;
  #partialLine: Uint8Array = new Uint8Array(0);

  constructor(reader: ReadableStreamDefaultReader<Uint8Array>) {
    this.#reader = reader;
  }

  /** Returns whole lines, or undefined at the end. Throws a `RangeError` for a long line. */
  async next(): Promise<Uint8Array | undefined> {
    for (;;) {
      const { done, value } = await this.#reader.read();
      if (done) return this.#rest();
      const end = value.lastIndexOf(LINE_FEED) + 1;
      const lines = joinBytes(this.#partialLine, value.subarray(0, end));
      if (end > 0) {
        this.#partialLine = value.slice(end);
        return lines;
      }
      this.#partialLine = joinBytes(this.#partialLine, value);
      if (this.#partialLine.length > LINE_BYTES_MAX) {
        throw new RangeError(`an event is longer than ${LINE_BYTES_MAX} bytes`);
      }
    }
  }

  /** Returns an unterminated last line, with a line feed appended. */
  #rest(): Uint8Array | undefined {
    if (this.#partialLine.length === 0) return undefined;
    const lines = joinBytes(this.#partialLine, Uint8Array.of(LINE_FEED));
    this.#partialLine = new Uint8Array(0);
    return lines;
  }
}

function joinBytes(a: Uint8Array, b: Uint8Array): Uint8Array {
  const joined = new Uint8Array(a.length + b.length);
  joined.set(a);
  joined.set(b, a.length);
  return joined;
}
