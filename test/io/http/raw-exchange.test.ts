import type { Socket } from 'node:net';
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { test } from 'tap';
import { readRawBody } from '../../../src/io/http/raw-exchange.ts';

const CHUNKED = ['Transfer-Encoding', 'Chunked'] as const;

/** Returns the body, and the bytes after it. They arrive in two parts, which meet at `cut`. */
async function read(field: readonly [string, string], sent: string, cut = 0) {
  const bytes = Buffer.from(sent);
  const socket = new Readable({ read: () => {} });
  const head = { method: 'POST', target: '/', version: 'HTTP/1.1', fields: [field] };
  const body = readRawBody(socket as Socket, head, 64);
  for (const part of [bytes.subarray(0, cut), bytes.subarray(cut), null]) {
    socket.push(part);
    await new Promise(setImmediate);
  }
  return [await body, await text(socket)];
}

test('a body is read by its length or in chunks, and the input after it stays', async (t) => {
  for (const [field, body] of [
    [['Content-Length', '13'], 'é\r\n345678901'],
    [CHUNKED, '2\r\né\r\nB;a=b\r\n\r\n345678901\r\n0\r\n\r\n'],
    [CHUNKED, 'd\r\né\r\n345678901\r\n0\r\nTrailer: x\r\n\r\n'],
  ] as const) {
    for (let cut = 0; cut < body.length + 5; cut += 1) {
      t.same(await read(field, `${body}input`, cut), ['é\r\n345678901', 'input']);
    }
  }
});

test('a body that is invalid, incomplete or too long is refused', async (t) => {
  for (const [field, body] of [
    [['Content-Length', '3'], 'ab'],
    [['Content-Length', '65'], 'a'.repeat(65)],
    [['Transfer-Encoding', 'gzip, chunked'], '0\r\n\r\n'],
    [CHUNKED, 'x\r\n'],
    [CHUNKED, '1\r\nabc0\r\n\r\n'],
    [CHUNKED, '1\r\na\r\n0\r\n'],
    [CHUNKED, `41\r\n${'a'.repeat(65)}\r\n0\r\n\r\n`],
  ] as const) {
    t.equal((await read(field, body))[0], undefined, JSON.stringify(body));
  }
});
