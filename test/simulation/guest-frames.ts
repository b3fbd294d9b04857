// Encodes and decodes the frames of simulated tasks. It shares no code with weft's own parser.
import { formatIp, ipFromWords, ipWords, parseIp } from '../../src/core/net/ip.ts';

export const [FIN, SYN, RST, ACK] = [0x01, 0x02, 0x04, 0x10];
export const [TCP, UDP] = [6, 17];
const [ICMP, ICMP6] = [1, 58];
const [IPV4, ARP, IPV6] = [0x0800, 0x0806, 0x86dd];
const [SOLICITATION, ADVERTISEMENT] = [135, 136];
/** Offsets behind the virtio-net header, whose first bit marks a checksum that is not complete. */
const ETHERNET = 10;
const IP = ETHERNET + 14;
const BROADCAST = 0xffff_ffff_ffff;

/** TCP segment or UDP datagram. */
export interface Segment {
  readonly protocol: number;
  readonly source: string;
  readonly destination: string;
  readonly sourcePort: number;
  readonly destinationPort: number;
  readonly seq: number;
  readonly ack: number;
  readonly flags: number;
  readonly data: string;
}

export type Received =
  | { readonly kind: 'segment'; readonly segment: Segment }
  | { readonly kind: 'neighbor'; readonly address: string; readonly mac: number }
  // An ICMP error that quotes a segment, of which only the addresses and ports are valid.
  | { readonly kind: 'unreachable'; readonly segment: Segment; readonly isPort: boolean };

export interface Macs {
  readonly from: number;
  readonly to: number;
}

/** Addresses in both forms. BOUNDED by the subnets of a run. */
const WORDS = new Map<string, readonly number[]>();
const TEXTS = new Map<number | string, string>();

export function isIpv6(address: string): boolean {
  return address.includes(':');
}

function writeAddress(frame: Buffer, at: number, address: string): void {
  let words = WORDS.get(address);
  if (words === undefined) {
    words = ipWords(parseIp(address)).slice(isIpv6(address) ? 0 : 3);
    WORDS.set(address, words);
  }
  for (let index = 0; index < words.length; index++)
    frame.writeInt32BE(words[index]! | 0, at + 4 * index);
}

function readAddress(frame: Buffer, at: number, isSix: boolean): string {
  const key = isSix ? frame.toString('latin1', at, at + 16) : frame.readInt32BE(at);
  let text = TEXTS.get(key);
  if (text === undefined) {
    const word = (index: number) => frame.readInt32BE(at + 4 * index);
    const six = () => ipFromWords(word(0), word(1), word(2), word(3));
    text = isSix ? formatIp(six()) : frame.subarray(at, at + 4).join('.');
    TEXTS.set(key, text);
  }
  return text;
}

/** Returns the Internet checksum of RFC 1071. */
function checksum(frame: Buffer, start: number, end: number, first = 0): number {
  let sum = first;
  for (let at = start; at < end; at += 2)
    sum += frame[at]! * 256 + (at + 1 < end ? frame[at + 1]! : 0);
  while (sum > 0xffff) sum = (sum & 0xffff) + (sum >>> 16);
  return 0xffff - sum;
}

/** Returns the checksum of a transport header that directly follows the addresses. */
function transportChecksum(frame: Buffer, isSix: boolean, protocol: number, end: number): number {
  const [addresses, start] = isSix ? [IP + 8, IP + 40] : [IP + 12, IP + 20];
  return checksum(frame, addresses, end, protocol + end - start);
}

function frameOf(macs: Macs, type: number, bytes: number): Buffer {
  const frame = Buffer.allocUnsafe(IP + bytes).fill(0);
  frame.writeUIntBE(macs.to, ETHERNET, 6);
  frame.writeUIntBE(macs.from, ETHERNET + 6, 6);
  frame.writeUInt16BE(type, ETHERNET + 12);
  return frame;
}

type Header = Pick<Segment, 'protocol' | 'source' | 'destination'>;

/** Returns a frame whose last `bytes` are left for the transport. */
function packetOf(macs: Macs, { protocol, source, destination }: Header, bytes: number): Buffer {
  if (isIpv6(source)) {
    const frame = frameOf(macs, IPV6, 40 + bytes);
    frame[IP] = 0x60;
    frame.writeUInt16BE(bytes, IP + 4);
    frame.writeUInt16BE(protocol * 256 + 255, IP + 6);
    writeAddress(frame, IP + 8, source);
    writeAddress(frame, IP + 24, destination);
    return frame;
  }
  const frame = frameOf(macs, IPV4, 20 + bytes);
  frame.writeUInt32BE(0x4500_0000 + 20 + bytes, IP);
  frame.writeUInt32BE(0x4000_4000 + protocol, IP + 6);
  writeAddress(frame, IP + 12, source);
  writeAddress(frame, IP + 16, destination);
  frame.writeUInt16BE(checksum(frame, IP, IP + 20), IP + 10);
  return frame;
}

export function encodeSegment(macs: Macs, segment: Segment): Buffer {
  const { protocol, data } = segment;
  const bytes = (protocol === TCP ? 20 : 8) + data.length;
  const frame = packetOf(macs, segment, bytes);
  const at = frame.length - bytes;
  frame.writeUInt16BE(segment.sourcePort, at);
  frame.writeUInt16BE(segment.destinationPort, at + 2);
  if (protocol === TCP) {
    frame.writeUInt32BE(segment.seq >>> 0, at + 4);
    frame.writeUInt32BE(segment.ack >>> 0, at + 8);
    frame.writeUInt32BE(0x5000_ffff + segment.flags * 0x1_0000, at + 12);
  } else frame.writeUInt16BE(bytes, at + 4);
  if (data !== '') frame.write(data, frame.length - data.length, 'latin1');
  const sum = transportChecksum(frame, isIpv6(segment.source), protocol, frame.length);
  frame.writeUInt16BE(protocol === UDP ? sum || 0xffff : sum, at + (protocol === TCP ? 16 : 6));
  return frame;
}

/** Returns an ARP request, or a neighbor solicitation. */
export function encodeQuestion(mac: number, source: string, target: string): Buffer {
  if (!isIpv6(target)) {
    const frame = frameOf({ from: mac, to: BROADCAST }, ARP, 28);
    frame.write('0001080006040001', IP, 'hex');
    frame.writeUIntBE(mac, IP + 8, 6);
    writeAddress(frame, IP + 14, source);
    writeAddress(frame, IP + 24, target);
    return frame;
  }
  const group = (ipWords(parseIp(target))[3] | 0xff00_0000) >>> 0;
  const destination = formatIp(ipFromWords(0xff02_0000 | 0, 0, 1, group | 0));
  const macs = { from: mac, to: 0x3333_0000_0000 + group };
  const frame = packetOf(macs, { protocol: ICMP6, source, destination }, 32);
  frame[IP + 40] = SOLICITATION;
  writeAddress(frame, IP + 48, target);
  frame.writeUInt16BE(0x0101, IP + 64);
  frame.writeUIntBE(mac, IP + 66, 6);
  frame.writeUInt16BE(transportChecksum(frame, true, ICMP6, frame.length), IP + 42);
  return frame;
}

/**
 * Returns undefined for a frame that a task ignores, such as a multicast query.
 *
 * @throws {Error} for a wrong checksum, which only a fault of weft can cause
 */
export function decode(frame: Buffer): Received | undefined {
  const type = frame.readUInt16BE(ETHERNET + 12);
  if (type === ARP) {
    const address = readAddress(frame, IP + 14, false);
    return { kind: 'neighbor', address, mac: frame.readUIntBE(IP + 8, 6) };
  }
  const isSix = type === IPV6;
  const protocol = frame[IP + (isSix ? 6 : 9)]!;
  const at = IP + (isSix ? 40 : 20);
  if (protocol === ICMP || protocol === ICMP6) return decodeIcmp(frame, at, isSix);
  if (protocol !== TCP && protocol !== UDP) return undefined;
  const end = isSix ? at + frame.readUInt16BE(IP + 4) : IP + frame.readUInt16BE(IP + 2);
  const segment = readSegment(frame, IP, isSix, end);
  const isComplete = (frame[0]! & 1) === 0;
  if (isComplete && transportChecksum(frame, isSix, protocol, end) !== 0)
    throw new Error(`A task has got a wrong checksum: ${JSON.stringify(segment)}`);
  return { kind: 'segment', segment };
}

function decodeIcmp(frame: Buffer, at: number, isSix: boolean): Received | undefined {
  if (isSix && frame[at] === ADVERTISEMENT) {
    const address = readAddress(frame, at + 8, true);
    return { kind: 'neighbor', address, mac: frame.readUIntBE(at + 26, 6) };
  }
  if (frame[at] !== (isSix ? 1 : 3)) return undefined;
  const segment = readSegment(frame, at + 8, isSix, 0);
  return { kind: 'unreachable', segment, isPort: frame[at + 1] === (isSix ? 4 : 3) };
}

/** @param end - 0 for a quoted packet, which may end after its ports. */
function readSegment(frame: Buffer, ip: number, isSix: boolean, end: number): Segment {
  const protocol = frame[ip + (isSix ? 6 : 9)]!;
  const at = ip + (isSix ? 40 : 20);
  const isTcp = protocol === TCP && end > 0;
  const data = at + (isTcp ? (frame[at + 12]! >> 4) * 4 : 8);
  return {
    protocol,
    source: readAddress(frame, ip + (isSix ? 8 : 12), isSix),
    destination: readAddress(frame, ip + (isSix ? 24 : 16), isSix),
    sourcePort: frame.readUInt16BE(at),
    destinationPort: frame.readUInt16BE(at + 2),
    seq: isTcp ? frame.readInt32BE(at + 4) : 0,
    ack: isTcp ? frame.readInt32BE(at + 8) : 0,
    flags: isTcp ? frame[at + 13]! : 0,
    data: data < end ? frame.toString('latin1', data, end) : '',
  };
}
