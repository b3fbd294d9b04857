// Fake upstream resolver on UDP and TCP port 53. Usage: `dns-upstream.ts ADDRESS [ANSWER]`.
//
//     slow.example   gets no response, and neither do its subdomains
//     big.example    has 200 addresses, too many for one datagram
//     gone.example   gets NXDOMAIN, like every name outside .example
//
// All other names in .example resolve to ANSWER, by default 198.51.100.7, and to 2001:db8::7. Prints
// one line per query, such as `udp A name`.
import { createSocket } from 'node:dgram';
import { createServer } from 'node:net';
import { type Question, readMessage } from '../../../src/dns/message-reader.ts';
import { MessageWriter } from '../../../src/dns/message-writer.ts';
import { FLAG, RCODE, TYPE } from '../../../src/dns/protocol.ts';

const PORT = 53;
const UDP_BYTES_MAX = 1_232;
const BIG = 200;
const ADDRESS = Uint8Array.from((process.argv[3] ?? '198.51.100.7').split('.'), Number);
const ADDRESS6 = Uint8Array.of(0x20, 1, 0xd, 0xb8, ...new Array<number>(11).fill(0), 7);
const writer = new MessageWriter();

function answer(bytes: Uint8Array, transport: 'udp' | 'tcp'): Uint8Array | undefined {
  const message = readMessage(bytes);
  const question = message?.questions[0];
  if (message === undefined || question === undefined) return undefined;
  const name = question.name.toLowerCase();
  const type = Object.entries(TYPE).find(([, number]) => number === question.type)?.[0];
  console.log(`${transport} ${type?.toUpperCase() ?? question.type} ${name}`);
  if (name.endsWith('slow.example')) return undefined;
  const isKnown = name.endsWith('.example') && name !== 'gone.example';
  const flags = FLAG.response | FLAG.recursionDesired | FLAG.recursionAvailable;
  const limit = transport === 'udp' ? UDP_BYTES_MAX : 65_535;
  writer.begin(message.header.id, flags | (isKnown ? RCODE.noError : RCODE.nxDomain), limit);
  writer.question(question.name, question.type);
  for (const content of isKnown ? addressesOf(question, name) : []) {
    const record = { name: question.name, type: question.type, ttl: 60 };
    const isWritten = writer.record('answer', {
      ...record,
      content: { kind: 'bytes', bytes: content },
    });
    if (!isWritten) writer.flag(FLAG.truncated);
  }
  return writer.finish();
}

function addressesOf({ type }: Question, name: string): Uint8Array[] {
  if (type === TYPE.aaaa && name !== 'big.example') return [ADDRESS6];
  if (type !== TYPE.a) return [];
  if (name !== 'big.example') return [ADDRESS];
  return Array.from({ length: BIG }, (_, index) => Uint8Array.of(198, 51, 100, index + 1));
}

const [address] = process.argv.slice(2);
const udp = createSocket('udp4');
udp.on('message', (bytes, from) => {
  const reply = answer(bytes, 'udp');
  if (reply !== undefined) udp.send(reply, from.port, from.address);
});
const tcp = createServer((socket) => {
  socket.on('error', () => {});
  socket.on('data', (bytes: Buffer) => {
    const reply = answer(bytes.subarray(2), 'tcp');
    if (reply === undefined) return;
    const length = Buffer.alloc(2);
    length.writeUInt16BE(reply.length);
    socket.end(Buffer.concat([length, reply]));
  });
});
udp.bind(PORT, address, () => tcp.listen(PORT, address, () => console.log('ready')));
