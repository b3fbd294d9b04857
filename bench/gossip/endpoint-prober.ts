// Reports when a service first becomes reachable from the task namespace in which this script runs.
//
// For each input line `ROUND ADDRESS`, the script prints `ROUND probing` and sends UDP datagrams to
// a closed port of ADDRESS. The data plane silently drops these datagrams while the service has no
// backend. When the first ICMP port unreachable arrives, the script prints `ROUND MS`. MS is the
// time in milliseconds since the epoch.
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { createInterface } from 'node:readline';

const PORT = 9;
const INTERVAL_MS = 4;

for await (const line of createInterface({ input: process.stdin })) {
  const [round = '', address = ''] = line.split(' ');
  const atMs = firstRefusalMs(address);
  console.log(`${round} probing`);
  console.log(`${round} ${await atMs}`);
}

/**
 * Sends datagrams to a closed port until a backend refuses one, and returns that time. Each call
 * uses a new socket, and therefore a new flow.
 */
async function firstRefusalMs(address: string): Promise<number> {
  const socket = createSocket('udp4');
  const refused = Promise.withResolvers<number>();
  const end = (error: Error & { readonly code?: string }): void => {
    if (error.code === 'ECONNREFUSED') refused.resolve(Date.now());
    else refused.reject(error);
  };
  socket.on('error', end);
  socket.connect(PORT, address);
  await once(socket, 'connect');
  const sending = setInterval(() => {
    socket.send('?', (error) => {
      if (error !== null) end(error);
    });
  }, INTERVAL_MS);
  const atMs = await refused.promise;
  clearInterval(sending);
  socket.close();
  return atMs;
}
