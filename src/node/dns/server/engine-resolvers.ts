import { randomInt } from 'node:crypto';
import { isIPv6 } from 'node:net';
import { nameKey } from '../../../dns/name.ts';
import { RCODE } from '../../../dns/protocol.ts';
import { type Query, upstreamQuery } from '../../../dns/query.ts';
import { readUpstreamAnswer, type UpstreamAnswer } from '../../../dns/upstream-answer.ts';
import { ENGINE_RESOLVER, ENGINE_RESOLVER_MARK } from '../../../io/docker/embedded-dns.ts';
import { openSocketIn } from '../../../io/linux/run-in-netns.ts';
import { type UpstreamDelegate, UpstreamSockets } from './upstream-sockets.ts';

const DNS_PORT = 53;
/** Maximum number of pending queries, in total and per container. */
const QUESTIONS_MAX = 1_024;
const QUESTIONS_PER_CONTAINER_MAX = 256;
/** Time for all servers of a query. glibc waits 5 s, and Docker tries its next upstream after 4 s. */
const ANSWER_TIMEOUT_MS = 4_800;

export interface EngineResolver {
  readonly netnsPath: string;
  /** Names on the container's non-weft networks. For these, Docker's response takes precedence. */
  readonly engineNames: readonly string[];
  /**
   * Present if Docker's server forwards to weft's, and so cannot resolve outside names. Lists the
   * container's own name servers for these names. If it is empty, weft's upstreams apply.
   */
  readonly upstreams?: readonly string[];
}

interface Question {
  /** IP address of the container that sent the DNS query. */
  readonly client: string;
  readonly resolver: Resolver;
  readonly query: Query;
  readonly queryId: number;
  readonly done: (answer: UpstreamAnswer | undefined) => void;
  readonly isRecursive: boolean;
  /** Time that each server has. */
  readonly timeoutMs: number;
  /** Server that is being asked, followed by those to ask if it fails. */
  servers: readonly string[];
  timeout?: NodeJS.Timeout;
  transport: 'udp' | 'tcp';
  exchange: number;
}

interface Resolver extends Omit<EngineResolver, 'engineNames'> {
  readonly engineNames: ReadonlySet<string>;
}

/**
 * Client of the containers' other DNS servers, for names that weft does not serve: Docker's embedded
 * server, and those of the setting `dns`. Their responses and the routes to them depend on the
 * container's networks, so each query is sent from the container's network namespace.
 *
 * Memory use is BOUNDED by {@link QUESTIONS_MAX} pending queries and the number of containers on
 * this host.
 */
export class EngineResolvers implements UpstreamDelegate {
  readonly #sockets = new UpstreamSockets(this);
  /** Resolvers by the address from which their container queries weft. */
  readonly #resolvers = new Map<string, Resolver>();
  /** Pending queries, keyed by an internal sequence number. */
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
    return this.#resolvers.get(client)?.engineNames.has(nameKey(name)) === true;
  }

  /** Checks whether a container has name servers of its own, which no other upstream may replace. */
  hasOwnServers(client: string): boolean {
    return (this.#resolvers.get(client)?.upstreams?.length ?? 0) > 0;
  }

  /** Returns the servers to ask for a container's name, in turn. With none, weft's upstreams apply. */
  serversFor(client: string, name: string): readonly string[] {
    const resolver = this.#resolvers.get(client);
    if (resolver === undefined) return [];
    const { upstreams } = resolver;
    return upstreams === undefined || this.isEngineName(client, name)
      ? [ENGINE_RESOLVER]
      : upstreams;
  }

  /** Calls `done` once, asynchronously: with undefined if the last server is unreachable or silent. */
  ask(client: string, query: Query, done: Question['done']): void {
    const resolver = this.#resolvers.get(client);
    const waiting = this.#waiting.get(client) ?? 0;
    const isFull = this.#questions.size >= QUESTIONS_MAX || waiting >= QUESTIONS_PER_CONTAINER_MAX;
    if (resolver === undefined || isFull) {
      setImmediate(done, undefined);
      return;
    }
    this.#waiting.set(client, waiting + 1);
    const servers = this.serversFor(client, query.question.name);
    const question: Question = {
      client,
      resolver,
      query,
      done,
      queryId: randomInt(0x1_0000),
      transport: 'udp',
      exchange: 0,
      servers,
      // Docker passes the flag on. A query that it returns to weft thus ends there.
      isRecursive: resolver.upstreams === undefined || servers[0] !== ENGINE_RESOLVER,
      timeoutMs: ANSWER_TIMEOUT_MS / servers.length,
    };
    this.#begin(question);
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

  #begin(question: Question): void {
    question.transport = 'udp';
    question.timeout = setTimeout(() => this.#finish(question, undefined), question.timeoutMs);
    this.#send(question);
  }

  #send(question: Question): void {
    const { transport, queryId, query, resolver, isRecursive } = question;
    const [address = ENGINE_RESOLVER] = question.servers;
    question.exchange = ++this.#lastExchange;
    this.#questions.set(question.exchange, question);
    const bytes = upstreamQuery(queryId, query.questionBytes, true, isRecursive);
    const kind = { transport, isIpv6: isIPv6(address), mark: ENGINE_RESOLVER_MARK };
    this.#sockets.send(question.exchange, transport, { address, port: DNS_PORT }, bytes, () =>
      openSocketIn(resolver.netnsPath, kind),
    );
  }

  #end({ exchange }: Question): void {
    this.#questions.delete(exchange);
    this.#sockets.end(exchange);
  }

  /** Ends the query to a server, and tries the next one unless the response is conclusive. */
  #finish(question: Question, answer: UpstreamAnswer | undefined): void {
    const { client, timeout, done } = question;
    clearTimeout(timeout);
    this.#end(question);
    question.servers = question.servers.slice(1);
    if (!isConclusive(answer) && question.servers.length > 0) {
      this.#begin(question);
      return;
    }
    const left = (this.#waiting.get(client) ?? 1) - 1;
    if (left > 0) this.#waiting.set(client, left);
    else this.#waiting.delete(client);
    done(answer);
  }
}

/** Checks whether a server has found a name or denied it, instead of failing or refusing. */
export function isConclusive(answer: UpstreamAnswer | undefined): answer is UpstreamAnswer {
  return answer?.rcode === RCODE.noError || answer?.rcode === RCODE.nxDomain;
}
