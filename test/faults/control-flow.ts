// Measures the stalls of the machine, with echoes on loopback that no part of weft carries.
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { setTimeout as delay } from 'node:timers/promises';
import { nowMs } from './history.ts';
import type { Journal } from './journal.ts';

const INTERVAL_MS = 50;
/** Delay of an echo from which it counts as a stall. */
const STALL_MS = 100;
/** Port below the source ports of the clients. */
const PORT = 9_000;

/** Records each stall while `isRunning`, and then the number of echoes. */
export async function runControlFlow(journal: Journal, client: string, isRunning: () => boolean) {
  const server = createServer((peer) => peer.pipe(peer)).listen(PORT, '127.0.0.1');
  await once(server, 'listening');
  const socket = connect({ host: '127.0.0.1', port: PORT, localPort: PORT + 1, noDelay: true });
  let echoes = 0;
  for (; isRunning(); echoes++) {
    const beganMs = nowMs() + INTERVAL_MS;
    await delay(INTERVAL_MS);
    socket.write('.');
    await once(socket, 'data');
    if (nowMs() - beganMs >= STALL_MS) journal.record({ kind: 'stall', client, beganMs });
  }
  journal.record({ kind: 'control', client, echoes });
  socket.end();
  server.close();
}
