// Sends datagrams to an echo port until its input ends: `node pause-probe.ts HOST PORT`. Each
// datagram opens a new flow, which only the userspace path forwards.
//
// Prints `ready` after the first answer, and at the end a {@link Pause} as JSON.
import { createSocket } from 'node:dgram';
import { once } from 'node:events';

export interface Pause {
  /** Longest time between two answers. */
  readonly longestMs: number;
  readonly lost: number;
}

/** Interval between datagrams. The queue of a TAP then holds those of 5 s. */
const INTERVAL_MS = 10;
const ANSWER_TIMEOUT_MS = 10_000;

const [, , host, port] = process.argv;
const answers: Promise<boolean>[] = [];
let lastMs: number | undefined;
let longestMs = 0;

async function isAnswered(): Promise<boolean> {
  const socket = createSocket('udp4');
  socket.send('probe', Number(port), host);
  try {
    await once(socket, 'message', { signal: AbortSignal.timeout(ANSWER_TIMEOUT_MS) });
  } catch {
    return false;
  } finally {
    socket.close();
  }
  const nowMs = performance.now();
  if (lastMs === undefined) console.log('ready');
  longestMs = Math.max(longestMs, nowMs - (lastMs ?? nowMs));
  lastMs = nowMs;
  return true;
}

const timer = setInterval(() => answers.push(isAnswered()), INTERVAL_MS);
await once(process.stdin.resume(), 'end');
clearInterval(timer);
const lost = (await Promise.all(answers)).filter((isOk) => !isOk).length;
console.log(JSON.stringify({ longestMs, lost } satisfies Pause));
