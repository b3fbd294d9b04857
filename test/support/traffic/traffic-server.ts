// Process of a `TrafficEnd`: `traffic-server.ts PORT`. Receives TCP streams and UDP bursts on the
// port. Runs the commands of the standard input, and prints a `Transfer` as JSON for each:
//
//     stream HOST PORT BYTES
//     bursts HOST PORT BURSTS COUNT BYTES
//
// A busy Linux 6.1 reorders datagrams even on a plain veth. So their digests ignore order, and a
// count request waits for the datagrams that it has overtaken. After each burst, the sender waits
// for the count, so two bursts never share a buffer.
import { randomBytes } from 'node:crypto';
import { createSocket, type Socket } from 'node:dgram';
import { once } from 'node:events';
import { connect, createServer, isIPv6 } from 'node:net';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import { crc32 } from 'node:zlib';
import type { Transfer } from './traffic-end.ts';

/** First byte of a count request and of its response. Burst datagrams begin with 0. */
const COUNT_REQUEST = 1;
/** Interval for resending a count request. A repeated request gets the count as it stands. */
const REPEAT_MS = 2_000;
/** Time until a datagram counts as lost. A count request can overtake it on the fast path. */
const LOSS_MS = 30_000;

/** Order-independent digest of datagrams: the sum of their CRCs. */
class Digest {
  count = 0;
  #sum = 0;

  add(datagram: Uint8Array): void {
    this.count += 1;
    this.#sum = (this.#sum + crc32(datagram)) >>> 0;
  }

  toString(): string {
    return this.#sum.toString(16);
  }
}

async function serveBursts(port: number): Promise<void> {
  const senders = new Map<string, { readonly received: Digest; question: string }>();
  const socket = createSocket('udp6');
  socket.on('message', (message, { address, port: from }) => {
    const key = `${address} ${from}`;
    const sender = senders.get(key) ?? { received: new Digest(), question: '' };
    senders.set(key, sender);
    const isQuestion = message[0] === COUNT_REQUEST;
    const isRepeated = isQuestion && message.toString('latin1') === sender.question;
    if (isQuestion) sender.question = message.toString('latin1');
    else sender.received.add(message);
    const { question, received } = sender;
    if (isRepeated || received.count === Number(question.slice(1))) {
      socket.send(`${question} ${received.count} ${received}`, from, address);
    }
  });
  await once(socket.bind(port), 'listening');
}

/** Returns the server's count and digest, after `sent` datagrams have left. */
async function ask(socket: Socket, sent: number): Promise<readonly string[]> {
  const question = `${String.fromCharCode(COUNT_REQUEST)}${sent}`;
  const repeat = setInterval(() => socket.send(question), REPEAT_MS);
  const lostAtMs = performance.now() + LOSS_MS;
  socket.send(question);
  try {
    for (;;) {
      const [answer] = (await once(socket, 'message')) as [Buffer];
      const [asked, ...words] = answer.toString('latin1').split(' ');
      const isFinal = Number(words[0]) >= sent || performance.now() >= lostAtMs;
      if (asked === question && isFinal) return words;
    }
  } finally {
    clearInterval(repeat);
  }
}

async function sendBursts(
  host: string,
  port: number,
  burst: { readonly bursts: number; readonly count: number; readonly bytes: number },
): Promise<Transfer> {
  const socket = createSocket(isIPv6(host) ? 'udp6' : 'udp4');
  socket.connect(port, host);
  await once(socket, 'connect');
  const sent = new Digest();
  let answer: readonly string[] = [];
  for (let id = 0; id < burst.bursts; id += 1) {
    const all = randomBytes(burst.count * burst.bytes);
    const datagrams = Array.from({ length: burst.count }, (_, at) => {
      const datagram = all.subarray(at * burst.bytes, (at + 1) * burst.bytes);
      datagram[0] = 0;
      sent.add(datagram);
      return datagram;
    });
    for (const datagram of datagrams) socket.send(datagram);
    answer = await ask(socket, sent.count);
    if (Number(answer[0]) !== sent.count) break;
  }
  socket.close();
  return { sent: `${sent.count} ${sent}`, received: answer.join(' ') };
}

/** Responds to each connection with the count and digest of its bytes. */
async function serveStreams(port: number): Promise<void> {
  const server = createServer({ allowHalfOpen: true }, (socket) => {
    let crc = 0;
    socket.on('data', (chunk) => {
      crc = crc32(chunk, crc);
    });
    socket.on('end', () => socket.end(`${socket.bytesRead} ${crc}`));
  });
  await once(server.listen(port), 'listening');
}

async function sendStream(host: string, port: number, total: number): Promise<Transfer> {
  const socket = connect(port, host);
  await once(socket, 'connect');
  let crc = 0;
  let bytes = 0;
  while (bytes < total) {
    // The chunk size is prime, so chunk boundaries fall at varying offsets within TCP segments.
    const chunk = randomBytes(Math.min(65_521, total - bytes));
    crc = crc32(chunk, crc);
    bytes += chunk.length;
    if (!socket.write(chunk)) await once(socket, 'drain');
  }
  socket.end();
  return { sent: `${bytes} ${crc}`, received: await text(socket) };
}

await Promise.all([serveStreams, serveBursts].map((serve) => serve(Number(process.argv[2]))));
console.log('listening');
for await (const line of createInterface({ input: process.stdin })) {
  const [command, host = '', ...numbers] = line.split(' ');
  const [port = 0, amount = 0, count = 0, bytes = 0] = numbers.map(Number);
  const transfer =
    command === 'stream'
      ? await sendStream(host, port, amount)
      : await sendBursts(host, port, { bursts: amount, count, bytes });
  console.log(JSON.stringify(transfer));
}
