import { decodeEndpointMessage } from './endpoint-decoder.ts';
import type { Delta } from './endpoint-delta.ts';
import { encodeEndpointPayload } from './endpoint-encoder.ts';
import type { LeafRange, PullRequest, Resume } from './endpoint-messages.ts';
import { cutDelta } from './endpoint-packing.ts';
import type { EndpointTable } from './endpoint-table.ts';
import { formatPeer, type PeerAddress } from './peer-address.ts';

/** Maximum number of peers to pull from concurrently. */
const PULLS_MAX = 2;
/** Maximum number of record versions in one pull request. */
const REQUEST_VERSIONS_MAX = 2_000;
/**
 * Maximum size of the deltas in one pull response. A response may exceed the limit by one entry.
 */
const RESPONSE_BYTES_MAX = 256 * 1_024;
/**
 * Maximum number of consecutive responses without new data. Such responses occur when a large
 * record is resent.
 */
const IDLE_MAX = 1_024;

export interface EndpointPullParts {
  readonly table: EndpointTable;
  /** Timeout for a pull response. After the timeout, another pull may start. */
  readonly timeoutMs: number;
  /** Sends a request over TCP. The response goes to {@link EndpointPull.answered}. */
  readonly ask: (to: PeerAddress, payload: Uint8Array) => void;
  /** Merges a received delta. Returns true if the delta contained new data. */
  readonly apply: (delta: Delta, nowMs: number) => boolean;
}

/** State of one pull, which walks a range of leaves in a peer's table. */
interface Walk {
  /** First hash tree leaf of the latest pull request. */
  first: number;
  /**
   * End of the leaf range to pull (exclusive). Decreases when another pull takes over part of the
   * range.
   */
  last: number;
  untilMs: number;
  /** Number of consecutive responses without new data. */
  idle: number;
}

/**
 * Fetches changes over TCP that do not fit in a few packets. Examples are the whole table after a
 * join, a large record, and the changes made during a partition.
 *
 * The client lists its record versions in a range of leaves. The server responds with a limited
 * amount of missing data and a position to resume from. Each side holds only one request and one
 * response, and an interrupted pull keeps its progress.
 */
export class EndpointPull {
  readonly #parts: EndpointPullParts;
  /** Active pulls by peer. BOUNDED by {@link PULLS_MAX}. */
  readonly #walks = new Map<string, Walk>();

  constructor(parts: EndpointPullParts) {
    this.#parts = parts;
  }

  /**
   * Starts to pull the records in `range` from `to`, unless too many pulls are active. Splits or
   * skips leaves that another pull covers, so that no leaf is fetched twice.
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

  /**
   * Applies the response to a pull request, and requests the next part if there is more.
   *
   * @returns false if `payload` is not a valid pull response
   */
  answered(to: PeerAddress, payload: Uint8Array, nowMs: number): boolean {
    const key = formatPeer(to);
    const walk = this.#walks.get(key);
    this.#walks.delete(key);
    const answer = decodeEndpointMessage(payload);
    if (typeof answer === 'string' || answer.kind !== 'pulled') return false;
    let news = false;
    for (const delta of answer.deltas) news = this.#parts.apply(delta, nowMs) || news;
    // Stop when the range is complete, or when the peer responds without making progress.
    const hasProgress = news || answer.resume !== undefined || answer.next > (walk?.first ?? 0);
    if (walk === undefined || answer.next >= walk.last || !hasProgress) return true;
    walk.idle = news ? 0 : walk.idle + 1;
    if (walk.idle > IDLE_MAX) return true;
    walk.first = answer.next;
    this.#walks.set(key, walk);
    this.#request(to, walk, answer.resume, nowMs);
    return true;
  }

  /** Abandons the pull from `to` after a failed request, so that another pull may start. */
  unanswered(to: PeerAddress): void {
    this.#walks.delete(formatPeer(to));
  }

  /** Returns the encoded response to a pull request, with the deltas that the client lacks. */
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
      // A partly received full delta does not advance the client's record version. The response
      // therefore carries a resume position.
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
