/**
 * Splits UTF-8 text into lines, regardless of chunk boundaries, and skips empty lines. Memory is
 * BOUNDED by `charsMax` UTF-16 code units plus one chunk.
 */
export class LineSplitter {
  readonly #decoder = new TextDecoder();
  readonly #charsMax: number;
  readonly #tooLong: string | undefined;
  #unfinished = '';

  /** @param tooLong - Message of the error for a longer line. */
  constructor(charsMax: number, tooLong?: string) {
    this.#charsMax = charsMax;
    this.#tooLong = tooLong;
  }

  /** Yields the lines that `chunk` completes. Without a chunk, yields the unfinished last line. */
  *take(chunk: Uint8Array | undefined): Generator<string, void> {
    const stream = chunk !== undefined;
    const lines = this.#decoder.decode(chunk, { stream }).split('\n');
    lines[0] = this.#unfinished + lines[0];
    this.#unfinished = stream ? this.#bounded(lines.pop() ?? '') : '';
    for (const line of lines) if (line !== '') yield this.#bounded(line);
  }

  #bounded(line: string): string {
    if (line.length <= this.#charsMax) return line;
    if (this.#tooLong !== undefined) throw new Error(this.#tooLong);
    throw new RangeError(`a line is too long: expected ${this.#charsMax} characters at most`);
  }
}

/** Yields the non-empty lines, also an unfinished last one. Throws for one above `charsMax`. */
export async function* readLines(
  reader: ReadableStreamDefaultReader<Uint8Array>,
  charsMax: number,
): AsyncGenerator<string, void> {
  const lines = new LineSplitter(charsMax);
  for (;;) {
    const { done, value } = await reader.read();
    yield* lines.take(value);
    if (done) return;
  }
}
