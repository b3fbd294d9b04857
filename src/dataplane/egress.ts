import { AddressWords } from '../core/net/address-words.ts';
import type { ChecksumKernel } from '../core/net/checksum.ts';
import type { Ip } from '../core/net/ip.ts';
import {
  ETHERNET_HEADER_BYTES,
  ETHERTYPE_IPV4,
  ETHERTYPE_IPV6,
  Packet,
  PROTO_TCP,
  PROTO_UDP,
  parseFrame,
  TCP_RST,
  TCP_SYN,
} from '../core/net/packet.ts';
import type { Arena } from '../io/linux/arena.ts';
import type { DatagramQueue } from '../io/linux/datagram-queue.ts';
import { EMSGSIZE } from '../io/linux/ffi.ts';
import { UDP_PAYLOAD_BYTES_MAX } from '../io/linux/udp-socket.ts';
import { type Destination, type SenderOptions, VxlanSender } from '../io/linux/vxlan-socket.ts';
import {
  fragmentPayloadBytes,
  mustNotFragment,
  writeIpv4FragmentHeaders,
} from '../routing-mesh/ipv4-fragments.ts';
import { clampMss } from '../routing-mesh/mss-clamp.ts';
import { IPV6_MTU_BYTES_MIN } from '../routing-mesh/too-big.ts';
import { VXLAN_HEADER_BYTES, writeVxlanHeader } from '../vxlan/header.ts';
import { type CaptureHooks, CROSSING_PEER_OUT } from './capture/capture-hooks.ts';
import { isAdoptable } from './coalesce.ts';
import { type Counters, dropIndex, trafficIndex } from './counters.ts';
import { DATA_HEADER_BYTES, DATA_OVERHEAD_BYTES } from './noise/handshake-messages.ts';
import { GSO_NONE, type Offload } from './offload.ts';
import { peerCounterIndex } from './peer-counters.ts';
import type { Peer, PeerAddress, SendingSession } from './peers.ts';
import { BUNDLE_BYTES_MAX, Bundle } from './secure/bundle.ts';
import {
  ACCEPTS_BUNDLES,
  ACCEPTS_SUPERFRAMES,
  IS_SUPERFRAME,
  writePacking,
} from './secure/packing.ts';
import { countPieces, splitMessage } from './secure/pieces.ts';
import type { SecureSessions } from './secure/secure-sessions.ts';
import { fitsHeaderSlot, isSuperframe, SegmentHeaders } from './segment-headers.ts';

/** Maximum size of the queued segments, fragments and encrypted messages. Fits a superframe. */
const BUILT_BYTES_MAX = 128 * 1024;
/** Maximum plaintext that fits into one UDP datagram after encryption. */
const PLAINTEXT_BYTES_MAX = UDP_PAYLOAD_BYTES_MAX - DATA_OVERHEAD_BYTES;
/** Minimum size of a superframe that is encrypted whole. Slow connections send smaller ones. */
const UNSEGMENTED_BYTES_MIN = 16 * 1024;
/** Maximum frame size: a 64 KiB IP packet plus an Ethernet header with a VLAN tag. */
const FRAME_BYTES_MAX = 65_535 + 18;
/** Size of the headers before the IP packet in a VXLAN packet. */
const ENCAPSULATION_BYTES = VXLAN_HEADER_BYTES + ETHERNET_HEADER_BYTES;
/** Padding before a frame that aligns its IP header, like Linux's NET_IP_ALIGN. */
const FRAME_OFFSET = 2;
/**
 * Number of UDP source ports for outgoing VXLAN. More ports spread flows better over the underlay,
 * but shorten the receiver's GRO batches.
 */
const SENDING_SOCKETS = 4;
const TCP_URG = 0x20;
/** TCP flags that prevent splitting a segment, because they refer to one position in the stream. */
const WHOLE_SEGMENT_FLAGS = TCP_SYN | TCP_RST | TCP_URG;
const DATAGRAMS_OUT = trafficIndex('underlay-datagrams-out');
const BYTES_OUT = trafficIndex('underlay-bytes-out');
const SENDS = trafficIndex('underlay-sends');
const PEER_DATAGRAMS_OUT = peerCounterIndex('datagrams-out');
const PEER_BYTES_OUT = peerCounterIndex('bytes-out');
const PEER_DROPS_OUT = peerCounterIndex('drops-out');
const SEND_FAILED = dropIndex('send-failed');
const BAD_OFFLOAD = dropIndex('bad-offload');
const UNKNOWN_VTEP = dropIndex('unknown-vtep');
const TOO_BIG = dropIndex('too-big');

export interface EgressDeps {
  readonly arena: Arena;
  readonly checksum: ChecksumKernel;
  readonly counters: Counters;
  readonly hooks: CaptureHooks;
  /** Source address of all outgoing datagrams. Determines the underlay's address family. */
  readonly vtepAddress: Ip;
  readonly secure: SecureSessions;
  /** Number of packet threads of this node. */
  readonly threads?: number;
  /** Called when the kernel refuses a datagram that exceeds the PMTU. */
  readonly onTooBig?: (destination: Destination) => void;
  readonly sending?: Pick<SenderOptions, 'segmentation' | 'calls' | 'sockets'>;
}

/**
 * Send path of the underlay: encapsulates frames in VXLAN and sends them to peers.
 *
 * Datagrams stay queued until {@link Egress.flush}, so equal-sized datagrams to one peer share one
 * UDP GSO send. Segments, fragments and encrypted messages are built back to back in one buffer.
 * The kernel reads one contiguous buffer faster than many small buffers.
 *
 * Frames of an encrypted network or path are never sent without an encryption session. All frames leave the
 * node through this class.
 */
export class Egress {
  readonly #arena: Arena;
  readonly #checksum: ChecksumKernel;
  readonly #counters: Counters;
  readonly #hooks: CaptureHooks;
  readonly #sender: VxlanSender;
  readonly #secure: SecureSessions;
  /**
   * Encrypted flows use one socket per packet thread, which makes longer bundles. The first socket
   * differs between nodes, so that small nodes load all threads of a large one.
   */
  readonly #secureSockets: number;
  readonly #firstSecureSocket: number;
  /** Arena offset of the buffer in which datagrams are built, and the number of bytes in use. */
  readonly #built: number;
  #builtBytes = 0;
  /** Headers and buffer for sending a frame that has waited for an encryption session. */
  readonly #resumed = new Packet();
  readonly #resumedFrame: number;
  // Session and MTU of the frame being sent. Fields avoid allocations and arguments per packet.
  #session: SendingSession | undefined;
  #mtuBytes = 0;
  readonly #headers: SegmentHeaders;
  readonly #bundle: Bundle;
  /** Parsed headers and buffer of one datagram split from a UDP superframe. */
  readonly #datagram = new Packet();
  readonly #datagramFrame: number;

  constructor(deps: EgressDeps) {
    const { arena, checksum, counters, hooks, vtepAddress, secure, onTooBig, sending } = deps;
    this.#arena = arena;
    this.#checksum = checksum;
    this.#headers = new SegmentHeaders(arena.view, checksum);
    this.#bundle = new Bundle(arena.view, checksum);
    this.#counters = counters;
    this.#hooks = hooks;
    this.#secure = secure;
    this.#secureSockets = deps.threads ?? SENDING_SOCKETS;
    this.#firstSecureSocket = AddressWords.of(vtepAddress).w3 & (SENDING_SOCKETS - 1);
    // The casts are safe: this class queues datagrams only for a Peer or a PeerAddress.
    this.#sender = new VxlanSender(arena, vtepAddress, SENDING_SOCKETS, {
      ...sending,
      onFailure: (destination, datagrams, error) => {
        counters.dropMany(SEND_FAILED, datagrams);
        (destination as Peer | PeerAddress).count(PEER_DROPS_OUT, datagrams);
        if (error === EMSGSIZE) onTooBig?.(destination);
      },
      onSent: (destination, datagrams, bytes) => {
        (destination as Peer | PeerAddress).count(PEER_DATAGRAMS_OUT, datagrams);
        (destination as Peer | PeerAddress).count(PEER_BYTES_OUT, bytes);
      },
    });
    this.#built = arena.allocate(FRAME_OFFSET + BUILT_BYTES_MAX) + FRAME_OFFSET;
    const headroom = FRAME_OFFSET + VXLAN_HEADER_BYTES;
    this.#resumedFrame = arena.allocate(headroom + FRAME_BYTES_MAX) + headroom;
    this.#datagramFrame = arena.allocate(headroom + FRAME_BYTES_MAX) + headroom;
  }

  /**
   * Queues a frame for a peer. Overwrites the 8 bytes before the frame with the VXLAN header. The
   * caller must not change the frame until {@link Egress.flush}.
   *
   * A packet above the PMTU is split where the protocol allows: TCP into smaller segments, IPv4
   * without DF into fragments.
   *
   * @param packet - Headers parsed from the arena. `offload` indicates whether the frame is a
   *   superframe.
   * @param vni - VNI for the VXLAN header.
   * @returns 0, or the MTU to report to the sender if the packet was too big to send
   */
  send(packet: Packet, offload: Offload, vni: number, peer: Peer): number {
    if (!peer.isKnown) {
      this.#counters.drop(UNKNOWN_VTEP);
      return 0;
    }
    const isEncrypted = peer.isEncrypted || this.#secure.encryptedVnis.has(vni);
    if (isEncrypted && peer.session === undefined) {
      this.#secure.hold(peer, packet.start, packet.length, offload, vni);
      return 0;
    }
    this.#session = isEncrypted ? peer.session : undefined;
    this.#mtuBytes = peer.innerMtuBytes - (isEncrypted ? DATA_OVERHEAD_BYTES : 0);
    const { view } = this.#arena;
    const entropy = this.#flowEntropy(packet);
    const queue = this.#sender.queue(
      isEncrypted ? this.#firstSecureSocket + (entropy % this.#secureSockets) : entropy,
    );
    const mtuBytes = this.#mtuBytes;
    writeVxlanHeader(view, packet.start - VXLAN_HEADER_BYTES, vni);
    if ((packet.tcpFlags & TCP_SYN) !== 0) clampMss(view, packet, mtuBytes, offload.needsChecksum);
    if (this.#hooks.active) {
      this.#hooks.frame(CROSSING_PEER_OUT, vni, peer.slot, packet.start, packet.length);
    }
    if (offload.gsoType === GSO_NONE) {
      const fits = packet.length <= ETHERNET_HEADER_BYTES + mtuBytes;
      if (!fits) return this.#sendTooLong(packet, offload, peer, queue);
      this.#sendWhole(packet, offload, peer, queue);
      return 0;
    }
    if (!isSuperframe(packet, offload)) {
      this.#counters.drop(BAD_OFFLOAD);
      return 0;
    }
    const room = mtuBytes - (packet.l4Start + packet.l4HeaderBytes - packet.ipStart);
    if (offload.gsoBytes > room && packet.protocol === PROTO_UDP) {
      return this.#sendLongDatagrams(packet, offload.gsoBytes, peer, queue);
    }
    const gsoBytes = Math.min(offload.gsoBytes, room);
    const isSent = this.#sendUnsegmented(packet, gsoBytes, peer, queue);
    if (!isSent) this.#sendSegments(packet, gsoBytes, peer, queue);
    return 0;
  }

  /** Sends the frames that were queued while `peer` had no encryption session. */
  sendWaiting(peer: Peer): void {
    const { waiting } = peer;
    if (waiting === undefined || peer.session === undefined) return;
    const { bytes, view } = this.#arena;
    for (let frame = waiting.take(); frame !== undefined; frame = waiting.take()) {
      bytes.set(frame.bytes, this.#resumedFrame);
      parseFrame(view, this.#resumedFrame, frame.bytes.length, this.#resumed);
      const mtuBytes = this.send(this.#resumed, frame.offload, frame.vni, peer);
      // Send no ICMP error for a queued frame. The sender's next oversized packet triggers it.
      if (mtuBytes !== 0) this.#counters.drop(TOO_BIG);
      this.flush();
    }
  }

  /** Sends an empty encrypted message. Does nothing if the peer has no session. */
  sendKeepalive(peer: Peer): void {
    this.#session = peer.session;
    if (this.#session === undefined) return;
    this.#addBuilt(peer, this.#sender.queue(0), this.#reserve(0), 0);
    this.flush();
  }

  /** Sends all queued datagrams. The caller may then overwrite the queued frames. */
  flush(): void {
    this.#bundle.close();
    this.#sender.flush();
    this.#builtBytes = 0;
    const { queues } = this.#sender;
    for (let index = 0; index < queues.length; index += 1) {
      const queue = queues[index] as DatagramQueue;
      if (queue.sends === 0) continue;
      this.#counters.add(SENDS, queue.sends);
      this.#counters.add(DATAGRAMS_OUT, queue.datagrams);
      this.#counters.add(BYTES_OUT, queue.bytes);
      queue.sends = 0;
      queue.datagrams = 0;
      queue.bytes = 0;
    }
  }

  close(): void {
    this.#sender.close();
  }

  #sendWhole(packet: Packet, offload: Offload, peer: Peer, queue: DatagramQueue): void {
    if (offload.needsChecksum && !this.completeChecksum(packet, offload)) return;
    if (!this.#addToBundle(packet, peer, queue)) this.#add(packet, peer, queue);
  }

  /**
   * Bundles a small TCP packet if the peer accepts that, and otherwise returns false. UDP datagrams
   * stay apart, because the receiver coalesces them.
   */
  #addToBundle(packet: Packet, peer: Peer, queue: DatagramQueue): boolean {
    const session = this.#session;
    if (session?.offers.peerAccepts(ACCEPTS_BUNDLES) !== true) return false;
    const bytes = VXLAN_HEADER_BYTES + packet.length;
    const roomBytes = Math.min(BUNDLE_BYTES_MAX, ENCAPSULATION_BYTES + this.#mtuBytes);
    if (packet.protocol !== PROTO_TCP || bytes > roomBytes) return false;
    if (!this.#bundle.takes(session, queue, bytes)) {
      const start = this.#reserve(roomBytes);
      this.#bundle.open(session, queue, peer.secureDestination, start, roomBytes);
    }
    this.#bundle.add(packet.start - VXLAN_HEADER_BYTES, bytes);
    return true;
  }

  /**
   * Encrypts a large TCP superframe as one message if the peer accepts that, and otherwise returns
   * false. OpenSSL needs as long to begin and end a message as for a segment's bytes.
   */
  #sendUnsegmented(packet: Packet, gsoBytes: number, peer: Peer, queue: DatagramQueue): boolean {
    const session = this.#session;
    if (session?.offers.peerAccepts(ACCEPTS_SUPERFRAMES) !== true) return false;
    const bytes = ENCAPSULATION_BYTES + packet.ipTotalBytes;
    const isLarge = bytes >= UNSEGMENTED_BYTES_MIN && bytes <= PLAINTEXT_BYTES_MAX;
    const messageBytes = bytes + DATA_OVERHEAD_BYTES;
    const pieceBytes = ENCAPSULATION_BYTES + this.#mtuBytes + DATA_OVERHEAD_BYTES;
    if (!isLarge || !isAdoptable(packet)) return false;
    const { view } = this.#arena;
    const headers = this.#headers;
    const lead = (countPieces(messageBytes, pieceBytes) - 1) * DATA_HEADER_BYTES;
    const datagram = this.#reserve(lead + bytes) + lead;
    headers.begin(packet, VXLAN_HEADER_BYTES);
    const payloadBytes = bytes - headers.bytes;
    headers.write(packet, datagram, 0, 0, payloadBytes, true);
    const payload = packet.l4Start + packet.l4HeaderBytes;
    this.#checksum.copy(payload, datagram + headers.bytes, payloadBytes);
    writePacking(view, datagram, IS_SUPERFRAME, gsoBytes);
    const message = datagram - DATA_HEADER_BYTES;
    session.seal(message, bytes);
    if (lead > 0) splitMessage(view, this.#checksum, message, messageBytes, pieceBytes);
    const end = message + messageBytes;
    for (let piece = message - lead; piece < end; piece += pieceBytes) {
      queue.add(peer.secureDestination, piece, Math.min(pieceBytes, end - piece));
    }
    return true;
  }

  /** Queues an encapsulated frame, which is copied only if it must be encrypted. */
  #add(packet: Packet, peer: Peer, queue: DatagramQueue): void {
    const start = packet.start - VXLAN_HEADER_BYTES;
    const bytes = VXLAN_HEADER_BYTES + packet.length;
    if (this.#session === undefined) {
      queue.add(peer.destination, start, bytes);
      return;
    }
    if (bytes > PLAINTEXT_BYTES_MAX) {
      this.#counters.drop(SEND_FAILED);
      return;
    }
    const datagram = this.#reserve(bytes);
    this.#checksum.copy(start, datagram, bytes);
    this.#addBuilt(peer, queue, datagram, bytes);
  }

  /** Queues a packet built in {@link Egress.#reserve}'s space. Encrypts it in place if needed. */
  #addBuilt(peer: Peer, queue: DatagramQueue, datagram: number, bytes: number): void {
    if (this.#session === undefined) {
      queue.add(peer.destination, datagram, bytes);
      return;
    }
    const message = datagram - DATA_HEADER_BYTES;
    this.#session.seal(message, bytes);
    queue.add(peer.secureDestination, message, bytes + DATA_OVERHEAD_BYTES);
  }

  /** Segments or fragments a packet. Returns 0, or the MTU to report if it must not be split. */
  #sendTooLong(packet: Packet, offload: Offload, peer: Peer, queue: DatagramQueue): number {
    const mtuBytes = this.#mtuBytes;
    if (maySegment(packet)) {
      const headerBytes = packet.l4Start + packet.l4HeaderBytes - packet.ipStart;
      this.#sendSegments(packet, mtuBytes - headerBytes, peer, queue);
      return 0;
    }
    const answer = this.#mtuToReport(packet, packet.length - ETHERNET_HEADER_BYTES, mtuBytes);
    if (answer !== 0) return answer;
    if (offload.needsChecksum && !this.completeChecksum(packet, offload)) return 0;
    this.#sendInParts(packet, peer, queue);
    return 0;
  }

  /**
   * Returns the MTU to report to the sender of an oversized packet, or 0 if fragmentation is
   * allowed.
   * IPv4 may be fragmented unless DF is set. IPv6 packets up to the minimum link MTU must pass, so
   * the outer packet is fragmented (RFC 8200 section 5).
   *
   * IPv4 multicast ignores DF. Linux sets the flag by default, and no ICMP error may tell the sender
   * about the MTU (RFC 1122 section 3.2.2).
   */
  #mtuToReport(packet: Packet, ipBytes: number, mtuBytes: number): number {
    if (packet.etherType === ETHERTYPE_IPV4) {
      const { view } = this.#arena;
      const isMulticast = view.getUint8(packet.destinationStart) >> 4 === 0xe; // 224.0.0.0/4
      return mustNotFragment(view, packet) && !isMulticast ? mtuBytes : 0;
    }
    return ipBytes <= IPV6_MTU_BYTES_MIN ? 0 : Math.max(mtuBytes, IPV6_MTU_BYTES_MIN);
  }

  /** Sends an IPv4 packet as fragments, or an IPv6 packet inside a fragmentable outer packet. */
  #sendInParts(packet: Packet, peer: Peer, queue: DatagramQueue): void {
    if (packet.etherType === ETHERTYPE_IPV4) {
      this.#sendFragments(packet, peer, queue);
      return;
    }
    const { fragmenting } = this.#sender;
    this.#add(packet, peer, fragmenting);
    fragmenting.flush();
  }

  #sendFragments(packet: Packet, peer: Peer, queue: DatagramQueue): void {
    const { view } = this.#arena;
    const room = fragmentPayloadBytes(packet, this.#mtuBytes);
    const payload = packet.ipStart + packet.ipHeaderBytes;
    const payloadBytes = packet.ipTotalBytes - packet.ipHeaderBytes;
    const headerBytes = VXLAN_HEADER_BYTES + payload - packet.start;
    for (let done = 0; done < payloadBytes; done += room) {
      const bytes = Math.min(room, payloadBytes - done);
      const datagram = this.#reserve(headerBytes + bytes);
      this.#checksum.copy(packet.start - VXLAN_HEADER_BYTES, datagram, VXLAN_HEADER_BYTES);
      writeIpv4FragmentHeaders(view, datagram + VXLAN_HEADER_BYTES, packet, done, bytes);
      this.#checksum.copy(payload + done, datagram + headerBytes, bytes);
      this.#addBuilt(peer, queue, datagram, headerBytes + bytes);
    }
  }

  /**
   * Sends a UDP superframe whose individual datagrams exceed the PMTU.
   * This case is rare, because applications that use UDP GSO know their MTU. Datagrams are
   * therefore built and sent one at a time.
   */
  #sendLongDatagrams(packet: Packet, gsoBytes: number, peer: Peer, queue: DatagramQueue): number {
    const headerBytes = packet.l4Start + packet.l4HeaderBytes - packet.start;
    const ipBytes = headerBytes - ETHERNET_HEADER_BYTES + gsoBytes;
    const answer = this.#mtuToReport(packet, ipBytes, this.#mtuBytes);
    if (answer !== 0) return answer;
    const payloadBytes = ETHERNET_HEADER_BYTES + packet.ipTotalBytes - headerBytes;
    const datagram = this.#datagramFrame - VXLAN_HEADER_BYTES;
    this.flush(); // Keep the flow's order, because IPv6 datagrams leave through another socket.
    this.#headers.begin(packet, VXLAN_HEADER_BYTES);
    for (let index = 0, done = 0; done < payloadBytes; index += 1, done += gsoBytes) {
      const bytes = Math.min(gsoBytes, payloadBytes - done);
      this.#headers.write(packet, datagram, index, done, bytes, done + bytes === payloadBytes);
      this.#headers.complete(packet, datagram, done, bytes);
      parseFrame(this.#arena.view, this.#datagramFrame, headerBytes + bytes, this.#datagram);
      this.#sendInParts(this.#datagram, peer, queue);
    }
    return 0;
  }

  /** Completes a frame's partial checksum in place. Counts a drop and returns false if it cannot. */
  completeChecksum(packet: Packet, offload: Offload): boolean {
    const { checksumStart, checksumOffset } = offload;
    if (checksumStart + checksumOffset + 2 > packet.length) {
      this.#counters.drop(BAD_OFFLOAD);
      return false;
    }
    const start = packet.start + checksumStart;
    const sum = this.#checksum.sum16(start, packet.length - checksumStart);
    // A computed zero is sent as 0xffff, because zero means "no checksum" in UDP (RFC 768).
    this.#arena.view.setUint16(start + checksumOffset, ~sum & 0xffff || 0xffff, true);
    return true;
  }

  /** Segments a superframe into datagrams with `gsoBytes` of payload each (software GSO). */
  #sendSegments(packet: Packet, gsoBytes: number, peer: Peer, queue: DatagramQueue): void {
    const headerBytes = packet.l4Start + packet.l4HeaderBytes - packet.start;
    const payload = packet.start + headerBytes;
    const payloadBytes = ETHERNET_HEADER_BYTES + packet.ipTotalBytes - headerBytes;
    const headers = this.#headers;
    headers.begin(packet, VXLAN_HEADER_BYTES);
    for (let index = 0, done = 0; done < payloadBytes; index += 1, done += gsoBytes) {
      const bytes = Math.min(gsoBytes, payloadBytes - done);
      const datagram = this.#reserve(headers.bytes + bytes);
      headers.write(packet, datagram, index, done, bytes, done + bytes === payloadBytes);
      // The TCP or UDP checksum of an encrypted segment stays partial, because the AEAD tag
      // protects the payload. The receiving node marks the checksum as offloaded (NEEDS_CSUM).
      if (this.#session === undefined) headers.complete(packet, datagram, done, bytes);
      else this.#checksum.copy(payload + done, datagram + headers.bytes, bytes);
      this.#addBuilt(peer, queue, datagram, headers.bytes + bytes);
    }
  }

  /**
   * Reserves space for a VXLAN packet directly after the previous datagram, and returns the
   * packet's offset. On an encrypted network, leaves room for the message header and the AEAD tag.
   */
  #reserve(packetBytes: number): number {
    this.#bundle.close(); // Its packets came first.
    const isEncrypted = this.#session !== undefined;
    const bytes = packetBytes + (isEncrypted ? DATA_OVERHEAD_BYTES : 0);
    if (this.#builtBytes + bytes > BUILT_BYTES_MAX) this.flush();
    const start = this.#built + this.#builtBytes;
    this.#builtBytes += bytes;
    return start + (isEncrypted ? DATA_HEADER_BYTES : 0);
  }

  /**
   * Hashes a flow. Both directions hash alike, so the flows that one thread receives also leave
   * through one socket. Ignores the ports of fragments, so that all of a datagram hash alike.
   */
  #flowEntropy(packet: Packet): number {
    const { view } = this.#arena;
    const { ipStart } = packet;
    let mixed = packet.isFragment ? 0 : packet.sourcePort + packet.destinationPort;
    if (packet.etherType === ETHERTYPE_IPV4) {
      mixed ^= Math.imul(view.getInt32(ipStart + 12) ^ view.getInt32(ipStart + 16), 0x9e37_79b1);
    } else if (packet.etherType === ETHERTYPE_IPV6) {
      mixed ^= Math.imul(view.getInt32(ipStart + 20) ^ view.getInt32(ipStart + 36), 0x9e37_79b1);
    }
    return (Math.imul(mixed ^ (mixed >>> 15), 0x85eb_ca6b) >>> 13) & 0xffff;
  }
}

/** Checks whether a TCP segment can be split into smaller segments without changing its meaning. */
function maySegment(packet: Packet): boolean {
  const { protocol, l4HeaderBytes, tcpFlags, isFragment } = packet;
  const isSegment = protocol === PROTO_TCP && l4HeaderBytes > 0 && !isFragment;
  return isSegment && (tcpFlags & WHOLE_SEGMENT_FLAGS) === 0 && fitsHeaderSlot(packet);
}
