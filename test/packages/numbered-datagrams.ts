// Sends numbered datagrams to echo servers, and reports the numbers that never return.
//
//     numbered-datagrams.ts RATE PORT HOST...
//
// Most datagrams use one socket. Every tenth datagram opens a new flow, which needs the agents.
// Prints `ready` at the start. When stdin closes, prints `{ sent, lost }` as one JSON line.
import { createSocket, type Socket } from 'node:dgram';
import { once } from 'node:events';
import { setTimeout as delay } from 'node:timers/promises';

/** Timeout of the last answers. */
const TIMEOUT_MS = 30_000;
/** Size of a receive buffer, which holds the burst after a slow agent restart. */
const BUFFER_BYTES = 4 * 1024 * 1024;

const [rate, port, ...hosts] = process.argv.slice(2);
const unanswered = new Set<number>();
const openSocket = (): Socket =>
  createSocket({ type: 'udp4', recvBufferSize: BUFFER_BYTES }).on('message', (message) =>
    unanswered.delete(Number(message.toString())),
  );
const steady = openSocket();
let sent = 0;

const timer = setInterval(() => {
  for (const host of hosts) {
    sent += 1;
    unanswered.add(sent);
    const isNew = Math.floor(sent / hosts.length) % 10 === 0;
    const socket = isNew ? openSocket().once('message', () => socket.close()) : steady;
    socket.send(String(sent), Number(port), host);
  }
}, 1_000 / Number(rate));
console.log('ready');
await once(process.stdin.resume(), 'end');
clearInterval(timer);
const deadlineMs = performance.now() + TIMEOUT_MS;
while (unanswered.size > 0 && performance.now() < deadlineMs) await delay(50);
console.log(JSON.stringify({ sent, lost: [...unanswered] }));
process.exit();
