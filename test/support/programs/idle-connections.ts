// Holds TCP connections that exchange a few lines and then stay idle. Prints how each one ends.
//
//     node idle-connections.ts listen PORT
//     node idle-connections.ts connect PORT ADDRESS…
import { connect, createServer, type Socket } from 'node:net';

/** Number of round trips, which is enough for an entry of the fast path. */
const ROUND_TRIPS = 20;

const [mode, port, ...addresses] = process.argv.slice(2);
const ends: string[] = [];
let [opened, idle] = [0, 0];

function watch(socket: Socket): void {
  let end = 'closed';
  opened += 1;
  socket.on('error', (error: NodeJS.ErrnoException) => {
    end = String(error.code);
  });
  socket.on('close', () => {
    if (ends.push(end) === opened) console.log(`ended ${ends.join(' ')}`);
  });
}

if (mode === 'listen') {
  createServer((socket) => watch(socket.pipe(socket))).listen(Number(port), () =>
    console.log('listening'),
  );
}
for (const address of addresses) {
  const socket = connect(Number(port), address, () => socket.write('\n'));
  watch(socket);
  socket.on('data', () => {
    if (socket.bytesRead < ROUND_TRIPS) socket.write('\n');
    else if (++idle === addresses.length) console.log('idle');
  });
}
