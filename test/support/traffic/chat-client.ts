// Keeps TCP connections to the echo port of test-server.mjs busy with numbered lines.
//
//     chat-client.ts HOST PORT COUNT
//
// After each stdin line, waits for one more echo on each connection, and replaces the broken
// connections. Then prints the ChatReport since the previous report as a JSON line.
import { connect, type Socket } from 'node:net';
import { createInterface } from 'node:readline';
import { setTimeout as delay } from 'node:timers/promises';
import type { BrokenConnection, ChatReport } from './chat.ts';

const INTERVAL_MS = 200;
/** Timeout of an echo. Covers TCP's backoff after a slow restart of an agent. */
const SILENCE_MS = 90_000;

interface Connection {
  readonly socket: Socket;
  task: string;
  sent: number;
  echoed: number;
}

const [host = '', port, count] = process.argv.slice(2);
const open = new Set<Connection>();
const broken: BrokenConnection[] = [];

function fail(connection: Connection, error: string): void {
  if (open.delete(connection)) broken.push({ task: connection.task, error });
  connection.socket.destroy();
}

function add(): void {
  const socket = connect({ host, port: Number(port), noDelay: true });
  const connection = { socket, task: '', sent: 0, echoed: 0 };
  open.add(connection);
  createInterface({ input: socket })
    .on('error', (error) => fail(connection, String(error)))
    .on('close', () => fail(connection, 'closed'))
    .on('line', (line) => {
      connection.task ||= line.replace(/ .*/, '');
      if (line !== `${connection.task} ${connection.echoed}`) fail(connection, `got "${line}"`);
      connection.echoed += 1;
    });
}

/** Waits until each connection has echoed a line that is sent after this call. */
async function confirm(): Promise<void> {
  const deadlineMs = performance.now() + SILENCE_MS;
  for (const [connection, next] of Array.from(open, (one) => [one, one.sent] as const)) {
    while (open.has(connection) && connection.echoed <= next) {
      if (performance.now() > deadlineMs) fail(connection, 'no echo');
      await delay(INTERVAL_MS);
    }
  }
}

setInterval(() => {
  for (const connection of open) connection.socket.write(`${connection.sent++}\n`);
}, INTERVAL_MS);

for await (const _ of createInterface({ input: process.stdin })) {
  await confirm();
  while (open.size < Number(count)) add();
  await confirm();
  const report: ChatReport = { tasks: [...open].map(({ task }) => task), broken: broken.splice(0) };
  console.log(JSON.stringify(report));
}
process.exit();
