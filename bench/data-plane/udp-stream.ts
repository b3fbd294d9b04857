// Sends or counts a steady stream of small UDP datagrams. Each line on standard input starts the
// next step.
//
//   udp-stream.ts send PORT ADDRESS   prints "ready"; starts and prints "steady"; stops and prints
//                                     the number of sent datagrams
//   udp-stream.ts count PORT          prints "ready"; prints the number of received datagrams
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { createInterface } from 'node:readline';

/** Interval between datagrams. */
const INTERVAL_MS = 1;
/** Number of datagrams after which the stream counts as established. */
const STEADY_DATAGRAMS = 100;
const PAYLOAD = Buffer.alloc(64);

const [role, port, address] = process.argv.slice(2);
const steps = createInterface(process.stdin);
const socket = createSocket('udp4');
let datagrams = 0;
socket.bind(Number(port));
await once(socket, 'listening');
console.log('ready');

if (role === 'send') {
  await once(steps, 'line');
  const timer = setInterval(() => {
    socket.send(PAYLOAD, Number(port), address);
    datagrams += 1;
    if (datagrams === STEADY_DATAGRAMS) console.log('steady');
  }, INTERVAL_MS);
  await once(steps, 'line');
  clearInterval(timer);
  console.log(datagrams);
} else {
  socket.on('message', () => {
    datagrams += 1;
  });
  steps.on('line', () => console.log(datagrams));
}
