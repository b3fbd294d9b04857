// Sends bursts of equal-sized UDP datagrams and counts the arrivals. Tests run the sender and the
// server in two network namespaces.
//
//     bursts.ts serve PORT                          prints "listening", runs until killed
//     bursts.ts send HOST PORT BURSTS COUNT BYTES   prints "RECEIVED SENT_DIGEST RECEIVED_DIGEST"
//
// The digests ignore order, because a busy Linux 6.1 reorders datagrams even on a plain veth. After
// each burst, the sender waits for the server's count, so two bursts never share a buffer.
import { createHash, randomBytes } from 'node:crypto';
import { createSocket, type Socket } from 'node:dgram';
import { once } from 'node:events';
import { isIPv6 } from 'node:net';

/** First byte of a count request and of its response. Burst datagrams begin with 0. */
const COUNT_REQUEST = 1;
/** Interval for resending a count request, which can itself be lost. */
const REPEAT_MS = 2_000;

/** Order-independent digest of datagrams: the XOR of their SHA-256 hashes. */
class Digest {
  count = 0;
  readonly #sum = Buffer.alloc(32);

  add(datagram: Uint8Array): void {
    this.count += 1;
    const hash = createHash('sha256').update(datagram).digest();
    for (const [index, byte] of hash.entries()) this.#sum[index] = (this.#sum[index] ?? 0) ^ byte;
  }

  toString(): string {
    return this.#sum.toString('hex');
  }
}

function serve(port: number): void {
  const senders = new Map<string, Digest>();
  const socket = createSocket('udp6');
  socket.on('message', (message, { address, port: from }) => {
    const key = `${address} ${from}`;
    const known = senders.get(key);
    const received = known ?? new Digest();
    if (known === undefined) senders.set(key, received);
    if (message[0] === COUNT_REQUEST) {
      socket.send(`${message.toString('latin1')} ${received.count} ${received}`, from, address);
    } else {
      received.add(message);
    }
  });
  socket.bind(port, () => console.log('listening'));
}

/**
 * Requests the server's datagram count and digest. Retries until the response to request `id`
 * arrives.
 */
async function ask(socket: Socket, id: number): Promise<readonly string[]> {
  const question = `${String.fromCharCode(COUNT_REQUEST)}${id}`;
  const repeat = setInterval(() => socket.send(question), REPEAT_MS);
  socket.send(question);
  try {
    for (;;) {
      const [answer] = (await once(socket, 'message')) as [Buffer];
      const [asked, ...words] = answer.toString('latin1').split(' ');
      if (asked === question) return words;
    }
  } finally {
    clearInterval(repeat);
  }
}

async function send(
  host: string,
  port: number,
  burst: { readonly bursts: number; readonly count: number; readonly bytes: number },
): Promise<void> {
  const socket = createSocket(isIPv6(host) ? 'udp6' : 'udp4');
  socket.connect(port, host);
  await once(socket, 'connect');
  const sent = new Digest();
  let answer: readonly string[] = [];
  for (let id = 0; id < burst.bursts; id += 1) {
    const datagrams = Array.from({ length: burst.count }, () => {
      const datagram = randomBytes(burst.bytes);
      datagram[0] = 0;
      sent.add(datagram);
      return datagram;
    });
    for (const datagram of datagrams) socket.send(datagram);
    answer = await ask(socket, id);
  }
  const [received = '0', digest = ''] = answer;
  console.log(`${received} ${sent} ${digest}`);
  socket.close();
}

const [mode, ...args] = process.argv.slice(2);
if (mode === 'serve') {
  serve(Number(args[0]));
} else {
  const [host = '', port = '', bursts, count, bytes] = args;
  const burst = { bursts: Number(bursts), count: Number(count), bytes: Number(bytes) };
  await send(host, Number(port), burst);
}
