import { byteLines, chunksOf, hasNewline } from '../../../io/byte-lines.ts';

/** Byte stream of newline-terminated lines. */
type Lines = ReadableStream<Uint8Array>;
type LineReader = AsyncGenerator<Uint8Array, undefined>;

/** Exceeds any Docker event, whose largest part is the object's labels. */
const LINE_BYTES_MAX = 1024 * 1024;

/**
 * Merges streams by whole lines, in order of arrival, until the last one ends. Fails with any
 * source, so the reader knows that lines are missing. Canceling cancels all sources. BOUNDED by one
 * line and one chunk per source, because they are read only on demand.
 */
export function mergeLines(
  streams: readonly Lines[],
  edit = async (line: Uint8Array): Promise<Uint8Array> => line,
): Lines {
  const sources = streams.map((stream) => stream.getReader());
  const arrivals = new Arrivals(sources.map(wholeLines));
  const cancelAll = async (reason: unknown): Promise<void> => {
    await Promise.allSettled(sources.map((source) => source.cancel(reason)));
  };
  return new ReadableStream<Uint8Array>(
    {
      async pull(controller) {
        try {
          const lines = await arrivals.next();
          if (lines === undefined) controller.close();
          else controller.enqueue(await edit(lines));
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
      ({ value }) => arrive({ reader, lines: value }),
      (error: unknown) => arrive({ error }),
    );
  }
}

/**
 * Yields the lines of a stream, and completes an unfinished last one.
 *
 * @throws {RangeError} if a line is too long
 */
async function* wholeLines(source: ReadableStreamDefaultReader<Uint8Array>): LineReader {
  const chunks = chunksOf(async () => (await source.read()).value);
  for await (const line of byteLines(chunks, LINE_BYTES_MAX)) {
    if (hasNewline(line)) yield line;
    else if (line.length <= LINE_BYTES_MAX) yield Buffer.concat([line, Buffer.from('\n')]);
    else throw new RangeError(`an event is longer than ${LINE_BYTES_MAX} bytes`);
  }
}
