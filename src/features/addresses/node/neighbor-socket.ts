import { type Ip, ipWords, isIpv6 } from '../../../core/net/ip.ts';
import { neighborEtherType, openPacketSocket } from '../../../io/linux/address-claims.ts';
import {
  addressOf,
  check,
  close,
  onceReadable,
  readAt,
  setsockopt,
  socket,
  writeBuffer,
} from '../../../io/linux/ffi.ts';
import { AF_INET6, SOCK_CLOEXEC, SOCK_DGRAM } from '../../../io/linux/kernel-constants.ts';
import { attachFilter, type FilterInstruction } from '../../../io/linux/socket-filter.ts';
import { IPPROTO_IPV6 } from '../../../io/linux/udp-socket.ts';

// Constants from asm-generic/socket.h, linux/in6.h, linux/filter.h and linux/if_packet.h.
const SO_ATTACH_FILTER = 26;
const IPV6_ADD_MEMBERSHIP = 20;
const LOAD_WORD = 0x20;
const LOAD_BYTE = 0x30;
const JUMP_IF_EQUAL = 0x15;
const RETURN = 0x06;
const SKF_AD_PKTTYPE = -0x1000 + 4;
const PACKET_OTHERHOST = 3;

/** Maximum size of a received frame. */
const FRAME_BYTES_MAX = 256;
/** Maximum number of frames to read before other work gets a turn. */
const READS_MAX = 64;

export interface NeighborSocketOptions {
  /** Index of an Ethernet interface. */
  readonly index: number;
  /** Addresses of one family. */
  readonly addresses?: readonly Ip[];
  /** EtherType of a socket without addresses, which receives all frames of that type. */
  readonly etherType?: number;
}

/**
 * Packet socket for the ARP or Neighbor Discovery frames about some addresses. The kernel filters
 * by the last 32 bits of the addresses, so other traffic does not wake the agent.
 */
export class NeighborSocket {
  readonly #fd: number;
  /** Socket that keeps the interface in the solicited-node multicast groups. */
  #groupFd: number | undefined;
  readonly #buffer = Buffer.from(new ArrayBuffer(FRAME_BYTES_MAX));
  readonly #onFrame: (frame: Uint8Array) => void;
  #cancel: (() => void) | undefined;

  /** @param onFrame - Receives each frame, in a buffer that the next frame overwrites. */
  constructor(options: NeighborSocketOptions, onFrame: (frame: Uint8Array) => void) {
    const { index, addresses = [], etherType = neighborEtherType(addresses[0] ?? 0) } = options;
    const hasIpv6 = addresses.some(isIpv6);
    this.#onFrame = onFrame;
    this.#fd = openPacketSocket(index, etherType);
    try {
      const attached = attachFilter(this.#fd, SO_ATTACH_FILTER, filterOf(addresses, hasIpv6));
      check(attached, 'setsockopt', 'filter a packet socket');
      if (hasIpv6) this.#joinGroups(index, addresses);
    } catch (error) {
      this.close();
      throw error;
    }
    this.#cancel = onceReadable(this.#fd, () => this.#read());
  }

  /** Sends a frame. A frame that the interface refuses is lost. */
  send(frame: Uint8Array): void {
    writeBuffer(this.#fd, frame, frame.length);
  }

  close(): void {
    this.#cancel?.();
    close(this.#fd);
    if (this.#groupFd !== undefined) close(this.#groupFd);
  }

  #read(): void {
    for (let reads = 0; reads < READS_MAX; reads++) {
      const bytes = readAt(this.#fd, addressOf(this.#buffer), FRAME_BYTES_MAX);
      if (bytes <= 0) break;
      this.#onFrame(this.#buffer.subarray(0, bytes));
    }
    this.#cancel = onceReadable(this.#fd, () => this.#read());
  }

  /** Joins the groups of RFC 4291 section 2.7.1, so that the NIC and switches pass solicitations. */
  #joinGroups(index: number, addresses: readonly Ip[]): void {
    const what = 'join a multicast group';
    const fd = check(socket(AF_INET6, SOCK_DGRAM | SOCK_CLOEXEC, 0), 'socket', what);
    this.#groupFd = fd;
    for (const word of new Set(addresses.map((address) => ipWords(address)[3] | 0xff00_0000))) {
      const request = Buffer.alloc(20); // struct ipv6_mreq
      request.write('ff0200000000000000000001', 'hex');
      request.writeInt32BE(word, 12);
      request.writeInt32LE(index, 16);
      const joined = setsockopt(fd, IPPROTO_IPV6, IPV6_ADD_MEMBERSHIP, request, request.length);
      check(joined, 'setsockopt', what);
    }
  }
}

function filterOf(addresses: readonly Ip[], hasIpv6: boolean): FilterInstruction[] {
  const drop: FilterInstruction = [RETURN, 0];
  const acceptAt = (offset: number): FilterInstruction[] => [
    [LOAD_WORD, offset],
    ...addresses.flatMap((address): FilterInstruction[] => [
      [JUMP_IF_EQUAL, ipWords(address)[3], 0, 1],
      [RETURN, FRAME_BYTES_MAX],
    ]),
  ];
  // Frames of another VLAN, and frames that only a promiscuous interface receives.
  const ownFrames: FilterInstruction[] = [
    [LOAD_WORD, SKF_AD_PKTTYPE],
    [JUMP_IF_EQUAL, PACKET_OTHERHOST, 0, 1],
    drop,
  ];
  if (addresses.length === 0) return [...ownFrames, [RETURN, FRAME_BYTES_MAX]];
  // ARP has the sender's address at offset 28, and the target's address at offset 38.
  if (!hasIpv6) return [...ownFrames, ...acceptAt(28), ...acceptAt(38), drop];
  return [
    ...ownFrames,
    [LOAD_BYTE, 20], // next header
    [JUMP_IF_EQUAL, 58, 0, 3],
    [LOAD_BYTE, 54], // ICMPv6 type: solicitation or advertisement
    [JUMP_IF_EQUAL, 135, 2, 0],
    [JUMP_IF_EQUAL, 136, 1, 0],
    drop,
    ...acceptAt(74),
    drop,
  ];
}
