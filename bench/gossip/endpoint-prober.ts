// Reports when a service first becomes reachable from the task namespace in which this script runs.
//
// For each input line `ROUND ADDRESS`, the script prints `ROUND probing` and sends UDP datagrams to
// the echo port of ADDRESS. The data plane refuses these datagrams while the service has no backend.
// When the first echo arrives, the script prints `ROUND MS`. MS is the time in milliseconds since
// the epoch.
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { createInterface } from 'node:readline';

const PORT = 7;
const INTERVAL_MS = 4;

for await (const line of createInterface({ input: process.stdin })) {
  const [round = '', address = ''] = line.split(' ');
  const atMs = firstEchoMs(address);
  console.log(`${round} probing`);
  console.log(`${round} ${await atMs}`);
}

/** Returns the time of a backend's first echo. Each call uses a new socket, and so a new flow. */
async function firstEchoMs(address: string): Promise<number> {
  const socket = createSocket('udp4');
  const echoed = Promise.withResolvers<number>();
  const end = (error: Error & { readonly code?: string }): void => {
    if (error.code !== 'ECONNREFUSED') echoed.reject(error);
  };
  socket.on('error', end).on('message', () => echoed.resolve(Date.now()));
  socket.connect(PORT, address);
  await once(socket, 'connect');
  const sending = setInterval(() => {
    socket.send('?', (error) => {
      if (error !== null) end(error);
    });
  }, INTERVAL_MS);
  const atMs = await echoed.promise;
  clearInterval(sending);
  socket.close();
  return atMs;
}
