import { randomInt } from 'node:crypto';
import { nameKey } from '../../../dns/name.ts';
import { type Query, upstreamQuery } from '../../../dns/query.ts';
import { readUpstreamAnswer, type UpstreamAnswer } from '../../../dns/upstream-answer.ts';
import { ENGINE_RESOLVER, ENGINE_RESOLVER_MARK } from '../../../io/docker/embedded-dns.ts';
import { openSocketIn } from '../../../io/linux/run-in-netns.ts';
import { type UpstreamDelegate, UpstreamSockets } from './upstream-sockets.ts';

const DNS_PORT = 53;
/** Maximum number of pending queries, in total and per container. */
const QUESTIONS_MAX = 1_024;
const QUESTIONS_PER_CONTAINER_MAX = 256;
/** glibc waits 5 s, and Docker tries its next upstream resolver after 4 s. */
const ANSWER_TIMEOUT_MS = 4_800;

export interface EngineResolver {
  readonly netnsPath: string;
  /** Names on the container's non-weft networks. For these, Docker's response takes precedence. */
  readonly engineNames: readonly string[];
  /**
   * True if Docker's upstream is weft's server. Docker then goes first for every name. weft asks it
   * without the RD flag, which Docker passes on, so that the query cannot loop.
   */
  readonly forwardsToWeft?: boolean;
}

interface Question {
  /** IP address of the container that sent the DNS query. */
  readonly client: string;
  readonly resolver: Resolver;
  readonly query: Query;
  readonly queryId: number;
  readonly done: (answer: UpstreamAnswer | undefined) => void;
  readonly timeout: NodeJS.Timeout;
  transport: 'udp' | 'tcp';
  exchange: number;
}

interface Resolver extends Omit<EngineResolver, 'engineNames'> {
  readonly engineNames: ReadonlySet<string>;
}

/**
 * Client of Docker's embedded DNS servers, for names that weft does not serve. Docker's response
 * depends on the container's networks, so each query is sent from the container's network
 * namespace.
 *
 * Memory use is BOUNDED by {@link QUESTIONS_MAX} pending queries and the number of containers on
 * this host.
 */
export class EngineResolvers implements UpstreamDelegate {
  readonly #sockets = new UpstreamSockets(this);
  /** Resolvers by the address from which their container queries weft. */
  readonly #resolvers = new Map<string, Resolver>();
  /** Pending queries to Docker's embedded DNS servers, keyed by an internal sequence number. */
  readonly #questions = new Map<number, Question>();
  /** Number of pending queries by container address. */
  readonly #waiting = new Map<string, number>();
  #lastExchange = 0;

  /** Registers a container's resolver. Undefined removes it. */
  set(client: string, resolver: EngineResolver | undefined): void {
    if (resolver === undefined) this.#resolvers.delete(client);
    else {
      const engineNames = new Set(resolver.engineNames.map(nameKey));
      this.#resolvers.set(client, { ...resolver, engineNames });
    }
  }

  has(client: string): boolean {
    return this.#resolvers.has(client);
  }

  /** Checks whether Docker's response for a name takes precedence over weft's. */
  isEngineName(client: string, name: string): boolean {
    const resolver = this.#resolvers.get(client);
    return resolver?.forwardsToWeft === true || resolver?.engineNames.has(nameKey(name)) === true;
  }

  /** Calls `done` once, asynchronously: with undefined if the server is unreachable or silent. */
  ask(client: string, query: Query, done: Question['done']): void {
    const resolver = this.#resolvers.get(client);
    const waiting = this.#waiting.get(client) ?? 0;
    const isFull = this.#questions.size >= QUESTIONS_MAX || waiting >= QUESTIONS_PER_CONTAINER_MAX;
    if (resolver === undefined || isFull) {
      setImmediate(done, undefined);
      return;
    }
    this.#waiting.set(client, waiting + 1);
    const question: Question = {
      client,
      resolver,
      query,
      done,
      queryId: randomInt(0x1_0000),
      transport: 'udp',
      exchange: 0,
      timeout: setTimeout(() => this.#finish(question, undefined), ANSWER_TIMEOUT_MS),
    };
    this.#send(question);
  }

  received(exchange: number, bytes: Uint8Array): void {
    const question = this.#questions.get(exchange);
    if (question === undefined) return;
    const { query, queryId, transport } = question;
    const answer = readUpstreamAnswer(bytes, queryId, query.question);
    if (answer === undefined) return; // Ignore an invalid DNS response: a valid one may follow.
    if (answer.isTruncated && transport === 'udp') {
      this.#end(question);
      question.transport = 'tcp';
      this.#send(question);
    } else this.#finish(question, answer);
  }

  exchangeFailed(exchange: number): void {
    const question = this.#questions.get(exchange);
    if (question !== undefined) this.#finish(question, undefined);
  }

  #send(question: Question): void {
    const { transport, queryId, query, resolver } = question;
    question.exchange = ++this.#lastExchange;
    this.#questions.set(question.exchange, question);
    const bytes = upstreamQuery(queryId, query.questionBytes, true, !resolver.forwardsToWeft);
    const to = { address: ENGINE_RESOLVER, port: DNS_PORT };
    this.#sockets.send(question.exchange, transport, to, bytes, () =>
      openSocketIn(resolver.netnsPath, transport, ENGINE_RESOLVER_MARK),
    );
  }

  #end({ exchange }: Question): void {
    this.#questions.delete(exchange);
    this.#sockets.end(exchange);
  }

  #finish(question: Question, answer: UpstreamAnswer | undefined): void {
    const { client, timeout, done } = question;
    clearTimeout(timeout);
    this.#end(question);
    const left = (this.#waiting.get(client) ?? 1) - 1;
    if (left > 0) this.#waiting.set(client, left);
    else this.#waiting.delete(client);
    done(answer);
  }
}
