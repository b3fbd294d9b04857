// Sends malformed packets or a flood from a lab namespace. Takes a {@link Storm} as JSON in
// argv[2]. Prints the number of packets sent when done.
import { createSocket } from 'node:dgram';
import { readFileSync } from 'node:fs';
import { connect } from 'node:net';
import type { Random } from '../../../src/core/capabilities.ts';
import { PROTO_UDP } from '../../../src/core/net/packet.ts';
import { encodeMessage, type Message } from '../../../src/gossip/messages.ts';
import { encodePacket } from '../../../src/gossip/packet-codec.ts';
import { bind, check, setsockopt, socket, writeBuffer } from '../../../src/io/linux/ffi.ts';
import { writeVxlanHeader } from '../../../src/vxlan/header.ts';
import { ethernetFrame } from '../../dataplane/frames.ts';
import { seededBytes, seededRandom } from '../seed.ts';
import { type HostileAddresses, hostileFrames, mutated } from './hostile.ts';

/** Kind, amount and destination of the traffic to send. */
export type Storm = { readonly seed: number; readonly count: number } & (
  | {
      readonly kind: 'vxlan';
      readonly to: string;
      readonly vni: number;
      readonly addresses: HostileAddresses;
    }
  | { readonly kind: 'gossip'; readonly to: string }
  | { readonly kind: 'tcp'; readonly to: string; readonly ports: readonly number[] }
  | { readonly kind: 'frames'; readonly device: string; readonly addresses: HostileAddresses }
  /**
   * Flood of one small datagram, at full speed or `perMs` times per millisecond. Prints "flooding"
   * at the start.
   */
  | {
      readonly kind: 'flood';
      readonly device: string;
      readonly from: string;
      readonly to: string;
      readonly perMs?: number;
    }
);

/** Number of datagrams between two pauses. A busy receiver must be able to buffer one batch. */
const BATCH = 64;
/** Maximum number of attempts for each raw frame, on average. */
const TRIES_PER_FRAME_MAX = 20;
/** Maximum payload of a UDP datagram. */
const DATAGRAM_BYTES_MAX = 65_507;
// Constants from linux/if_packet.h and linux/if_ether.h.
const AF_PACKET = 17;
const SOCK_RAW = 3;
const SOL_PACKET = 263;
const PACKET_VNET_HDR = 15;
const SOCKADDR_LL_BYTES = 20;
const VNET_HEADER_BYTES = 10;

/** Sends `count` datagrams from the generator `next`, in small batches. */
async function datagrams(
  to: string,
  port: number,
  count: number,
  next: () => Uint8Array,
): Promise<number> {
  const udp = createSocket('udp4');
  let sent = 0;
  for (let made = 0; made < count; made += BATCH) {
    const batch = Array.from({ length: Math.min(BATCH, count - made) }, () => {
      return new Promise<void>((resolve) => {
        udp.send(next(), port, to, (error) => {
          if (error === null) sent += 1;
          resolve();
        });
      });
    });
    await Promise.all(batch);
  }
  udp.close();
  return sent;
}

function hostileVxlan(vni: number, addresses: HostileAddresses, random: Random): () => Uint8Array {
  const nextFrame = hostileFrames(addresses, random);
  return () => {
    const frame = nextFrame();
    const datagram = new Uint8Array(8 + frame.length);
    const view = new DataView(datagram.buffer);
    const kind = random.next();
    writeVxlanHeader(view, 0, kind < 0.1 ? Math.floor(random.next() * 0x100_0000) : vni);
    if (kind > 0.95) view.setUint32(0, Math.floor(random.next() * 2 ** 32));
    datagram.set(frame, 8);
    if (kind > 0.94 && kind < 0.95)
      return random.bytes(Math.floor(random.next() * DATAGRAM_BYTES_MAX));
    return kind > 0.93 && kind < 0.94 ? datagram.subarray(0, 7) : datagram;
  };
}

/**
 * Returns a generator of malformed gossip about a nonexistent node. Omits valid "alive" messages,
 * because unencrypted gossip accepts new members from any sender. Gossip encryption exists to
 * prevent that.
 */
function hostileGossip(random: Random): () => Uint8Array {
  const peer = { address: '203.0.113.9', port: 7946 };
  const messages: Message[] = [
    { kind: 'ping', sequence: 1, node: 'nobody', source: { ...peer, node: 'nobody' } },
    { kind: 'indirectPing', sequence: 2, target: peer, node: 'nobody', nackWanted: true },
    { kind: 'ack', sequence: 3 },
    { kind: 'nack', sequence: 4 },
    { kind: 'suspect', incarnation: 2, node: 'nobody', from: 'no one' },
    { kind: 'dead', incarnation: 3, node: 'nobody', from: 'no one' },
  ];
  const alive = encodeMessage({
    kind: 'alive',
    incarnation: 2,
    node: 'nobody',
    ...peer,
    meta: Uint8Array.of(1),
    versions: Uint8Array.of(1, 5, 2, 2, 5, 5),
  });
  const sound = [
    ...messages.map(encodeMessage),
    encodePacket(messages.map(encodeMessage), true),
    encodePacket(messages.map(encodeMessage), false),
    alive.subarray(0, alive.length >> 1),
    Uint8Array.of(8, 0x57, ...random.bytes(200)),
    Uint8Array.of(9, ...random.bytes(100)),
    Uint8Array.of(10, ...random.bytes(100)),
    Uint8Array.of(244, ...random.bytes(40)),
  ];
  return () => mutated(sound[Math.floor(random.next() * sound.length)]!, random);
}

/**
 * Opens `count` TCP connections and sends garbage on each. Closes a connection after 500 ms of
 * silence unless the server closes it first.
 */
async function streams(
  to: string,
  ports: readonly number[],
  count: number,
  random: Random,
): Promise<number> {
  let opened = 0;
  for (let index = 0; index < count; index += 1) {
    const stream = connect(ports[index % ports.length] ?? 0, to);
    stream.on('error', () => stream.destroy());
    await new Promise<void>((resolve) => {
      stream.on('close', resolve);
      stream.on('connect', () => {
        opened += 1;
        const bytes = random.bytes(Math.floor(random.next() * 4_000));
        // Type 6 is push/pull, the most expensive gossip stream when its header claims a large
        // size.
        if (random.next() < 0.5) bytes[0] = 6;
        stream.end(random.next() < 0.1 ? `GET /${'x'.repeat(20_000)} HTTP/1.1\r\n\r\n` : bytes);
        stream.setTimeout(500, () => stream.destroy());
        stream.resume();
      });
    });
  }
  return opened;
}

/** Opens a packet socket that sends raw Ethernet frames on `device`. */
function openPacketSocket(device: string, withOffload: boolean): number {
  const fd = check(socket(AF_PACKET, SOCK_RAW, 0), 'socket', 'send frames');
  const address = new Uint8Array(SOCKADDR_LL_BYTES);
  const view = new DataView(address.buffer);
  view.setUint16(0, AF_PACKET, true);
  view.setUint16(2, 0x0003);
  const index = readFileSync(`/proc/self/net/dev_mcast`, 'utf8');
  const line = index.split('\n').find((text) => text.split(/\s+/)[1] === device);
  view.setInt32(4, Number(line?.split(/\s+/)[0]), true);
  const on = Uint8Array.of(1, 0, 0, 0);
  if (withOffload)
    check(setsockopt(fd, SOL_PACKET, PACKET_VNET_HDR, on, 4), 'setsockopt', 'offload');
  check(bind(fd, address, SOCKADDR_LL_BYTES), 'bind', `send frames by ${device}`);
  return fd;
}

function flood({ device, from, to, count, perMs }: Extract<Storm, { kind: 'flood' }>): number {
  const fd = openPacketSocket(device, false);
  const payload = new Uint8Array(22); // The frame has 64 bytes including headers.
  const spec = { from: `${from}:9`, to: `${to}:9`, protocol: PROTO_UDP, payload };
  const bytes = ethernetFrame(spec);
  console.log('flooding');
  let sent = 0;
  const never = new Int32Array(new SharedArrayBuffer(4));
  for (let index = 0; index < count; index += 1) {
    if (writeBuffer(fd, bytes, bytes.length) >= 0) sent += 1;
    if (perMs !== undefined && index % perMs === 0) Atomics.wait(never, 0, 0, 1);
  }
  return sent;
}

/**
 * Sends raw Ethernet frames on `device`. Half of the frames get a random virtio-net offload header.
 */
function frames(device: string, count: number, next: () => Uint8Array, random: Random): number {
  const plain = openPacketSocket(device, false);
  const offloaded = openPacketSocket(device, true);
  let sent = 0;
  // The kernel rejects some offload headers. It also rejects all frames while the agent's queue is
  // full.
  for (let tries = 0; sent < count && tries < count * TRIES_PER_FRAME_MAX; tries += 1) {
    const frame = next();
    if (random.next() < 0.5) {
      if (writeBuffer(plain, frame, frame.length) >= 0) sent += 1;
      continue;
    }
    const framed = new Uint8Array(VNET_HEADER_BYTES + frame.length);
    const header = new DataView(framed.buffer);
    header.setUint8(0, Math.floor(random.next() * 2));
    header.setUint8(1, [0, 1, 5, 0, 1][Math.floor(random.next() * 5)] ?? 0);
    header.setUint16(2, 14 + 20 + Math.floor(random.next() * 40), true);
    header.setUint16(4, Math.floor(random.next() * 200), true);
    header.setUint16(6, 14 + Math.floor(random.next() * 60), true);
    header.setUint16(8, Math.floor(random.next() * 40), true);
    framed.set(frame, VNET_HEADER_BYTES);
    if (writeBuffer(offloaded, framed, framed.length) >= 0) sent += 1;
  }
  return sent;
}

async function perform(storm: Storm): Promise<number> {
  const random = { ...seededRandom(storm.seed), bytes: seededBytes(storm.seed) };
  switch (storm.kind) {
    case 'vxlan': {
      const next = hostileVxlan(storm.vni, storm.addresses, random);
      return await datagrams(storm.to, 4789, storm.count, next);
    }
    case 'gossip':
      return await datagrams(storm.to, 7946, storm.count, hostileGossip(random));
    case 'tcp':
      return await streams(storm.to, storm.ports, storm.count, random);
    case 'flood':
      return flood(storm);
    case 'frames':
      return frames(storm.device, storm.count, hostileFrames(storm.addresses, random), random);
  }
}

console.log(String(await perform(JSON.parse(process.argv[2] ?? '') as Storm)));
