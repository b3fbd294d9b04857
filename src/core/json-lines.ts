/**
 * Splits a byte stream into lines, regardless of chunk boundaries. Skips empty lines.
 *
 * @param charsMax - Maximum line length in UTF-16 code units. Memory is BOUNDED by this length plus
 *   one chunk.
 * @throws {RangeError} if a line is too long
 */
export async function* readLines(
  reader: ReadableStreamDefaultReader<Uint8Array>,
  charsMax: number,
): AsyncGenerator<string, void> {
  const decoder = new TextDecoder();
  let pending = '';
  for (;;) {
    const { done, value } = await reader.read();
    const lines = (pending + decoder.decode(value, { stream: !done })).split('\n');
    pending = done ? '' : (lines.pop() ?? '');
    requireLength(pending, charsMax);
    for (const line of lines) {
      requireLength(line, charsMax);
      if (line !== '') yield line;
    }
    if (done) return;
  }
}

function requireLength(line: string, charsMax: number): void {
  if (line.length <= charsMax) return;
  throw new RangeError(`a line is too long: expected ${charsMax} characters at most`);
}
