import type { Random } from '../core/capabilities.ts';
import { AnswerCache } from './answer-cache.ts';
import { nameKey } from './name.ts';
import { RCODE } from './protocol.ts';
import { type Query, upstreamQuery } from './query.ts';
import { answerFor, readUpstreamAnswer, type UpstreamAnswer } from './upstream-answer.ts';
import { type Upstream, type UpstreamAddress, Upstreams } from './upstreams.ts';

/** Questions that others are asked at a time, and of one client among them. Our own bounds. */
export const QUESTIONS_MAX = 2_048;
export const QUESTIONS_PER_CLIENT_MAX = 1_024;
/** Queries that wait for the answer to one question. */
const WAITING_MAX = 256;
/** Time until a question is given up: Docker's resolver waits for 4 s, the C library for 5 s. */
const PATIENCE_MS = 3_500;
/** Time until an answer whose time is over is given instead (RFC 8767 section 5). */
const STALE_AFTER_MS = 1_800;
/** TTL of such an answer, and how long nobody is asked again where nobody answered (the same). */
const STALE_TTL_SECONDS = 30;
const STALE_RECHECK_MS = 30_000;
/** How long a question that nobody answered is not asked again (RFC 9520 section 3.2: at least 1 s). */
const FAILURE_MS = 1_000;
/** Questions that are remembered as failed. */
const FAILURES_MAX = 4_096;
/** Servers that are asked one question, the same one again included. */
const ATTEMPTS_MAX = 5;
/** Of those, how many may still answer: what was asked earlier is given up. */
const EXCHANGES_MAX = 3;

/** What a client waits with: what its caller wants back with the answer. */
export interface Waiting<Token> {
  readonly query: Query;
  /** His address. */
  readonly client: string;
  readonly token: Token;
}

/** What the caller must do, in this order. */
export type ForwardEffect<Token> =
  /** Send the answer to who waits. */
  | {
      readonly kind: 'reply';
      readonly token: Token;
      readonly bytes: Uint8Array;
      readonly rcode: number;
    }
  /** Send a query from a port of its own, or on a connection of its own; and report what comes of it. */
  | {
      readonly kind: 'send';
      readonly exchange: number;
      readonly transport: 'udp' | 'tcp';
      readonly upstream: UpstreamAddress;
      readonly bytes: Uint8Array;
    }
  /** Close what it was sent from. */
  | { readonly kind: 'end'; readonly exchange: number }
  /** Say that a server asks us what we ask it. */
  | { readonly kind: 'loop'; readonly upstream: UpstreamAddress };

/** What a {@link Forwarder} needs. */
export interface ForwarderDeps {
  readonly random: Random;
  /** Makes an answer without records. */
  readonly failure: (query: Query, rcode: number) => Uint8Array;
  readonly count: (name: ForwardCounter, by?: number) => void;
}

/** What a forwarder counts. */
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

/** A question that others are being asked. */
interface Asked<Token> {
  readonly key: string;
  readonly query: Query;
  readonly client: string;
  readonly startMs: number;
  /** BOUNDED by {@link WAITING_MAX}. */
  readonly waiting: Waiting<Token>[];
  /** Oldest first. BOUNDED by {@link EXCHANGES_MAX}. */
  readonly exchanges: Exchange<Token>[];
  readonly upstreams: readonly Upstream[];
  attempts: number;
  nextAttemptMs: number;
  /** The last answer that says that its server could not tell. */
  refusal: UpstreamAnswer | undefined;
}

/** A query that is under way. */
interface Exchange<Token> {
  readonly id: number;
  readonly queryId: number;
  readonly asked: Asked<Token>;
  readonly upstream: Upstream;
  readonly transport: 'udp' | 'tcp';
  readonly sentAtMs: number;
}

/**
 * Asks other servers, and remembers what they say. A question that is asked already is not asked again: so
 * many clients cost one query, and a server that asks us in turn gets no further than that.
 *
 * BOUNDED by {@link QUESTIONS_MAX} questions, {@link WAITING_MAX} clients for each, and the cache's bounds.
 */
export class Forwarder<Token> {
  readonly #deps: ForwarderDeps;
  readonly #upstreams = new Upstreams();
  readonly #cache = new AnswerCache();
  readonly #asked = new Map<string, Asked<Token>>();
  readonly #exchanges = new Map<number, Exchange<Token>>();
  /** Questions by the client that asked first. */
  readonly #clients = new Map<string, number>();
  /** When questions failed, the oldest first. BOUNDED by {@link FAILURES_MAX}. */
  readonly #failures = new Map<string, number>();
  #effects: ForwardEffect<Token>[] = [];
  #lastExchange = 0;

  constructor(deps: ForwarderDeps) {
    this.#deps = deps;
  }

  /** Replaces the servers. Others may say something else: what is remembered goes. */
  setUpstreams(upstreams: readonly UpstreamAddress[]): void {
    if (!this.#upstreams.set(upstreams)) return;
    this.#cache.clear();
    this.#failures.clear();
  }

  /** Questions that wait for others: while there are any, {@link Forwarder.tick} is due. */
  get questions(): number {
    return this.#asked.size;
  }

  get cacheSize(): { readonly entries: number; readonly bytes: number } {
    return { entries: this.#cache.size, bytes: this.#cache.bytes };
  }

  /** Answers a query, at once or later. */
  ask(waiting: Waiting<Token>, nowMs: number): readonly ForwardEffect<Token>[] {
    const { name, type } = waiting.query.question;
    const key = `${type} ${nameKey(name)}`;
    const cached = this.#cache.get(key, nowMs);
    const failedAtMs = this.#failures.get(key) ?? Number.NEGATIVE_INFINITY;
    const known = this.#asked.get(key);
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

  /** Takes what came in for an exchange. */
  received(exchangeId: number, bytes: Uint8Array, nowMs: number): readonly ForwardEffect<Token>[] {
    const exchange = this.#exchanges.get(exchangeId);
    if (exchange === undefined) return [];
    const { asked, upstream } = exchange;
    const answer = readUpstreamAnswer(bytes, exchange.queryId, asked.query.question);
    if (answer === undefined) {
      this.#deps.count('upstream_mismatched'); // forged, late or broken: the right one may still come
      return [];
    }
    this.#end(exchange);
    this.#deps.count('upstream_answers');
    this.#deps.count('upstream_seconds', (nowMs - exchange.sentAtMs) / 1_000);
    const isUseful = answer.rcode === RCODE.noError || answer.rcode === RCODE.nxDomain;
    if (isUseful) upstream.answered(nowMs - exchange.sentAtMs);
    if (isUseful && answer.isTruncated && exchange.transport === 'udp') {
      this.#send(asked, upstream, 'tcp', nowMs);
    } else if (isUseful) this.#finish(asked, answer, nowMs);
    else if (answer.rcode === RCODE.formErr && upstream.hasEdns) {
      upstream.hasEdns = false; // RFC 6891 section 7: a server from before EDNS
      this.#send(asked, upstream, 'udp', nowMs);
    } else {
      asked.refusal = answer;
      this.#advance(asked, nowMs);
    }
    return this.#take();
  }

  /** Takes that an exchange can come to nothing: nothing listens there, or the connection was closed. */
  failed(exchangeId: number, nowMs: number): readonly ForwardEffect<Token>[] {
    const exchange = this.#exchanges.get(exchangeId);
    if (exchange === undefined) return [];
    this.#end(exchange);
    this.#deps.count('upstream_failures');
    exchange.upstream.failed();
    this.#advance(exchange.asked, nowMs);
    return this.#take();
  }

  /** Does what is due by now. To be called every 50 ms or so while there are {@link Forwarder.questions}. */
  tick(nowMs: number): readonly ForwardEffect<Token>[] {
    for (const asked of [...this.#asked.values()]) {
      if (nowMs >= asked.startMs + PATIENCE_MS) this.#giveUp(asked, nowMs);
      else {
        if (nowMs >= asked.startMs + STALE_AFTER_MS) this.#releaseStale(asked, nowMs);
        if (nowMs >= asked.nextAttemptMs) this.#timedOut(asked, nowMs);
      }
    }
    return this.#take();
  }

  #begin(key: string, waiting: Waiting<Token>, nowMs: number): void {
    const { client, query } = waiting;
    const upstreams = this.#upstreams.order(nowMs);
    const ofClient = this.#clients.get(client) ?? 0;
    if (this.#asked.size >= QUESTIONS_MAX || ofClient >= QUESTIONS_PER_CLIENT_MAX) {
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
    const asked: Asked<Token> = {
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
    this.#asked.set(key, asked);
    this.#attempt(asked, nowMs);
    const probed = this.#upstreams.toProbe(first, nowMs);
    if (probed !== undefined) this.#send(asked, probed, 'udp', nowMs);
  }

  #join(asked: Asked<Token>, waiting: Waiting<Token>, nowMs: number): void {
    const returned = asked.exchanges.find(({ upstream }) => upstream.address === waiting.client);
    if (returned?.upstream.returned(nowMs) === true) {
      this.#deps.count('upstream_loops');
      this.#effects.push({ kind: 'loop', upstream: returned.upstream });
    }
    if (asked.waiting.length >= WAITING_MAX) {
      this.#deps.count('forward_refused_full');
      this.#fail(waiting);
      return;
    }
    this.#deps.count('forward_shared');
    asked.waiting.push(waiting);
  }

  /** Asks the next server; after the last one the first again. */
  #attempt(asked: Asked<Token>, nowMs: number): void {
    const upstream = asked.upstreams[asked.attempts % asked.upstreams.length];
    if (upstream === undefined || asked.attempts >= ATTEMPTS_MAX) {
      asked.nextAttemptMs = Number.POSITIVE_INFINITY;
      return;
    }
    asked.attempts += 1;
    asked.nextAttemptMs = nowMs + upstream.attemptMs;
    this.#send(asked, upstream, 'udp', nowMs);
  }

  /** A server said that it cannot answer: on to the next one, or to the end if that was the last. */
  #advance(asked: Asked<Token>, nowMs: number): void {
    if (!this.#asked.has(asked.key)) return;
    if (asked.attempts < asked.upstreams.length) this.#attempt(asked, nowMs);
    else if (asked.exchanges.length === 0) this.#giveUp(asked, nowMs);
  }

  #timedOut(asked: Asked<Token>, nowMs: number): void {
    asked.exchanges.at(-1)?.upstream.failed();
    this.#deps.count('upstream_timeouts');
    this.#attempt(asked, nowMs);
  }

  #send(asked: Asked<Token>, upstream: Upstream, transport: 'udp' | 'tcp', nowMs: number): void {
    const [oldest] = asked.exchanges;
    if (oldest !== undefined && asked.exchanges.length >= EXCHANGES_MAX) this.#end(oldest);
    const [high = 0, low = 0] = this.#deps.random.bytes(2);
    const queryId = (high << 8) | low;
    const id = ++this.#lastExchange;
    const exchange = { id, queryId, asked, upstream, transport, sentAtMs: nowMs };
    upstream.asked(nowMs);
    asked.exchanges.push(exchange);
    this.#exchanges.set(id, exchange);
    this.#deps.count(transport === 'udp' ? 'upstream_queries_udp' : 'upstream_queries_tcp');
    const bytes = upstreamQuery(queryId, asked.query.questionBytes, upstream.hasEdns);
    const { address, port } = upstream;
    const to = { address, port };
    this.#effects.push({ kind: 'send', exchange: id, transport, upstream: to, bytes });
  }

  #end(exchange: Exchange<Token>): void {
    const { exchanges } = exchange.asked;
    const at = exchanges.indexOf(exchange);
    if (at >= 0) exchanges.splice(at, 1);
    this.#exchanges.delete(exchange.id);
    this.#effects.push({ kind: 'end', exchange: exchange.id });
  }

  #finish(asked: Asked<Token>, answer: UpstreamAnswer, nowMs: number): void {
    this.#forget(asked);
    this.#failures.delete(asked.key);
    this.#cache.put(asked.key, answer, nowMs);
    for (const waiting of asked.waiting) this.#reply(waiting, answer, (seconds) => seconds);
  }

  /** Nobody could answer. */
  #giveUp(asked: Asked<Token>, nowMs: number): void {
    this.#forget(asked);
    this.#failures.delete(asked.key);
    this.#failures.set(asked.key, nowMs);
    for (const oldest of this.#failures.keys()) {
      if (this.#failures.size <= FAILURES_MAX) break;
      this.#failures.delete(oldest);
    }
    this.#releaseStale(asked, nowMs);
    const { refusal } = asked;
    for (const waiting of asked.waiting) this.#fail(waiting, refusal?.rcode);
  }

  /** Gives who waits the answer whose time is over, if there is one. */
  #releaseStale(asked: Asked<Token>, nowMs: number): void {
    if (asked.waiting.length === 0) return;
    const cached = this.#cache.get(asked.key, nowMs);
    if (cached === undefined) return;
    for (const waiting of asked.waiting.splice(0)) this.#replyStale(waiting, cached.answer);
  }

  #forget(asked: Asked<Token>): void {
    this.#asked.delete(asked.key);
    for (const exchange of [...asked.exchanges]) this.#end(exchange);
    const left = (this.#clients.get(asked.client) ?? 1) - 1;
    if (left > 0) this.#clients.set(asked.client, left);
    else this.#clients.delete(asked.client);
  }

  #replyStale(waiting: Waiting<Token>, answer: UpstreamAnswer): void {
    this.#deps.count('cache_stale');
    this.#reply(waiting, answer, () => STALE_TTL_SECONDS);
  }

  #reply(
    { query, token }: Waiting<Token>,
    answer: UpstreamAnswer,
    ttl: (seconds: number) => number,
  ): void {
    const bytes = answerFor(answer, query, ttl);
    this.#effects.push({ kind: 'reply', token, bytes, rcode: answer.rcode });
  }

  #fail({ query, token }: Waiting<Token>, upstreamRcode?: number): void {
    // REFUSED is what a server says of names that are not its own: who asks need not ask it again.
    const rcode = upstreamRcode === RCODE.refused ? RCODE.refused : RCODE.servFail;
    this.#effects.push({ kind: 'reply', token, bytes: this.#deps.failure(query, rcode), rcode });
  }

  #take(): readonly ForwardEffect<Token>[] {
    const effects = this.#effects;
    this.#effects = [];
    return effects;
  }
}
