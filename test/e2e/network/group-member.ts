// Joins multicast groups, sends to them and counts arrivals. Reads one command per line, and prints
// one line for each. Names no interface unless the command has one: an address for IPv4, a name for IPv6.
//
//     join GROUP [INTERFACE], leave GROUP [INTERFACE]
//     send GROUP COUNT BYTES LETTER [INTERFACE]     sends datagrams that repeat LETTER
//     count LETTER                                  prints the number of intact arrivals
import { createSocket, type Socket } from 'node:dgram';
import { once } from 'node:events';
import { isIPv6 } from 'node:net';
import { createInterface } from 'node:readline';

const PORT = Number(process.argv[2]);
/** Number of source ports, which spread the datagrams over the packet threads. */
const SENDERS = 8;
const counts = new Map<string, number>();

async function listen(type: 'udp4' | 'udp6'): Promise<Socket> {
  const socket = createSocket({ type, ipv6Only: type === 'udp6', recvBufferSize: 1 << 22 });
  socket.on('message', (message) => {
    const letter = message.toString('latin1', 0, 1);
    if (message.every((byte) => byte === message[0])) {
      counts.set(letter, (counts.get(letter) ?? 0) + 1);
    }
  });
  await once(socket.bind(PORT), 'listening');
  return socket;
}

function interfaceOf(group: string, name: string | undefined): string | undefined {
  return name !== undefined && isIPv6(group) ? `::%${name}` : name;
}

async function send(group: string, [count, bytes, letter, through]: readonly string[]) {
  const datagram = Buffer.alloc(Number(bytes), letter);
  for (let index = 0; index < SENDERS; index += 1) {
    const socket = createSocket(isIPv6(group) ? 'udp6' : 'udp4');
    await once(socket.bind(), 'listening');
    socket.setMulticastLoopback(false);
    const chosen = interfaceOf(group, through);
    if (chosen !== undefined) socket.setMulticastInterface(chosen);
    for (let sent = index; sent < Number(count); sent += SENDERS) {
      await new Promise<void>((resolve, reject) =>
        socket.send(datagram, PORT, group, (error) => (error ? reject(error) : resolve())),
      );
    }
    socket.close();
  }
}

const [socket4, socket6] = [await listen('udp4'), await listen('udp6')];
for await (const line of createInterface({ input: process.stdin })) {
  const [command, subject = '', ...rest] = line.split(' ');
  const socket = isIPv6(subject) ? socket6 : socket4;
  if (command === 'join') socket.addMembership(subject, interfaceOf(subject, rest[0]));
  if (command === 'leave') socket.dropMembership(subject, interfaceOf(subject, rest[0]));
  if (command === 'send') await send(subject, rest);
  console.log(command === 'count' ? String(counts.get(subject) ?? 0) : 'done');
}
