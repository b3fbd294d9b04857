import { formatPeer, type PeerAddress } from '../peer-address.ts';
import { decodeEndpointMessage } from './endpoint-decoder.ts';
import type { Delta } from './endpoint-delta.ts';
import { encodeEndpointPayload } from './endpoint-encoder.ts';
import type { LeafRange, PullRequest, Resume } from './endpoint-messages.ts';
import { cutDelta } from './endpoint-packing.ts';
import type { EndpointTable } from './endpoint-table.ts';
import { TREE_LEAVES } from './hash-tree.ts';

/** Maximum number of concurrent transfers. */
const PULLS_MAX = 2;
/** Maximum number of record versions that one request lists. */
const REQUEST_VERSIONS_MAX = 2_000;
/** Maximum size of the changes in one response, which may exceed it by one endpoint. */
const RESPONSE_BYTES_MAX = 256 * 1_024;
/**
 * Maximum number of consecutive TCP responses without new endpoint changes before the transfer is
 * abandoned. Such responses occur when a peer resends a large endpoint record.
 */
const IDLE_MAX = 1_024;

export interface EndpointPullParts {
  readonly table: EndpointTable;
  /** Timeout for a response, after which another transfer may start. */
  readonly timeoutMs: number;
  /** Sends a request over TCP. The response goes to {@link EndpointPull.answered}. */
  readonly ask: (to: PeerAddress, payload: Uint8Array) => void;
  /** Merges received changes into the table. Returns true if any was new. */
  readonly apply: (delta: Delta, nowMs: number) => boolean;
}

/** One transfer, which fetches a peer's records for a range of hash tree leaves. */
interface Walk {
  /** First hash tree leaf that the latest TCP request for endpoint records covers. */
  first: number;
  /** Exclusive end of the range. Decreases when another transfer takes over part of it. */
  last: number;
  untilMs: number;
  /** Number of consecutive TCP responses from the peer that brought no new endpoint changes. */
  idle: number;
}

/**
 * Fetches (pulls) endpoint changes over TCP when they do not fit in a few UDP packets. This happens
 * after a join or a partition, or when a node has many endpoints.
 *
 * The client lists the versions of its endpoint records. The server responds with some of the
 * missing changes and a position to resume from. An interrupted transfer keeps its progress.
 */
export class EndpointPull {
  readonly #parts: EndpointPullParts;
  /** Active transfers by peer address. BOUNDED by {@link PULLS_MAX}. */
  readonly #walks = new Map<string, Walk>();

  constructor(parts: EndpointPullParts) {
    this.#parts = parts;
  }

  /**
   * Starts a transfer, unless too many are active. Splits or skips leaves that another transfer
   * covers, so that no record is fetched twice.
   */
  start(to: PeerAddress, range: LeafRange, nowMs: number): void {
    for (const [peer, { untilMs }] of this.#walks) if (untilMs <= nowMs) this.#walks.delete(peer);
    const key = formatPeer(to);
    if (this.#walks.has(key) || this.#walks.size >= PULLS_MAX) return;
    const { last } = range;
    let { first } = range;
    for (const other of this.#walks.values()) {
      if (first >= other.last || last <= other.first) continue;
      first = Math.max(first, Math.ceil((other.first + other.last) / 2));
      if (first >= last || last < other.last) return;
      other.last = Math.min(other.last, first);
    }
    const walk = { first, last, untilMs: 0, idle: 0 };
    this.#walks.set(key, walk);
    this.#request(to, walk, undefined, nowMs);
  }

  /** Applies a response and requests the next part. Returns false if `payload` is invalid. */
  answered(to: PeerAddress, payload: Uint8Array, nowMs: number): boolean {
    const key = formatPeer(to);
    const walk = this.#walks.get(key);
    this.#walks.delete(key);
    const answer = decodeEndpointMessage(payload);
    if (typeof answer === 'string' || answer.kind !== 'pulled') return false;
    let news = false;
    // Older agents state no head, but they cut only the last delta of an unfinished transfer.
    const maybeCut = answer.next < (walk?.last ?? TREE_LEAVES) ? answer.deltas.at(-1) : undefined;
    for (const delta of answer.deltas) {
      const stated = delta === maybeCut ? delta : { head: delta.version, ...delta };
      news = this.#parts.apply(stated, nowMs) || news;
    }
    // Stop when all requested records have arrived, or when the response makes no progress.
    const hasProgress = news || answer.resume !== undefined || answer.next > (walk?.first ?? 0);
    if (walk === undefined || answer.next >= walk.last || !hasProgress) return true;
    walk.idle = news ? 0 : walk.idle + 1;
    if (walk.idle > IDLE_MAX) return true;
    walk.first = answer.next;
    this.#walks.set(key, walk);
    this.#request(to, walk, answer.resume, nowMs);
    return true;
  }

  /** Abandons a transfer after a failed request, so that another one may start. */
  unanswered(to: PeerAddress): void {
    this.#walks.delete(formatPeer(to));
  }

  /** Returns the encoded response, with the changes that the peer lacks. */
  serve({ first, last, versions, resume }: PullRequest): Uint8Array {
    const { table } = this.#parts;
    const known = new Map(versions.map((version) => [version.node, version]));
    const deltas: Delta[] = [];
    const answer = (next: number, more?: Resume): Uint8Array =>
      encodeEndpointPayload({ kind: 'pulled', deltas, next, ...(more && { resume: more }) });
    let room = RESPONSE_BYTES_MAX;
    for (const { node, leaf } of table.versionsIn(first, last)) {
      const until = resume?.node === node ? resume.until : 0;
      const delta = table.deltaFor(node, known.get(node), until);
      if (delta === undefined) continue;
      if (room <= 0) return answer(leaf);
      const { part, bytes } = cutDelta(delta, room);
      deltas.push(part);
      room -= bytes;
      if (part.version === delta.version) continue;
      // If a complete copy of an endpoint record does not fit, include the position at which to
      // resume. The client's version number does not advance until the whole copy has arrived.
      return answer(leaf, part.full ? { node, until: part.version } : undefined);
    }
    return answer(last);
  }

  #request(to: PeerAddress, walk: Walk, resume: Resume | undefined, nowMs: number): void {
    const { table, timeoutMs, ask } = this.#parts;
    walk.untilMs = nowMs + timeoutMs;
    const { first } = walk;
    const all = table.versionsIn(first, walk.last);
    const last = Math.max(all[REQUEST_VERSIONS_MAX]?.leaf ?? walk.last, first + 1);
    const versions = all
      .filter(({ leaf }) => leaf < last)
      .map(({ node, generation, version }) => {
        return { node, generation, version, isLive: table.isLive(node) };
      });
    const request: PullRequest = { kind: 'pull', first, last, versions, ...(resume && { resume }) };
    ask(to, encodeEndpointPayload(request));
  }
}
