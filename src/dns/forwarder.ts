import type { Random } from '../core/capabilities.ts';
import { AnswerCache } from './answer-cache.ts';
import { nameKey } from './name.ts';
import { RCODE } from './protocol.ts';
import { type Query, upstreamQuery } from './query.ts';
import { answerFor, readUpstreamAnswer, type UpstreamAnswer } from './upstream-answer.ts';
import { type Upstream, type UpstreamAddress, Upstreams } from './upstreams.ts';

/** Maximum number of concurrent lookups, in total and per client. No RFC sets these limits. */
export const QUESTIONS_MAX = 2_048;
export const QUESTIONS_PER_CLIENT_MAX = 1_024;
/** Maximum number of client queries that wait for the same upstream DNS lookup. */
const WAITING_MAX = 256;
/** Timeout of a lookup with retries. Shorter than that of Docker's resolver (4 s) or libc (5 s). */
const QUESTION_TIMEOUT_MS = 3_500;
/** Delay before the clients of a slow lookup get a stale response (RFC 8767 section 5). */
const STALE_AFTER_MS = 1_800;
/** TTL of a stale response, and delay before its lookup is retried (RFC 8767 section 5). */
const STALE_TTL_SECONDS = 30;
const STALE_RECHECK_MS = 30_000;
/** Delay before a failed lookup may go upstream again (RFC 9520 section 3.2: at least 1 s). */
const FAILURE_MS = 1_000;
/** Maximum number of failed DNS lookups that the forwarder remembers. */
const FAILURES_MAX = 4_096;
/** Maximum number of attempts per upstream DNS lookup, including retries of the same resolver. */
const ATTEMPTS_MAX = 5;
/** Maximum number of unanswered queries per lookup. A further one cancels the oldest. */
const EXCHANGES_MAX = 3;

/** Query that waits for a response. The opaque `token` returns with it, to identify the client. */
export interface WaitingQuery<Token> {
  readonly query: Query;
  readonly client: string;
  readonly token: Token;
}

/** Action that the forwarder returns. The caller must perform the actions in order. */
export type ForwardEffect<Token> =
  /** Sends a DNS response to the client that `token` identifies. */
  | {
      readonly kind: 'reply';
      readonly token: Token;
      readonly bytes: Uint8Array;
      readonly rcode: number;
    }
  /**
   * Sends a query from a new UDP port or TCP connection. The caller reports the outcome to
   * {@link Forwarder.received} or {@link Forwarder.failed}.
   */
  | {
      readonly kind: 'send';
      readonly exchange: number;
      readonly transport: 'udp' | 'tcp';
      readonly upstream: UpstreamAddress;
      readonly bytes: Uint8Array;
    }
  /** Closes the socket of a query to an upstream resolver. */
  | { readonly kind: 'end'; readonly exchange: number }
  /** Reports a forwarding loop: the upstream resolver sends weft's queries back to weft. */
  | { readonly kind: 'loop'; readonly upstream: UpstreamAddress };

export interface ForwarderDeps {
  readonly random: Random;
  /** Builds a DNS error response without resource records. */
  readonly failure: (query: Query, rcode: number) => Uint8Array;
  readonly count: (name: ForwardCounter, by?: number) => void;
}

export type ForwardCounter =
  | 'forwarded'
  | 'forward_shared'
  | 'forward_refused_full'
  | 'cache_hits'
  | 'cache_stale'
  | 'upstream_queries_udp'
  | 'upstream_queries_tcp'
  | 'upstream_answers'
  | 'upstream_seconds'
  | 'upstream_timeouts'
  | 'upstream_failures'
  | 'upstream_mismatched'
  | 'upstream_loops';

/** DNS lookup that was forwarded to upstream resolvers and has no result yet. */
interface PendingQuestion<Token> {
  readonly key: string;
  readonly query: Query;
  readonly client: string;
  readonly startMs: number;
  /** Client queries that wait for this lookup. BOUNDED by {@link WAITING_MAX}. */
  readonly waiting: WaitingQuery<Token>[];
  /** Unanswered upstream queries, oldest first. BOUNDED by {@link EXCHANGES_MAX}. */
  readonly exchanges: Exchange<Token>[];
  readonly upstreams: readonly Upstream[];
  attempts: number;
  nextAttemptMs: number;
  /** Latest error response from an upstream resolver, such as REFUSED or SERVFAIL. */
  refusal: UpstreamAnswer | undefined;
}

/** Query to one upstream resolver that awaits its response. */
interface Exchange<Token> {
  readonly id: number;
  readonly queryId: number;
  readonly pending: PendingQuestion<Token>;
  readonly upstream: Upstream;
  readonly transport: 'udp' | 'tcp';
  readonly sentAtMs: number;
}

/**
 * Caching DNS forwarder. Client queries with the same question share one upstream lookup. This
 * sharing also stops a query from circulating in a forwarding loop.
 *
 * Memory use is BOUNDED by {@link QUESTIONS_MAX} lookups, {@link WAITING_MAX} clients per lookup,
 * and the cache's size limits.
 */
export class Forwarder<Token> {
  readonly #deps: ForwarderDeps;
  readonly #upstreams = new Upstreams();
  readonly #cache = new AnswerCache();
  readonly #pending = new Map<string, PendingQuestion<Token>>();
  readonly #exchanges = new Map<number, Exchange<Token>>();
  /** Pending lookups per client address. A shared one counts only for the client that began it. */
  readonly #clients = new Map<string, number>();
  /** Time of the last failure by name and type, oldest first. BOUNDED by {@link FAILURES_MAX}. */
  readonly #failures = new Map<string, number>();
  #effects: ForwardEffect<Token>[] = [];
  #lastExchange = 0;

  constructor(deps: ForwarderDeps) {
    this.#deps = deps;
  }

  /** Replaces the resolvers. A change clears the caches, because others may answer differently. */
  setUpstreams(upstreams: readonly UpstreamAddress[]): void {
    if (!this.#upstreams.set(upstreams)) return;
    this.#cache.clear();
    this.#failures.clear();
  }

  /** Number of pending lookups. While it is above 0, {@link Forwarder.tick} must be called. */
  get questions(): number {
    return this.#pending.size;
  }

  get cacheSize(): { readonly entries: number; readonly bytes: number } {
    return { entries: this.#cache.size, bytes: this.#cache.bytes };
  }

  /** Answers a client query from the cache, or forwards the query upstream. */
  ask(waiting: WaitingQuery<Token>, nowMs: number): readonly ForwardEffect<Token>[] {
    const { name, type } = waiting.query.question;
    const key = `${type} ${nameKey(name)}`;
    const cached = this.#cache.get(key, nowMs);
    const failedAtMs = this.#failures.get(key) ?? Number.NEGATIVE_INFINITY;
    const known = this.#pending.get(key);
    if (cached !== undefined && nowMs < cached.expiresAtMs) {
      this.#deps.count('cache_hits');
      const agedSeconds = Math.floor((nowMs - cached.storedAtMs) / 1_000);
      this.#reply(waiting, cached.answer, (seconds) => Math.max(0, seconds - agedSeconds));
    } else if (cached !== undefined && nowMs < failedAtMs + STALE_RECHECK_MS) {
      this.#replyStale(waiting, cached.answer);
    } else if (nowMs < failedAtMs + FAILURE_MS) this.#fail(waiting);
    else if (known !== undefined) this.#join(known, waiting, nowMs);
    else this.#begin(key, waiting, nowMs);
    return this.#take();
  }

  /** Handles a message that arrived on the socket of an upstream query. */
  received(exchangeId: number, bytes: Uint8Array, nowMs: number): readonly ForwardEffect<Token>[] {
    const exchange = this.#exchanges.get(exchangeId);
    if (exchange === undefined) return [];
    const { pending, upstream } = exchange;
    const answer = readUpstreamAnswer(bytes, exchange.queryId, pending.query.question);
    if (answer === undefined) {
      // The message is forged, late or malformed. Keep waiting for the real response.
      this.#deps.count('upstream_mismatched');
      return [];
    }
    this.#end(exchange);
    this.#deps.count('upstream_answers');
    this.#deps.count('upstream_seconds', (nowMs - exchange.sentAtMs) / 1_000);
    const isUseful = answer.rcode === RCODE.noError || answer.rcode === RCODE.nxDomain;
    if (isUseful) upstream.answered(nowMs - exchange.sentAtMs);
    if (isUseful && answer.isTruncated && exchange.transport === 'udp') {
      this.#send(pending, upstream, 'tcp', nowMs);
    } else if (isUseful) this.#finish(pending, answer, nowMs);
    else if (answer.rcode === RCODE.formErr && upstream.hasEdns) {
      upstream.hasEdns = false; // Retry without EDNS, which the resolver lacks (RFC 6891 section 7).
      this.#send(pending, upstream, 'udp', nowMs);
    } else {
      pending.refusal = answer;
      this.#advance(pending, nowMs);
    }
    return this.#take();
  }

  /** Handles a failed upstream query: the resolver is unreachable or closed the connection. */
  failed(exchangeId: number, nowMs: number): readonly ForwardEffect<Token>[] {
    const exchange = this.#exchanges.get(exchangeId);
    if (exchange === undefined) return [];
    this.#end(exchange);
    this.#deps.count('upstream_failures');
    exchange.upstream.failed();
    this.#advance(exchange.pending, nowMs);
    return this.#take();
  }

  /** Runs the due retries and timeouts. Call about every 50 ms while lookups are pending. */
  tick(nowMs: number): readonly ForwardEffect<Token>[] {
    for (const pending of [...this.#pending.values()]) {
      if (nowMs >= pending.startMs + QUESTION_TIMEOUT_MS) this.#giveUp(pending, nowMs);
      else {
        if (nowMs >= pending.startMs + STALE_AFTER_MS) this.#releaseStale(pending, nowMs);
        if (nowMs >= pending.nextAttemptMs) this.#timedOut(pending, nowMs);
      }
    }
    return this.#take();
  }

  #begin(key: string, waiting: WaitingQuery<Token>, nowMs: number): void {
    const { client, query } = waiting;
    const upstreams = this.#upstreams.order(nowMs);
    const ofClient = this.#clients.get(client) ?? 0;
    if (this.#pending.size >= QUESTIONS_MAX || ofClient >= QUESTIONS_PER_CLIENT_MAX) {
      this.#deps.count('forward_refused_full');
      this.#fail(waiting);
      return;
    }
    const [first] = upstreams;
    if (first === undefined) {
      this.#fail(waiting);
      return;
    }
    this.#deps.count('forwarded');
    this.#clients.set(client, ofClient + 1);
    const pending: PendingQuestion<Token> = {
      key,
      query,
      client,
      startMs: nowMs,
      upstreams,
      waiting: [waiting],
      exchanges: [],
      attempts: 0,
      nextAttemptMs: Number.POSITIVE_INFINITY,
      refusal: undefined,
    };
    this.#pending.set(key, pending);
    this.#attempt(pending, nowMs);
    const probed = this.#upstreams.toProbe(first, nowMs);
    if (probed !== undefined) this.#send(pending, probed, 'udp', nowMs);
  }

  #join(pending: PendingQuestion<Token>, waiting: WaitingQuery<Token>, nowMs: number): void {
    const returned = pending.exchanges.find(({ upstream }) => upstream.address === waiting.client);
    if (returned?.upstream.returned(nowMs) === true) {
      this.#deps.count('upstream_loops');
      this.#effects.push({ kind: 'loop', upstream: returned.upstream });
    }
    if (pending.waiting.length >= WAITING_MAX) {
      this.#deps.count('forward_refused_full');
      this.#fail(waiting);
      return;
    }
    this.#deps.count('forward_shared');
    pending.waiting.push(waiting);
  }

  /** Queries the next upstream resolver, wrapping around to the first after the last. */
  #attempt(pending: PendingQuestion<Token>, nowMs: number): void {
    const upstream = pending.upstreams[pending.attempts % pending.upstreams.length];
    if (upstream === undefined || pending.attempts >= ATTEMPTS_MAX) {
      pending.nextAttemptMs = Number.POSITIVE_INFINITY;
      return;
    }
    pending.attempts += 1;
    pending.nextAttemptMs = nowMs + upstream.attemptMs;
    this.#send(pending, upstream, 'udp', nowMs);
  }

  /** Tries the next resolver after an error. Fails once all were tried and none may respond. */
  #advance(pending: PendingQuestion<Token>, nowMs: number): void {
    if (!this.#pending.has(pending.key)) return;
    if (pending.attempts < pending.upstreams.length) this.#attempt(pending, nowMs);
    else if (pending.exchanges.length === 0) this.#giveUp(pending, nowMs);
  }

  #timedOut(pending: PendingQuestion<Token>, nowMs: number): void {
    pending.exchanges.at(-1)?.upstream.failed();
    this.#deps.count('upstream_timeouts');
    this.#attempt(pending, nowMs);
  }

  #send(
    pending: PendingQuestion<Token>,
    upstream: Upstream,
    transport: 'udp' | 'tcp',
    nowMs: number,
  ): void {
    const [oldest] = pending.exchanges;
    if (oldest !== undefined && pending.exchanges.length >= EXCHANGES_MAX) this.#end(oldest);
    const [high = 0, low = 0] = this.#deps.random.bytes(2);
    const queryId = (high << 8) | low;
    const id = ++this.#lastExchange;
    const exchange = { id, queryId, pending, upstream, transport, sentAtMs: nowMs };
    upstream.queried(nowMs);
    pending.exchanges.push(exchange);
    this.#exchanges.set(id, exchange);
    this.#deps.count(transport === 'udp' ? 'upstream_queries_udp' : 'upstream_queries_tcp');
    const bytes = upstreamQuery(queryId, pending.query.questionBytes, upstream.hasEdns);
    const { address, port } = upstream;
    const to = { address, port };
    this.#effects.push({ kind: 'send', exchange: id, transport, upstream: to, bytes });
  }

  #end(exchange: Exchange<Token>): void {
    const { exchanges } = exchange.pending;
    const at = exchanges.indexOf(exchange);
    if (at >= 0) exchanges.splice(at, 1);
    this.#exchanges.delete(exchange.id);
    this.#effects.push({ kind: 'end', exchange: exchange.id });
  }

  #finish(pending: PendingQuestion<Token>, answer: UpstreamAnswer, nowMs: number): void {
    this.#forget(pending);
    this.#failures.delete(pending.key);
    this.#cache.put(pending.key, answer, nowMs);
    for (const waiting of pending.waiting) this.#reply(waiting, answer, (seconds) => seconds);
  }

  /** Ends a lookup and caches its failure. Clients get a stale response, if any, or an error. */
  #giveUp(pending: PendingQuestion<Token>, nowMs: number): void {
    this.#forget(pending);
    this.#failures.delete(pending.key);
    this.#failures.set(pending.key, nowMs);
    for (const oldest of this.#failures.keys()) {
      if (this.#failures.size <= FAILURES_MAX) break;
      this.#failures.delete(oldest);
    }
    this.#releaseStale(pending, nowMs);
    const { refusal } = pending;
    for (const waiting of pending.waiting) this.#fail(waiting, refusal?.rcode);
  }

  /** Sends the stale response, if there is one, to all waiting clients. */
  #releaseStale(pending: PendingQuestion<Token>, nowMs: number): void {
    if (pending.waiting.length === 0) return;
    const cached = this.#cache.get(pending.key, nowMs);
    if (cached === undefined) return;
    for (const waiting of pending.waiting.splice(0)) this.#replyStale(waiting, cached.answer);
  }

  #forget(pending: PendingQuestion<Token>): void {
    this.#pending.delete(pending.key);
    for (const exchange of [...pending.exchanges]) this.#end(exchange);
    const left = (this.#clients.get(pending.client) ?? 1) - 1;
    if (left > 0) this.#clients.set(pending.client, left);
    else this.#clients.delete(pending.client);
  }

  #replyStale(waiting: WaitingQuery<Token>, answer: UpstreamAnswer): void {
    this.#deps.count('cache_stale');
    this.#reply(waiting, answer, () => STALE_TTL_SECONDS);
  }

  #reply(
    { query, token }: WaitingQuery<Token>,
    answer: UpstreamAnswer,
    ttl: (seconds: number) => number,
  ): void {
    const bytes = answerFor(answer, query, ttl);
    this.#effects.push({ kind: 'reply', token, bytes, rcode: answer.rcode });
  }

  #fail({ query, token }: WaitingQuery<Token>, upstreamRcode?: number): void {
    // Pass REFUSED on: the resolver does not serve the name, so the client need not retry.
    const rcode = upstreamRcode === RCODE.refused ? RCODE.refused : RCODE.servFail;
    this.#effects.push({ kind: 'reply', token, bytes: this.#deps.failure(query, rcode), rcode });
  }

  #take(): readonly ForwardEffect<Token>[] {
    const effects = this.#effects;
    this.#effects = [];
    return effects;
  }
}
