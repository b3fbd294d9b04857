import { AddressMap } from '../core/net/address-map.ts';
import { AddressWords } from '../core/net/address-words.ts';
import { type Ip, isIpv6 } from '../core/net/ip.ts';
import type { Destination } from '../io/linux/datagram-queue.ts';
import type { EncryptionMode } from '../protocol/options/encryption-mode.ts';
import { innerMtuBytes } from '../vxlan/overhead.ts';
import { PeerCounters, SLOT_OF_OTHERS } from './peer-counters.ts';
import type { Offers } from './secure/packing.ts';
import type { WaitingFrames } from './waiting-frames.ts';

/** Maximum IP packet size. Serves as the PMTU when no link MTU is given. */
const IP_PACKET_BYTES_MAX = 65_535;
/** Minimum PMTU. Every IPv4 host must accept packets of this size (RFC 1122 section 3.3.2). */
const PATH_MTU_BYTES_MIN = 576;

/** Sending half of a `SecureSession`: encrypts the data messages for one peer. */
export interface SendingSession {
  readonly localIndex: number;
  readonly offers: Offers;
  /** Encrypts `length` bytes in place, as the data message at the arena offset `message`. */
  seal(message: number, length: number): void;
}

export interface LocalSource {
  readonly words: AddressWords;
  /** True if both ends of the direct path are private, so that `between-sites` spares it. */
  readonly isPrivate: boolean;
}

/** VTEP of another node. Each address has one object, as long as anything refers to it. */
export class Peer implements Destination {
  readonly address: Ip;
  readonly words: AddressWords;
  /** UDP port on which the peer receives VXLAN. */
  port = 0;
  /** UDP port to which the fast path may send. 0 until a probe has confirmed the port. */
  fastPathPort = 0;
  /** True if the peer resends a returned datagram with another source port. */
  changesUdpPorts = false;
  /** See {@link Destination.segmentError}. */
  segmentError = 0;
  /** True if the peer is a cluster member. VXLAN is sent to and accepted from members only. */
  isKnown = false;
  /** Maximum size of an inner IP packet in one unencrypted datagram to the peer. */
  innerMtuBytes = 0;
  /** Time of the last "packet too big" report about this peer to the control thread. */
  refusedMs = 0;
  /** Index of the peer's traffic counters in {@link PeerCounters}. */
  slot: number = SLOT_OF_OTHERS;
  /** Number of endpoints behind this VTEP. */
  endpoints = 0;
  /** Number of encryption sessions with the peer, and the session used for sending. */
  sessions = 0;
  session: SendingSession | undefined = undefined;
  /** Local address from which the peer reaches this node directly. */
  local: LocalSource | undefined = undefined;
  /** Destination of all datagrams while the direct path is in use. */
  direct: PeerAddress | undefined = undefined;
  /** True if the cluster's mode encrypts all networks on this path. */
  isEncrypted = false;
  /** Differs from the VTEP address if the peer sends from another address. */
  encryptedDestination: PeerAddress | undefined = undefined;
  /** Frames queued until the peer has an encryption session. */
  waiting: WaitingFrames | undefined = undefined;
  /** Earliest times of the next session request and of the next report of an address change. */
  nextSessionRequestMs = 0;
  nextMoveReportMs = 0;
  readonly #counters: PeerCounters;

  /** @param pathMtuBytes - Initial PMTU; see {@link Peer.setPathMtu}. */
  constructor(address: Ip, pathMtuBytes: number, counters: PeerCounters) {
    this.address = address;
    this.words = AddressWords.of(address);
    this.#counters = counters;
    this.setPathMtu(pathMtuBytes);
  }

  /** Destination of unencrypted datagrams and of probes. */
  get destination(): Peer | PeerAddress {
    return this.direct ?? this;
  }

  /** Destination of encrypted messages. */
  get secureDestination(): Peer | PeerAddress {
    return this.direct ?? this.encryptedDestination ?? this;
  }

  /** Sets the PMTU: the size of the largest outer IP packet that reaches the peer. */
  setPathMtu(bytes: number): void {
    const mtuBytes = Math.max(bytes, PATH_MTU_BYTES_MIN);
    this.innerMtuBytes = innerMtuBytes(mtuBytes, { ipv6: isIpv6(this.address), encrypted: false });
  }

  /** Adds `amount` to one of the peer's counters. `index` comes from `peerCounterIndex`. */
  count(index: number, amount: number): void {
    this.#counters.add(this.slot, index, amount);
  }
}

/** Current underlay address of a peer, which may not be its VTEP's. A change makes a new object. */
export class PeerAddress implements Destination {
  readonly peer: Peer;
  readonly words: AddressWords;
  readonly port: number;
  segmentError = 0;

  constructor(peer: Peer, address: Ip, port: number) {
    this.peer = peer;
    this.words = AddressWords.of(address);
    this.port = port;
  }

  /** Adds `amount` to one of the peer's counters; see {@link Peer.count}. */
  count(counter: number, amount: number): void {
    this.peer.count(counter, amount);
  }
}

/**
 * Table of peers by VTEP address, which is the advertised one. Holds cluster members, and VTEPs that
 * an endpoint, a direct path or an encryption session refers to.
 *
 * The table is BOUNDED by the number of gossip members and FDB endpoints.
 */
export class Peers {
  readonly #counters: PeerCounters;
  readonly #byAddress = new AddressMap<Peer>();
  readonly #byLocalAddress = new AddressMap<Peer>();
  readonly #linkMtuBytes: number;
  #known = 0;
  #sendMode: EncryptionMode = 'per-network';
  #acceptMode: EncryptionMode = 'per-network';

  /** @param linkMtuBytes - Initial PMTU of every peer. */
  constructor(
    linkMtuBytes: number = IP_PACKET_BYTES_MAX,
    counters: PeerCounters = new PeerCounters(),
  ) {
    this.#linkMtuBytes = linkMtuBytes;
    this.#counters = counters;
  }

  /** Number of peers that are cluster members. */
  get size(): number {
    return this.#known;
  }

  /** Returns the peer with the VTEP address `words`. Allocates nothing. */
  find(words: AddressWords): Peer | undefined {
    return this.#byAddress.find(words);
  }

  /** Returns the peer at an address in a datagram's outer header. Allocates nothing. */
  findOuter(words: AddressWords): Peer | undefined {
    return this.#byLocalAddress.find(words) ?? this.#byAddress.find(words);
  }

  /** Checks whether the cluster's mode admits a peer's unencrypted VXLAN from `source`. */
  acceptsPlaintext({ local }: Peer, source: AddressWords): boolean {
    if (this.#acceptMode !== 'between-sites') return this.#acceptMode === 'per-network';
    return local?.isPrivate === true && local.words.equals(source);
  }

  setModes(send: EncryptionMode, accept: EncryptionMode): void {
    this.#sendMode = send;
    this.#acceptMode = accept;
    for (const peer of this) this.#chooseCipher(peer);
  }

  /** Sets or removes a peer's local address, and the destination of its direct path. */
  setDirectPath(peer: Peer, local?: LocalSource, direct?: PeerAddress): void {
    if (peer.local !== undefined) this.#byLocalAddress.delete(peer.local.words.toIp());
    if (local !== undefined) this.#byLocalAddress.set(local.words.toIp(), peer);
    peer.local = local;
    peer.direct = direct;
    this.#chooseCipher(peer);
    this.forgetUnused(peer);
  }

  #chooseCipher(peer: Peer): void {
    const isInSite = peer.direct !== undefined && peer.local?.isPrivate === true;
    peer.isEncrypted = this.#sendMode === 'between-sites' ? !isInSite : this.#sendMode === 'all';
  }

  /** Iterates over all peers, including non-members. */
  [Symbol.iterator](): Generator<Peer> {
    return this.#byAddress.values();
  }

  /** Returns the peer at `address`, creating it if necessary. A new peer is no cluster member. */
  at(address: Ip): Peer {
    const found = this.#byAddress.get(address);
    if (found !== undefined) return found;
    const peer = new Peer(address, this.#linkMtuBytes, this.#counters);
    this.#chooseCipher(peer);
    this.#byAddress.set(address, peer);
    return peer;
  }

  /** Makes a peer a cluster member, with its VXLAN port and its slot in {@link PeerCounters}. */
  add(address: Ip, port: number, slot: number = SLOT_OF_OTHERS): Peer {
    const peer = this.at(address);
    if (!peer.isKnown) this.#known += 1;
    peer.isKnown = true;
    peer.port = port;
    peer.slot = slot;
    return peer;
  }

  /** Clears every peer's `UDP_SEGMENT` error, so that the next send tries UDP GSO again. */
  retrySegmentation(): void {
    for (const peer of this) {
      peer.segmentError = 0;
      peer.secureDestination.segmentError = 0;
    }
  }

  /** Ends a peer's membership. The object remains while endpoints or sessions refer to it. */
  remove(address: Ip): void {
    const peer = this.#byAddress.get(address);
    if (peer?.isKnown !== true) return;
    peer.isKnown = false;
    peer.fastPathPort = 0;
    this.#known -= 1;
    this.forgetUnused(peer);
  }

  /** Deletes a peer unless it is a cluster member, or anything refers to it. */
  forgetUnused(peer: Peer): void {
    if (peer.isKnown || peer.endpoints > 0 || peer.sessions > 0 || peer.local !== undefined) return;
    if (this.#byAddress.get(peer.address) === peer) this.#byAddress.delete(peer.address);
  }
}
