// Client that opens a connection to Redis or PostgreSQL every 20 ms, until its stdin has a line.
// Prints "ready" after the first answer, and a `LoopResult` at the end.
//
//     node connect-loop.ts redis|postgres HOST:PORT…
import { once } from 'node:events';
import { connect } from 'node:net';

export interface LoopResult {
  /** Number of connections by their result: `answered`, a code of Node or of the database. */
  readonly results: Readonly<Record<string, number>>;
  /** Longest time until a connection was established. */
  readonly longestMs: number;
}

const INTERVAL_MS = 20;
/** Maximum number of unanswered connections, so that the client cannot overwhelm a busy machine. */
const PENDING_MAX = 20;
const STARTUP = Buffer.from('\0\0\0\x17\0\x03\0\0user\0postgres\0\0', 'latin1');
const [protocol, ...targets] = process.argv.slice(2);
const results: Record<string, number> = {};
const pending = new Set<Promise<void>>();
let longestMs = 0;
let count = 0;

function resultOf(reply: string): string {
  if (reply.startsWith(protocol === 'redis' ? '+PONG' : 'R')) return 'answered';
  return /\0C(\w{5})\0/.exec(reply)?.[1] ?? reply;
}

function ask(target: string): Promise<string> {
  const { hostname, port } = new URL(`tcp://${target}`);
  const startMs = performance.now();
  const socket = connect(Number(port), hostname.replace(/[[\]]/g, ''));
  let stage = 'connect';
  return new Promise<string>((resolve) => {
    socket.on('connect', () => {
      stage = 'request';
      longestMs = Math.max(longestMs, performance.now() - startMs);
      socket.write(protocol === 'redis' ? 'PING\r\n' : STARTUP);
    });
    socket.on('data', (data) => resolve(resultOf(String(data))));
    socket.on('error', ({ code }: NodeJS.ErrnoException) => resolve(`${stage} ${code}`));
    socket.on('close', () => resolve('request EOF'));
  }).finally(() => socket.destroy());
}

const timer = setInterval(() => {
  if (pending.size >= PENDING_MAX) return;
  const done = ask(targets[count++ % targets.length] ?? '').then((result) => {
    results[result] = (results[result] ?? 0) + 1;
    if (result === 'answered' && results[result] === 1) console.log('ready');
    pending.delete(done);
  });
  pending.add(done);
}, INTERVAL_MS);
await once(process.stdin, 'data');
clearInterval(timer);
await Promise.all(pending);
console.log(JSON.stringify({ results, longestMs: Math.round(longestMs) } satisfies LoopResult));
process.stdin.destroy();
