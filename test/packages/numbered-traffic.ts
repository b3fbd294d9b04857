// Sends numbered messages of several kinds to test-server.mjs, and counts those without an answer.
// Imports no other file, so that it can run in a container.
//
//     numbered-traffic.ts NAME UDP_PORT ECHO_PORT
//
// Prints `ready` when the steady flows have had many answers. When stdin closes, continues for some
// rounds, and then prints a TrafficReport as one JSON line.
import { createSocket, type Socket } from 'node:dgram';
import { lookup } from 'node:dns/promises';
import { connect } from 'node:net';
import { createInterface } from 'node:readline';
import { setTimeout as delay } from 'node:timers/promises';

/** Result of each kind of traffic. `slowestMs` is the longest wait for an answer. */
export type TrafficReport = Record<string, { sent: number; lost: number; slowestMs: number }>;

/** Interval between the messages of a steady flow. */
const ROUND_MS = 20;
/** Number of rounds per new flow and per name lookup. */
const ROUNDS_PER_FLOW = 5;
/** Number of rounds before `ready` and after the end of stdin. */
const QUIET_ROUNDS = 100;
/** Timeout of the last answers. Covers several retransmissions of a SYN. */
const TIMEOUT_MS = 40_000;

/** Numbered messages of one kind. */
class Sequence {
  /** Send time of each unanswered number. */
  readonly open = new Map<number, number>();
  sent = 0;
  slowestMs = 0;

  next(): string {
    this.sent += 1;
    this.open.set(this.sent, performance.now());
    return String(this.sent);
  }

  /** Records an answer, whose last word is the number. */
  answer(message: Buffer | string): void {
    const number = Number(String(message).split(' ').at(-1));
    const sentMs = this.open.get(number);
    if (sentMs !== undefined) this.slowestMs = Math.max(this.slowestMs, performance.now() - sentMs);
    this.open.delete(number);
  }
}

const [name = '', udpPort, echoPort] = process.argv.slice(2);
const address = await findServer();
const kinds = {
  'steady UDP': new Sequence(),
  'steady TCP': new Sequence(),
  'new UDP flows': new Sequence(),
  'new TCP connections': new Sequence(),
  'name lookups': new Sequence(),
};

/** Looks up the server, whose name may still be on its way to this node. */
async function findServer(): Promise<string> {
  for (;;) {
    try {
      return (await lookup(name, 4)).address;
    } catch (error) {
      if (performance.now() > TIMEOUT_MS) throw error;
      await delay(ROUND_MS);
    }
  }
}

function openUdp(sequence: Sequence): Socket {
  return createSocket('udp4').on('message', (message) => sequence.answer(message));
}

function openTcp(sequence: Sequence) {
  const socket = connect({ host: address, port: Number(echoPort), noDelay: true });
  createInterface({ input: socket })
    .on('line', (line) => sequence.answer(line))
    .on('error', () => {}); // The message stays unanswered.
  return socket;
}

function openFlows(): void {
  const udp = openUdp(kinds['new UDP flows']).once('message', () => udp.close());
  udp.send(kinds['new UDP flows'].next(), Number(udpPort), address);
  const tcp = openTcp(kinds['new TCP connections']).once('data', () => tcp.end());
  tcp.write(`${kinds['new TCP connections'].next()}\n`);
  const number = kinds['name lookups'].next();
  lookup(name, 4).then(
    () => kinds['name lookups'].answer(number),
    () => {}, // The lookup stays unanswered.
  );
}

const steadyUdp = openUdp(kinds['steady UDP']);
const steadyTcp = openTcp(kinds['steady TCP']);
let rounds = 0;

async function sendUntil(isOver: () => boolean): Promise<void> {
  while (!isOver()) {
    steadyUdp.send(kinds['steady UDP'].next(), Number(udpPort), address);
    steadyTcp.write(`${kinds['steady TCP'].next()}\n`);
    if (rounds % ROUNDS_PER_FLOW === 0) openFlows();
    rounds += 1;
    await delay(ROUND_MS);
  }
}

await sendUntil(() => rounds - kinds['steady UDP'].open.size >= QUIET_ROUNDS);
console.log('ready');
let lastRound = Number.POSITIVE_INFINITY;
process.stdin.resume().once('end', () => {
  lastRound = rounds + QUIET_ROUNDS;
});
await sendUntil(() => rounds >= lastRound);
const deadlineMs = performance.now() + TIMEOUT_MS;
const isWaiting = () => Object.values(kinds).some(({ open }) => open.size > 0);
while (isWaiting() && performance.now() < deadlineMs) await delay(ROUND_MS);
const report = Object.entries(kinds).map(([kind, { sent, open, slowestMs }]) => [
  kind,
  { sent, lost: open.size, slowestMs: Math.round(slowestMs) },
]);
console.log(JSON.stringify(Object.fromEntries(report)));
process.exit();
