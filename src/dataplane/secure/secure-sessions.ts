import { AddressWords } from '../../core/net/address-words.ts';
import type { Ip } from '../../core/net/ip.ts';
import type { SecureCommand, SecureEvent } from '../commands.ts';
import { type Counters, dropIndex } from '../counters.ts';
import { REJECT_AFTER_MS } from '../noise/constants.ts';
import type { SessionActivity } from '../noise/secure-peer.ts';
import type { Offload } from '../offload.ts';
import { type Peer, PeerAddress, type Peers } from '../peers.ts';
import { WaitingFrames } from '../waiting-frames.ts';
import { SecureSession, type SecureSessionDeps } from './secure-session.ts';

/**
 * Minimum interval between a packet thread's requests for an encryption session, per peer. Also
 * applies to reports of a peer's new address. The control thread paces the handshakes.
 */
const EVENT_INTERVAL_MS = 500;
/** Maximum rate of handshake messages to the control thread. Each costs it up to a millisecond. */
const HANDSHAKES_PER_SECOND_MAX = 500;

const NO_SESSION = dropIndex('no-session');
const QUEUE_FULL = dropIndex('queue-full');
const HANDSHAKE_FLOOD = dropIndex('handshake-flood');

export interface SecureSessionsDeps extends SecureSessionDeps {
  readonly counters: Counters;
  readonly peers: Peers;
  readonly post: (event: SecureEvent) => void;
  /** A monotonic clock, in milliseconds. */
  readonly nowMs: () => number;
}

export interface DatagramSource {
  readonly source: AddressWords;
  readonly sourcePort: number;
}

type Installation = Extract<SecureCommand, { readonly kind: 'installSession' }>;

/**
 * Encryption sessions of one packet thread. Tracks the encrypted VNIs, queues frames that await a
 * session, and reports events. The control thread performs the handshakes.
 */
export class SecureSessions {
  /** VNIs whose underlay traffic must be encrypted. BOUNDED by the number of networks. */
  readonly encryptedVnis: Set<number> = new Set();
  readonly #deps: SecureSessionsDeps;
  /** Sessions by receiver index. BOUNDED: the control thread keeps at most four per peer. */
  readonly #sessions = new Map<number, SecureSession>();
  /** Peers whose frames are queued until an encryption session exists. */
  readonly #waitedFor = new Set<Peer>();
  #handshakesLeft = HANDSHAKES_PER_SECOND_MAX;

  constructor(deps: SecureSessionsDeps) {
    this.#deps = deps;
  }

  /** Name of the AEAD provider, for status output. */
  get aeadName(): string {
    return this.#deps.aead.name;
  }

  /** Returns the encryption session for the receiver index in the header of a peer's message. */
  find(localIndex: number): SecureSession | undefined {
    return this.#sessions.get(localIndex);
  }

  /** Installs a session for receiving, and for sending if it is confirmed. Returns its peer. */
  install({ vtep, address, port, keypair, isConfirmed, ...shared }: Installation): Peer {
    const { peers, nowMs } = this.#deps;
    this.remove(keypair.localIndex);
    const peer = peers.at(vtep);
    peer.encryptedDestination = new PeerAddress(peer, address, port);
    const session = new SecureSession(this.#deps, peer, keypair, shared, isConfirmed, nowMs());
    this.#sessions.set(keypair.localIndex, session);
    peer.sessions += 1;
    if (isConfirmed) peer.session = session;
    return peer;
  }

  remove(localIndex: number): void {
    const session = this.#sessions.get(localIndex);
    if (session === undefined) return;
    this.#sessions.delete(localIndex);
    session.peer.sessions -= 1;
    if (session.peer.session === session) session.peer.session = undefined;
    session.close();
    this.#deps.peers.forgetUnused(session.peer);
  }

  /** Confirms a session whose message this thread has authenticated, and reports that. */
  confirmAndReport(session: SecureSession): void {
    session.isConfirmed = true;
    session.peer.session = session;
    this.#deps.post({ kind: 'sessionConfirmed', localIndex: session.localIndex });
  }

  /**
   * Confirms a session that another thread has authenticated. Returns its peer, or undefined if the
   * session is unknown or already confirmed.
   */
  confirm(localIndex: number): Peer | undefined {
    const session = this.#sessions.get(localIndex);
    if (session === undefined || session.isConfirmed) return undefined;
    session.isConfirmed = true;
    session.peer.session = session;
    return session.peer;
  }

  /** Changes the destination address of a VTEP's encrypted messages. */
  move(vtep: Ip, address: Ip, port: number): void {
    const peer = this.#deps.peers.find(AddressWords.of(vtep));
    if (peer !== undefined) peer.encryptedDestination = new PeerAddress(peer, address, port);
  }

  /** Notifies the control thread if an authenticated message came from a new address. */
  reportNewSource(session: SecureSession, source: DatagramSource): void {
    const { peer, destination, localIndex } = session;
    if (destination.words.equals(source.source)) return;
    const nowMs = this.#deps.nowMs();
    if (nowMs < peer.nextMoveReportMs) return;
    peer.nextMoveReportMs = nowMs + EVENT_INTERVAL_MS;
    this.#deps.post({ kind: 'peerMoved', localIndex, address: source.source.toIp() });
  }

  /** Queues a frame until the peer has a session, and requests one. A full queue drops it. */
  hold(peer: Peer, start: number, length: number, offload: Offload, vni: number): void {
    const { arena, counters, nowMs } = this.#deps;
    peer.waiting ??= new WaitingFrames();
    const isHeld = peer.waiting.add(arena, start, length, offload, vni, nowMs());
    if (isHeld) this.#waitedFor.add(peer);
    else counters.drop(QUEUE_FULL);
    this.requestSession(peer);
  }

  /** Asks the control thread for a session with `peer`. Requests are rate-limited per peer. */
  requestSession(peer: Peer): void {
    const nowMs = this.#deps.nowMs();
    if (peer.session !== undefined || nowMs < peer.nextSessionRequestMs) return;
    peer.nextSessionRequestMs = nowMs + EVENT_INTERVAL_MS;
    this.#deps.post({ kind: 'needSession', vtep: peer.address });
  }

  /** Passes a handshake message to the control thread. Drops messages above the rate limit. */
  handshake(message: number, length: number, source: DatagramSource): void {
    const { arena, counters, post } = this.#deps;
    if (this.#handshakesLeft === 0) {
      counters.drop(HANDSHAKE_FLOOD);
      return;
    }
    this.#handshakesLeft -= 1;
    const bytes = arena.bytes.slice(message, message + length);
    const { sourcePort: port } = source;
    post({ kind: 'handshake', address: source.source.toIp(), port, bytes });
  }

  /** Expires old sessions and waiting frames, and reports message counts. Call once per second. */
  sweep(): void {
    const { counters, nowMs, post } = this.#deps;
    const now = nowMs();
    this.#handshakesLeft = HANDSHAKES_PER_SECOND_MAX;
    for (const peer of this.#waitedFor) {
      counters.dropMany(NO_SESSION, peer.waiting?.dropOld(now) ?? 0);
      if ((peer.waiting?.size ?? 0) > 0) continue;
      peer.waiting = undefined;
      this.#waitedFor.delete(peer);
    }
    for (const [localIndex, session] of this.#sessions) {
      if (this.#deps.lane === 0) session.offers.tick();
      if (now - session.installedAtMs >= REJECT_AFTER_MS) this.remove(localIndex);
    }
    const sessions = this.#takeActivities();
    if (sessions.length > 0) post({ kind: 'sessionActivity', sessions });
  }

  close(): void {
    for (const localIndex of [...this.#sessions.keys()]) this.remove(localIndex);
  }

  #takeActivities(): SessionActivity[] {
    const activities: SessionActivity[] = [];
    for (const session of this.#sessions.values()) {
      const { localIndex, sent, received, keepalivesSent, keepalivesReceived } = session;
      if (sent + received + keepalivesSent + keepalivesReceived === 0) continue;
      activities.push({ localIndex, sent, received, keepalivesSent, keepalivesReceived });
      session.sent = 0;
      session.received = 0;
      session.keepalivesSent = 0;
      session.keepalivesReceived = 0;
    }
    return activities;
  }
}
