// Sends one ping of each payload size from 1 to BYTES, and prints the number of intact replies.
// `net.ipv4.ping_group_range` must include the process's group.
//
//     node ping-sweep.ts ADDRESS BYTES
import { createSocket } from 'node:dgram';
import { check, socket } from '../../../src/io/linux/ffi.ts';

// Constants from linux/socket.h, linux/net.h and linux/in.h.
const AF_INET = 2;
const SOCK_DGRAM = 2;
const IPPROTO_ICMP = 1;
/** Header of an echo request. The kernel fills in the checksum and the identifier. */
const HEADER = Buffer.of(8, 0, 0, 0, 0, 0, 0, 0);
const PENDING_MAX = 8;
const SILENCE_MS = 5_000;

const [address, bytesMax] = [process.argv[2], Number(process.argv[3])];
const payload = Buffer.alloc(bytesMax).map((_, at) => at);
const answered = new Set<number>();
const pings = createSocket('udp4');
const silence = setTimeout(end, SILENCE_MS);
let sent = 0;

function sendNext(): void {
  // The kernel ignores the port.
  if (sent < bytesMax) pings.send([HEADER, payload.subarray(0, ++sent)], 1, address);
}

function end(): void {
  clearTimeout(silence);
  pings.close();
  console.log(String(answered.size));
}

pings.on('message', (reply) => {
  const echo = reply.subarray(HEADER.length);
  if (echo.equals(payload.subarray(0, echo.length))) answered.add(echo.length);
  silence.refresh();
  if (answered.size === bytesMax) end();
  else sendNext();
});
pings.bind({ fd: check(socket(AF_INET, SOCK_DGRAM, IPPROTO_ICMP), 'socket', 'send pings') });
for (let index = 0; index < PENDING_MAX; index += 1) sendNext();
