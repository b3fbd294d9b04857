// Finds the hosts on a link that use an address, with ARP probes (RFC 5227) or with the neighbor
// solicitations of duplicate address detection (RFC 4862). Neither claims an address.

import { setTimeout as delay } from 'node:timers/promises';
import { fold16, sum16BigEndian } from '../../core/net/checksum.ts';
import { type Ip, isIpv6, parseIp, writeIp16 } from '../../core/net/ip.ts';
import { getLink } from '../routing/links.ts';
import { macIn } from '../routing/netlink.ts';
import { addressOf, bind, check, close, readAt, socket, writeBuffer } from './ffi.ts';
import { SOCK_CLOEXEC, SOCK_NONBLOCK, SOCK_RAW } from './kernel-constants.ts';

// Constants from sys/socket.h and linux/if_ether.h.
const AF_PACKET = 17;
const SOCKADDR_LL_BYTES = 20;
const ETH_P_ARP = 0x0806;
const ETH_P_IPV6 = 0x86dd;
const ICMPV6 = 58;
const NEIGHBOR_SOLICITATION = 135;
const NEIGHBOR_ADVERTISEMENT = 136;

/** Number of probes per address. `PAUSE_MS` is the time in which a host must answer a probe. */
const ROUNDS = 3;
const PAUSE_MS = 100;
/** Maximum number of frames to read per round. The socket receives all IPv6 frames of the link. */
const FRAMES_MAX = 2_048;
/** Addresses for documentation (RFC 5737, RFC 3849), for which only a proxy answers. */
const UNUSED = { 4: '203.0.113.213', 6: '2001:db8::d0c:d0c' } as const;

/**
 * Returns the MAC addresses that answer for each address (of one family) on an Ethernet link. Omits
 * proxies, which answer for every address. Needs CAP_NET_RAW.
 */
export async function findClaimants(
  device: { readonly name: string; readonly mac: string },
  addresses: readonly Ip[],
): Promise<ReadonlyMap<Ip, readonly string[]>> {
  const [first] = addresses;
  const link = await getLink(device.name);
  if (first === undefined || link?.isEthernet !== true) return new Map();
  const unused = parseIp(UNUSED[isIpv6(first) ? 6 : 4]);
  const asked = [...addresses, unused].map((address) => ({
    address,
    probe: addressProbe(device.mac, address),
    macs: new Set<string>(),
  }));
  const fd = openPacketSocket(link.index, neighborEtherType(first));
  try {
    for (let round = 0; round < ROUNDS; round += 1) {
      for (const { probe } of asked) writeBuffer(fd, probe, probe.length);
      await delay(PAUSE_MS);
      for (const frame of framesOf(fd)) {
        asked.find(({ probe }) => isAnswer(frame, probe))?.macs.add(macIn(frame.subarray(6, 12)));
      }
    }
  } finally {
    close(fd);
  }
  const isHost = (mac: string): boolean => asked.at(-1)?.macs.has(mac) !== true;
  return new Map(asked.map(({ address, macs }) => [address, [...macs].filter(isHost).sort()]));
}

/** Returns the EtherType of the frames that resolve an address. */
export function neighborEtherType(address: Ip): number {
  return isIpv6(address) ? ETH_P_IPV6 : ETH_P_ARP;
}

/** Opens a packet socket for the frames of one EtherType on an interface. Needs CAP_NET_RAW. */
export function openPacketSocket(ifindex: number, etherType: number): number {
  const what = 'open a packet socket';
  const fd = check(socket(AF_PACKET, SOCK_RAW | SOCK_NONBLOCK | SOCK_CLOEXEC, 0), 'socket', what);
  try {
    const name = linkAddress(ifindex, etherType);
    check(bind(fd, name, name.length), 'bind', what);
    return fd;
  } catch (error) {
    close(fd);
    throw error;
  }
}

/** Builds a frame that asks whether a host has `address`. `mac` is the sender's MAC as text. */
export function addressProbe(mac: string, address: Ip): Buffer {
  const bytes = Buffer.from(mac.replaceAll(':', ''), 'hex');
  return isIpv6(address) ? solicitation(bytes, address) : arpProbe(bytes, address);
}

/** Builds a `struct sockaddr_ll`. */
function linkAddress(ifindex: number, etherType: number): Uint8Array {
  const name = new DataView(new ArrayBuffer(SOCKADDR_LL_BYTES));
  name.setUint16(0, AF_PACKET, true);
  name.setUint16(2, etherType);
  name.setInt32(4, ifindex, true);
  return new Uint8Array(name.buffer);
}

/** Yields the start of each waiting frame, in a buffer that the next frame overwrites. */
function* framesOf(fd: number): Generator<Buffer> {
  const buffer = Buffer.from(new ArrayBuffer(128));
  for (let count = 0; count < FRAMES_MAX; count += 1) {
    const bytes = readAt(fd, addressOf(buffer), buffer.length);
    if (bytes <= 0) return;
    yield buffer.subarray(0, bytes);
  }
}

/** Builds an ARP request without a sender address. The target address is at offset 38. */
function arpProbe(mac: Buffer, address: number): Buffer {
  const frame = Buffer.alloc(42).fill(0xff, 0, 6);
  mac.copy(frame, 6);
  frame.writeUInt16BE(ETH_P_ARP, 12);
  frame.write('0001080006040001', 14, 'hex'); // Ethernet, IPv4, their lengths, request
  mac.copy(frame, 22);
  frame.writeUInt32BE(address >>> 0, 38);
  return frame;
}

/** Builds a neighbor solicitation without a source address. The target address is at offset 62. */
function solicitation(mac: Buffer, address: Ip): Buffer {
  const frame = Buffer.alloc(78);
  const view = new DataView(frame.buffer, frame.byteOffset, frame.length);
  writeIp16(view, 62, address);
  frame.write('3333ff', 0, 'hex');
  frame.copy(frame, 3, 75);
  mac.copy(frame, 6);
  frame.writeUInt16BE(ETH_P_IPV6, 12);
  frame.write('6000000000183aff', 14, 'hex'); // 24 bytes of ICMPv6, hop limit 255
  frame.write('ff0200000000000000000001ff', 38, 'hex'); // solicited-node multicast group
  frame.copy(frame, 51, 75);
  frame.writeUInt8(NEIGHBOR_SOLICITATION, 54);
  frame.writeUInt16BE(~fold16(sum16BigEndian(view, 22, 56) + 24 + ICMPV6) & 0xffff, 56);
  return frame;
}

function isAnswer(frame: Buffer, probe: Buffer): boolean {
  if (probe.readUInt16BE(12) === ETH_P_ARP) {
    return frame[21] === 2 && frame.subarray(28, 32).equals(probe.subarray(38));
  }
  const isAdvertisement = frame[20] === ICMPV6 && frame[54] === NEIGHBOR_ADVERTISEMENT;
  return isAdvertisement && frame.subarray(62, 78).equals(probe.subarray(62));
}
