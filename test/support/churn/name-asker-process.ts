// DNS client process that `NameAsker` runs in a network namespace. Reads one query per JSON line
// and prints one JSON line per result. Each query is a single datagram, because a resolver library
// would avoid a server after a failure.
import { createSocket } from 'node:dgram';
import { createInterface } from 'node:readline';
import type { NameAnswer, NameQuestion } from './name-asker.ts';

/**
 * Timeout of a query. Local names resolve immediately, so a slower response counts as a failure.
 */
const TIMEOUT_MS = 2_000;
const PORT = 53;
// DNS message format (RFC 1035 section 4.1).
const HEADER_BYTES = 12;
const RECURSION_DESIRED = 0x0100;
const RCODE_MASK = 0x000f;
const NO_ERROR = 0;
const NO_SUCH_NAME = 3;
const TYPE_A = 1;
const CLASS_IN = 1;

function queryFor(name: string, id: number): Buffer {
  const labels = name.split('.').map((label) => {
    return Buffer.concat([Buffer.of(Buffer.byteLength(label)), Buffer.from(label)]);
  });
  const header = Buffer.alloc(HEADER_BYTES);
  header.writeUInt16BE(id, 0);
  header.writeUInt16BE(RECURSION_DESIRED, 2);
  header.writeUInt16BE(1, 4);
  return Buffer.concat([header, ...labels, Buffer.of(0, 0, TYPE_A, 0, CLASS_IN)]);
}

/** Returns the offset after a DNS name, which ends with a zero byte or a compression pointer. */
function skipName(message: Buffer, start: number): number {
  let offset = start;
  for (;;) {
    const length = message.readUInt8(offset);
    if (length >= 0xc0) return offset + 2;
    offset += 1 + length;
    if (length === 0) return offset;
  }
}

function readAnswer(message: Buffer): NameAnswer {
  const rcode = message.readUInt16BE(2) & RCODE_MASK;
  if (rcode !== NO_ERROR && rcode !== NO_SUCH_NAME) return { error: `RCODE ${rcode}` };
  const addresses: string[] = [];
  let offset = skipName(message, HEADER_BYTES) + 4;
  for (let left = message.readUInt16BE(6); left > 0; left -= 1) {
    offset = skipName(message, offset);
    const type = message.readUInt16BE(offset);
    const length = message.readUInt16BE(offset + 8);
    offset += 10;
    if (type === TYPE_A) addresses.push(message.subarray(offset, offset + length).join('.'));
    offset += length;
  }
  return { addresses: addresses.sort() };
}

async function ask({ server, name }: NameQuestion, id: number): Promise<NameAnswer> {
  const socket = createSocket(server.includes(':') ? 'udp6' : 'udp4');
  try {
    return await new Promise((resolve) => {
      const timer = setTimeout(() => resolve({ error: 'no answer' }), TIMEOUT_MS);
      socket.once('error', ({ message }) => resolve({ error: message }));
      socket.once('message', (message) => resolve(readAnswer(message)));
      socket.once('close', () => clearTimeout(timer));
      socket.connect(PORT, server, (error?: Error) => {
        if (error === undefined) socket.send(queryFor(name, id & 0xffff));
        else resolve({ error: error.message });
      });
    });
  } finally {
    socket.close();
  }
}

console.log('ready');
for await (const line of createInterface({ input: process.stdin })) {
  const { id, ...question } = JSON.parse(line) as NameQuestion & { readonly id: number };
  void ask(question, id).then((answer) => console.log(JSON.stringify({ id, ...answer })));
}
