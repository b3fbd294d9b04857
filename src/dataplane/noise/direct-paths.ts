import type { Clock, Random } from '../../core/capabilities.ts';
import { isPrivate, isSameFamily } from '../../core/net/cidr.ts';
import type { Ip } from '../../core/net/ip.ts';
import { equalBytes } from './crypto.ts';
import { claimedSender, NONCE_BYTES, type Probe, ProbeCodec, senderName } from './direct-probes.ts';
import type { HandshakeIdentity } from './handshake.ts';

/** Interval after the first unanswered round. It doubles with each further one. */
const RETRY_MS = 250;
/** Longest interval. Linux forgets a UDP mapping after 30 s, and RFC 4787 routers later. */
const KEEPALIVE_MS = 25_000;
/** Interval on a working direct path. It grows with the peers, to ten rounds per second in all. */
const CHECK_MS = 5_000;
const CHECK_MS_PER_PEER = 100;
/** Number of rounds in a row that only the advertised address answers, which end a direct path. */
const FAILED_ROUNDS = 3;

export interface DirectPathsDeps {
  readonly identity: HandshakeIdentity;
  readonly clock: Clock;
  readonly random: Random;
  /** Local address of this node. */
  readonly address: Ip;
}

export interface ProbedPeer {
  readonly nodeId: string;
  readonly publicKey: Uint8Array;
  /** Advertised address. */
  readonly vtep: Ip;
  /** Equals `vtep` for a node without NAT. */
  readonly localAddress: Ip;
  readonly port: number;
}

/** Local address from which a peer has reached this node. */
export interface DirectPath {
  readonly address: Ip;
  /** True if the peer also answers there. Only then may this node send to the address. */
  readonly isProved: boolean;
}

export type DirectEffect =
  | { readonly kind: 'send'; readonly to: Ip; readonly port: number; readonly bytes: Uint8Array }
  | { readonly kind: 'path'; readonly peer: ProbedPeer; readonly path: DirectPath | undefined };

interface Peer {
  spec: ProbedPeer;
  readonly codec: ProbeCodec;
  /** Address for direct probes. Undefined while none can lie in this site. */
  candidate: Ip | undefined;
  path: DirectPath | undefined;
  /** Nonce of all rounds until the candidate answers, so a slow answer counts too. */
  nonce: Uint8Array | undefined;
  isAnsweredOutside: boolean;
  /** Numbers of rounds in a row without a direct answer, and of those with the other answer. */
  missed: number;
  failed: number;
  dueMs: number;
}

/**
 * State machine that finds the peers of this node's site, without I/O. A round probes a peer's
 * local address, and also its advertised address unless the last round succeeded.
 *
 * A path changes only after an answer. A silent peer keeps its direct path, because its agent may
 * only be restarting. The rounds to distant peers are the keepalives for the routers between.
 */
export class DirectPaths {
  /** Time of the last probe or reply at this node's advertised address, or of the start. */
  heardOutsideMs: number;
  readonly #deps: DirectPathsDeps;
  /** Peers by {@link senderName}. BOUNDED by the nodes of the cluster. */
  readonly #peers = new Map<string, Peer>();

  constructor(deps: DirectPathsDeps) {
    this.#deps = deps;
    this.heardOutsideMs = deps.clock.nowMs();
  }

  /** Time at which {@link tick} must run, on the monotonic clock. */
  get deadlineMs(): number {
    return Math.min(...Array.from(this.#peers.values(), ({ dueMs }) => dueMs));
  }

  /** @param proved - Direct addresses by node ID, which the previous agent has proved. */
  setPeers(specs: readonly ProbedPeer[], proved?: ReadonlyMap<string, Ip>): DirectEffect[] {
    const wanted = new Map(specs.map((spec) => [senderName(spec.publicKey), spec]));
    const effects: DirectEffect[] = [];
    for (const [name, peer] of this.#peers) {
      const spec = wanted.get(name);
      const addresses = [peer.spec.localAddress, peer.path?.address];
      const isSame = spec?.nodeId === peer.spec.nodeId && spec.vtep === peer.spec.vtep;
      if (isSame && addresses.includes(spec.localAddress)) peer.spec = spec;
      else {
        effects.push(...this.#setPath(peer, undefined));
        this.#peers.delete(name);
      }
    }
    for (const [name, spec] of wanted) {
      if (!this.#peers.has(name)) effects.push(...this.#add(name, spec, proved?.get(spec.nodeId)));
    }
    return effects;
  }

  /** Probes a peer at another local address, of which the assignments may not know yet. */
  suggest(nodeId: string, address: Ip): DirectEffect[] {
    const peer = [...this.#peers.values()].find(({ spec }) => spec.nodeId === nodeId);
    if (peer === undefined || peer.candidate === address || !this.#mayBeNear(address)) return [];
    peer.candidate = address;
    peer.missed = 0;
    return this.#startRound(peer);
  }

  /** Starts the rounds that are due. */
  tick(): DirectEffect[] {
    const nowMs = this.#deps.clock.nowMs();
    return [...this.#peers.values()].flatMap((peer) =>
      peer.dueMs > nowMs ? [] : this.#startRound(peer),
    );
  }

  /** Handles a datagram of the probes' type. Ignores all that no peer has sent. */
  receive(source: Ip, bytes: Uint8Array): DirectEffect[] {
    const peer = this.#peers.get(claimedSender(bytes));
    const probe = peer?.codec.decode(bytes, { source, destination: this.#deps.address });
    if (peer === undefined || probe === undefined) return [];
    if (!probe.isDirect) this.heardOutsideMs = this.#deps.clock.nowMs();
    if (probe.isReply) return this.#answered(peer, probe, source);
    const reply = this.#send(peer, { ...probe, isReply: true }, source);
    if (!probe.isDirect) return [reply];
    // The assignments may lack the address: a manager that has moved needs this path to tell it.
    peer.candidate = source;
    if (peer.path?.isProved && peer.path.address === source) return [reply];
    // The peer uses the path as soon as it has the reply, so accept its packets first.
    const accepted = peer.path?.isProved ? [] : this.#claim(peer, source, false);
    peer.missed = 0;
    peer.dueMs = Math.min(peer.dueMs, this.#deps.clock.nowMs() + RETRY_MS);
    peer.nonce ??= this.#deps.random.bytes(NONCE_BYTES);
    const own = this.#send(peer, { isReply: false, isDirect: true, nonce: peer.nonce }, source);
    return [...accepted, reply, own];
  }

  #add(name: string, spec: ProbedPeer, proved: Ip | undefined): DirectEffect[] {
    const { identity, clock } = this.#deps;
    const codec = ProbeCodec.between(identity, spec.publicKey);
    if (codec === undefined) return [];
    const peer: Peer = {
      spec,
      codec,
      candidate: proved ?? (this.#mayBeNear(spec.localAddress) ? spec.localAddress : undefined),
      path: undefined,
      nonce: undefined,
      isAnsweredOutside: false,
      missed: 0,
      failed: 0,
      dueMs: clock.nowMs(),
    };
    this.#peers.set(name, peer);
    return proved === undefined ? [] : this.#claim(peer, proved, true);
  }

  /** Providers take packets to private addresses on a public link for a scan. */
  #mayBeNear(other: Ip): boolean {
    const own = this.#deps.address;
    return other !== own && isSameFamily(other, own) && isPrivate(other) === isPrivate(own);
  }

  #startRound(peer: Peer): DirectEffect[] {
    const { clock, random } = this.#deps;
    const effects: DirectEffect[] = [];
    if (peer.nonce !== undefined) {
      peer.missed += 1;
      peer.failed = peer.isAnsweredOutside ? peer.failed + 1 : 0;
      if (peer.failed >= FAILED_ROUNDS) effects.push(...this.#setPath(peer, undefined));
    }
    peer.nonce ??= random.bytes(NONCE_BYTES);
    peer.isAnsweredOutside = false;
    peer.dueMs = clock.nowMs() + Math.min(RETRY_MS * 2 ** peer.missed, KEEPALIVE_MS);
    const { candidate, missed, nonce, spec } = peer;
    if (candidate !== undefined) {
      effects.push(this.#send(peer, { isReply: false, isDirect: true, nonce }, candidate));
    }
    if (missed > 0) {
      effects.push(this.#send(peer, { isReply: false, isDirect: false, nonce }, spec.vtep));
    }
    return effects;
  }

  #answered(peer: Peer, { isDirect, nonce }: Probe, source: Ip): DirectEffect[] {
    if (peer.nonce === undefined || !equalBytes(nonce, peer.nonce)) return [];
    if (!isDirect) {
      peer.isAnsweredOutside = true;
      return this.#rivalsOf(peer).flatMap((rival) => this.#setPath(rival, undefined));
    }
    peer.nonce = undefined;
    peer.candidate = source;
    peer.missed = 0;
    peer.failed = 0;
    const intervalMs = Math.max(CHECK_MS, CHECK_MS_PER_PEER * this.#peers.size);
    peer.dueMs = this.#deps.clock.nowMs() + intervalMs;
    return this.#claim(peer, source, true);
  }

  /** Gives an address to a peer. A proof also takes it from the peer that had it before. */
  #claim(peer: Peer, address: Ip, isProved: boolean): DirectEffect[] {
    if (peer.path?.address === address && peer.path.isProved === isProved) return [];
    const rivals = this.#rivalsOf(peer, address);
    if (rivals.length > 0 && !isProved) return [];
    const released = rivals.flatMap((rival) => this.#setPath(rival, undefined));
    return [...released, ...this.#setPath(peer, { address, isProved })];
  }

  /**
   * Lists the other peers with a path to `address`, or for the same advertised address. A dead node
   * stays assigned beside the host that has replaced it, but an address has only one route.
   */
  #rivalsOf(peer: Peer, address?: Ip): Peer[] {
    return [...this.#peers.values()].filter(
      (one) =>
        one !== peer &&
        one.path !== undefined &&
        (one.path.address === address || one.spec.vtep === peer.spec.vtep),
    );
  }

  #setPath(peer: Peer, path: DirectPath | undefined): DirectEffect[] {
    if (peer.path === path) return [];
    peer.path = path;
    return [{ kind: 'path', peer: peer.spec, path }];
  }

  /** @param direct - Destination of a direct probe. Any other goes to the advertised address. */
  #send({ spec, codec }: Peer, probe: Probe, direct: Ip): DirectEffect {
    const to = probe.isDirect ? direct : spec.vtep;
    const bytes = codec.encode(probe, { source: this.#deps.address, destination: to });
    return { kind: 'send', to, port: spec.port, bytes };
  }
}
