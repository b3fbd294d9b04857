import type { Random } from '../../../core/capabilities.ts';
import { bytesEqual } from '../../../gossip/bytes.ts';
import { NONCE_BYTES } from './peer-liveness.ts';

/** Interval between the checks of a link that works, in ticks. */
const CHECK_TICKS = 4;
/** Number of ticks for which an echo or a client's question shows that a link works. */
const EVIDENCE_TICKS = 8;
/** Number of ticks that reverse a verdict. One frame that only the peer has heard is too little. */
const VERDICT_TICKS = EVIDENCE_TICKS + 2;
/** Parts of a link's score. Clients count more, because they show on which side of a break they are. */
const HEARS_PEERS = 1;
const HEARS_CLIENTS = 2;

/** Request for a peer's score and MAC on the link of an address. */
export interface LinkQuery {
  readonly node: string;
  readonly address: string;
  readonly nonce: Uint8Array;
}

/** This node's state for one link. All times are tick numbers. */
interface Watched {
  /** One of the floating addresses on the link. Peers may know the link by another prefix. */
  address: string;
  /** Value of the queries and echoes since the last echo. */
  nonce: Uint8Array;
  echoedAt: number;
  askedAt: number;
  /** Peer that gets the queries, and its score if it has reported since the last tick. */
  peer?: string | undefined;
  peerScore?: number | undefined;
  /** Number of echo requests since the last echo. */
  lost: number;
  isDead: boolean;
  /** Number of ticks in a row that have contradicted `isDead`. */
  objections: number;
}

/**
 * Detector of links that have carrier but pass nothing.
 *
 * The node asks a peer over the cluster's network what the peer hears on the link, and then sends the
 * peer an echo request on the link. Silence alone proves nothing: the peer's link may be the dead one,
 * or the switch may isolate its ports. A link is dead only if the unreachable peer hears more.
 */
export class LinkWatch {
  readonly #random: Random;
  /** State by link. The map is BOUNDED by the floating addresses. */
  #links: ReadonlyMap<string, Watched> = new Map();
  #now = 0;

  constructor(random: Random) {
    this.#random = random;
  }

  /** Sets the links to watch, each with one of its addresses. */
  follow(links: ReadonlyMap<string, string>): void {
    const never = { echoedAt: Number.NEGATIVE_INFINITY, askedAt: Number.NEGATIVE_INFINITY };
    const fresh = () => ({ ...never, nonce: this.#nonce(), lost: 0, isDead: false, objections: 0 });
    this.#links = new Map(
      [...links].map(([link, address]) => [
        link,
        { ...(this.#links.get(link) ?? fresh()), address },
      ]),
    );
  }

  isDead(link: string): boolean {
    return this.#links.get(link)?.isDead === true;
  }

  /** Rates what this node has heard on a link lately. Zero stands for nothing. */
  score(link: string): number {
    const watched = this.#links.get(link);
    if (watched === undefined) return 0;
    const part = (at: number, value: number) => (this.#now - at < EVIDENCE_TICKS ? value : 0);
    return part(watched.echoedAt, HEARS_PEERS) + part(watched.askedAt, HEARS_CLIENTS);
  }

  /** Judges the links, and returns queries. `peersOf` lists a link's nodes in a stable order. */
  tick(peersOf: (address: string) => readonly string[]): LinkQuery[] {
    this.#now += 1;
    return [...this.#links].flatMap(([link, watched]) => {
      const { address, nonce, peerScore, isDead } = watched;
      const lead = (peerScore ?? 0) - this.score(link);
      if (isDead ? lead < 0 : lead > 0) watched.objections += 1;
      else if (isDead || peerScore !== undefined) watched.objections = 0;
      if (watched.objections === VERDICT_TICKS) {
        watched.isDead = !isDead;
        watched.objections = 0;
      }
      watched.peerScore = undefined;
      if (this.#now - watched.echoedAt < CHECK_TICKS) return [];
      // Echoes from other nodes behind the same break must not overturn a verdict.
      if (peerScore === undefined || !(watched.isDead || lead > 0)) {
        const peers = peersOf(address);
        watched.peer = peers[(peers.indexOf(watched.peer ?? '') + 1) % peers.length];
      }
      return watched.peer === undefined ? [] : { node: watched.peer, address, nonce };
    });
  }

  /** Takes a peer's answer to a query. Returns the address on whose link to request an echo. */
  reported(nonce: Uint8Array, score: number): string | undefined {
    const [, watched] = this.#find(nonce);
    if (watched === undefined) return undefined;
    watched.peerScore = score;
    watched.lost += 1;
    return watched.address;
  }

  /** Takes an echo. Returns the link if the echo ends an outage, in which frames were lost. */
  echoed(nonce: Uint8Array): string | undefined {
    const [link, watched] = this.#find(nonce);
    if (watched === undefined) return undefined;
    const wasOut = watched.lost > EVIDENCE_TICKS;
    const cleared = { peerScore: undefined, lost: 0, isDead: false, objections: 0 };
    Object.assign(watched, cleared, { nonce: this.#nonce(), echoedAt: this.#now });
    return wasOut ? link : undefined;
  }

  /** Notes that a client has asked the whole link for a floating address. */
  asked(link: string): void {
    const watched = this.#links.get(link);
    if (watched !== undefined) watched.askedAt = this.#now;
  }

  #find(nonce: Uint8Array): readonly [string?, Watched?] {
    return [...this.#links].find(([, watched]) => bytesEqual(watched.nonce, nonce)) ?? [];
  }

  #nonce(): Uint8Array {
    return this.#random.bytes(NONCE_BYTES);
  }
}
