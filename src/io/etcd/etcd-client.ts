import { setTimeout as delay } from 'node:timers/promises';
import type { Metadata } from '@grpc/grpc-js';
import type { Log } from '../../core/capabilities.ts';
import { StoreError } from '../../core/store-error.ts';
import { SYSTEM_CLOCK } from '../system.ts';
import { EtcdCredentials, type EtcdUser } from './etcd-credentials.ts';
import {
  EtcdEndpoint,
  type EtcdRpc,
  type EtcdStream,
  type EtcdTls,
  loadEtcdRpc,
} from './etcd-endpoint.ts';
import {
  asFailure,
  EtcdError,
  type EtcdRefusal,
  failureReason,
  judgeFailure,
  mayBeDone,
  type RpcFailure,
} from './etcd-error.ts';
import type { EtcdMember, EtcdStatus, Int64, UnaryMethods } from './etcd-protocol.ts';
import { EtcdWatch, type EtcdWatchOptions } from './etcd-watch.ts';

/** How long a call may take with all its attempts: longer than etcd needs for a new leader, some 3 s. */
const TIMEOUT_MS = 10_000;
/**
 * A member that is silent for so long is left for another one; twice as long in the next round. What a member has
 * handed to a leader that just died is never answered: that is found out so, while the others elect the next one.
 */
const ATTEMPT_TIMEOUT_MS = 500;
/** A round of attempts asks all members, and one or two of them more than once. */
const ROUND_ATTEMPTS_MIN = 3;
const ROUND_PAUSE_MS = 100;
/** How long one member has for a question to it alone. */
const SINGLE_TIMEOUT_MS = 1_000;

export interface EtcdClientOptions {
  /** `https://HOST:PORT`, `http://HOST:PORT` or `unix:/PATH`; members of one cluster. At least one. */
  readonly endpoints: readonly string[];
  readonly tls?: EtcdTls;
  readonly credentials?: EtcdUser;
  /** Sentence that errors end with while no member knows a leader. */
  readonly quorumAdvice?: string | undefined;
  readonly log: Log;
  /** How long a call may take with all its attempts; 10 s. */
  readonly timeoutMs?: number;
}

/** How a call is made. */
export interface CallOptions {
  /** Instead of the client's. */
  readonly timeoutMs?: number;
  /** How much longer than others a large request may take. */
  readonly extraMs?: number;
  /** An attempt failed, and may have taken effect nevertheless. */
  readonly onLost?: () => void;
}

interface Attempt {
  readonly endpoint: EtcdEndpoint;
  readonly metadata: Metadata;
  readonly timeoutMs: number;
}

/**
 * A client of an etcd cluster. It talks to one member, and goes on to the next one when that is silent, has no
 * leader or is gone. A call may have taken effect more than once, or though it failed: requests must be such
 * that this does no harm.
 */
export class EtcdClient {
  readonly #rpc: EtcdRpc;
  readonly #options: EtcdClientOptions;
  readonly #endpoints: readonly EtcdEndpoint[];
  #current = 0;
  readonly #credentials: EtcdCredentials;
  /** BOUNDED by the callers, each of which ends its own. */
  readonly #watches = new Set<EtcdWatch>();
  #isClosed = false;

  /**
   * Makes a client. It connects with its first call.
   *
   * @throws {RangeError} if an endpoint is malformed or there is none
   */
  static async open(options: EtcdClientOptions): Promise<EtcdClient> {
    return new EtcdClient(await loadEtcdRpc(), options);
  }

  private constructor(rpc: EtcdRpc, options: EtcdClientOptions) {
    if (options.endpoints.length === 0) {
      throw new RangeError('Cannot use etcd without an endpoint: expected at least one');
    }
    this.#rpc = rpc;
    this.#options = options;
    this.#credentials = new EtcdCredentials(rpc, options.credentials);
    this.#endpoints = options.endpoints.map((url) => new EtcdEndpoint(rpc, url, options.tls));
  }

  /** The endpoints, as they were given. */
  get endpoints(): readonly string[] {
    return this.#options.endpoints;
  }

  /**
   * Makes a call, with as many members and as often as it takes in its time.
   *
   * @throws {StoreError} STORE_NO_QUORUM if no member could do it in time, STORE_CLOSED
   * @throws {EtcdError} if etcd refuses the request
   */
  call<M extends keyof UnaryMethods>(
    method: M,
    request: UnaryMethods[M]['request'],
    options: CallOptions = {},
  ): Promise<UnaryMethods[M]['response']> {
    return this.#try(options, (attempt) => attempt.endpoint.call(method, request, attempt));
  }

  /**
   * The same of one endpoint alone, without further attempts.
   *
   * @param url - One of {@link EtcdClient.endpoints}.
   */
  async callAt<M extends keyof UnaryMethods>(
    url: string,
    method: M,
    request: UnaryMethods[M]['request'],
    timeoutMs: number = SINGLE_TIMEOUT_MS,
  ): Promise<UnaryMethods[M]['response']> {
    const endpoint = this.#endpoints.find((each) => each.url === url);
    if (endpoint === undefined) {
      throw new RangeError(`Cannot ask ${url}: expected one of ${this.endpoints.join(', ')}`);
    }
    for (let attempt = 1; ; attempt += 1) {
      try {
        const metadata = await this.#credentials.metadata(endpoint, timeoutMs);
        return await endpoint.call(method, request, { metadata, timeoutMs });
      } catch (error) {
        const verdict = judgeFailure(asFailure(error));
        if (verdict === 'token' && attempt === 1 && this.#credentials.renew()) continue;
        if (verdict !== 'pass') throw refusal(verdict, error);
        const reason = `etcd does not answer at ${url} (${failureReason(asFailure(error))})`;
        throw new StoreError({ code: 'STORE_NO_QUORUM', reason }, { cause: error });
      }
    }
  }

  /**
   * Renews a lease.
   *
   * @returns whether it still exists
   * @throws {StoreError} STORE_NO_QUORUM if no member could do it in time, STORE_CLOSED
   */
  renewLease(id: Int64, timeoutMs: number): Promise<boolean> {
    return this.#try({ timeoutMs }, async (attempt) => {
      const stream = attempt.endpoint.stream('Lease/LeaseKeepAlive', attempt.metadata);
      const { promise, resolve, reject } = Promise.withResolvers<boolean>();
      const timer = setTimeout(() => reject(SILENT), attempt.timeoutMs);
      stream.on('data', ({ TTL }) => resolve(TTL !== '0' && !TTL.startsWith('-')));
      stream.on('error', reject);
      stream.on('end', () => reject(SILENT));
      stream.write({ ID: id });
      try {
        return await promise;
      } finally {
        clearTimeout(timer);
        stream.cancel();
      }
    });
  }

  /**
   * Starts a watch, which goes on where it was after whatever happens to connections and members.
   *
   * @returns a function that ends it
   * @throws {StoreError} STORE_CLOSED
   */
  watch(options: EtcdWatchOptions): () => void {
    this.#checkOpen();
    const owners = new WeakMap<EtcdStream<'Watch/Watch'>, EtcdEndpoint>();
    const source = {
      open: async (): Promise<EtcdStream<'Watch/Watch'>> => {
        const endpoint = this.#endpoint();
        const metadata = await this.#credentials.metadata(endpoint, SINGLE_TIMEOUT_MS);
        metadata.set('hasleader', 'true'); // a member that lost the others would be silent
        const stream = endpoint.stream('Watch/Watch', metadata);
        owners.set(stream, endpoint);
        return stream;
      },
      lost: (stream: EtcdStream<'Watch/Watch'>): void => {
        this.#credentials.renew(); // they may be what is wrong
        const endpoint = owners.get(stream);
        if (endpoint !== undefined) this.#leave(endpoint);
      },
    };
    const watch = new EtcdWatch(source, options);
    this.#watches.add(watch);
    return () => {
      this.#watches.delete(watch);
      watch.end();
    };
  }

  /** Ends watches and connections. */
  close(): void {
    this.#isClosed = true;
    for (const watch of this.#watches) watch.end();
    this.#watches.clear();
    for (const endpoint of this.#endpoints) endpoint.close();
  }

  async #try<T>(
    { timeoutMs = this.#options.timeoutMs ?? TIMEOUT_MS, extraMs = 0, onLost }: CallOptions,
    work: (attempt: Attempt) => Promise<T>,
  ): Promise<T> {
    const deadlineMs = SYSTEM_CLOCK.nowMs() + timeoutMs + extraMs;
    const roundAttempts = Math.max(ROUND_ATTEMPTS_MIN, this.#endpoints.length);
    let limitMs = ATTEMPT_TIMEOUT_MS + extraMs;
    for (let attempt = 1; ; attempt += 1) {
      this.#checkOpen();
      const endpoint = this.#endpoint();
      try {
        const leftMs = Math.max(1, Math.min(limitMs, deadlineMs - SYSTEM_CLOCK.nowMs()));
        const metadata = await this.#credentials.metadata(endpoint, leftMs);
        return await work({ endpoint, metadata, timeoutMs: leftMs });
      } catch (error) {
        const failure = asFailure(error);
        if (mayBeDone(failure)) onLost?.();
        this.#checkOpen();
        const verdict = judgeFailure(failure);
        if (verdict === 'pass') this.#leave(endpoint);
        else if (verdict !== 'token' || !this.#credentials.renew()) throw refusal(verdict, error);
        if (SYSTEM_CLOCK.nowMs() >= deadlineMs) throw await this.#outage(failure);
      }
      if (attempt % roundAttempts > 0) continue;
      limitMs *= 2;
      await delay(Math.max(0, Math.min(ROUND_PAUSE_MS, deadlineMs - SYSTEM_CLOCK.nowMs())));
    }
  }

  #endpoint(): EtcdEndpoint {
    return this.#endpoints[this.#current] as EtcdEndpoint;
  }

  /** Goes on to the next member, unless somebody else did. Watches of this one come along. */
  #leave(endpoint: EtcdEndpoint): void {
    if (endpoint !== this.#endpoint() || this.#endpoints.length === 1) return;
    this.#current = (this.#current + 1) % this.#endpoints.length;
    this.#options.log.debug(
      { from: endpoint.url, to: this.#endpoint().url },
      'leaving an etcd member',
    );
    for (const watch of this.#watches) watch.reopen();
  }

  /** Asks around why nothing works. */
  async #outage(failure: RpcFailure): Promise<StoreError> {
    const ask = async (endpoint: EtcdEndpoint): Promise<EndpointState> => {
      const { url } = endpoint;
      try {
        const options = { metadata: new this.#rpc.grpc.Metadata(), timeoutMs: SINGLE_TIMEOUT_MS };
        return { url, status: await endpoint.call('Maintenance/Status', {}, options) };
      } catch (error) {
        return { url, reason: failureReason(asFailure(error)) };
      }
    };
    const states = await Promise.all(this.#endpoints.map(ask));
    const answering = states.find(({ status }) => status !== undefined)?.url;
    const { members } =
      answering === undefined
        ? { members: [] }
        : await this.callAt(answering, 'Cluster/MemberList', {}).catch(() => ({ members: [] }));
    const outage = describeOutage(states, members, failureReason(failure));
    const { quorumAdvice } = this.#options;
    const isLeaderless = states.every(({ status }) => (status?.leader ?? '0') === '0');
    const reason =
      isLeaderless && quorumAdvice !== undefined ? `${outage}. ${quorumAdvice}` : outage;
    return new StoreError({ code: 'STORE_NO_QUORUM', reason }, { cause: failure });
  }

  #checkOpen(): void {
    if (this.#isClosed) throw new StoreError({ code: 'STORE_CLOSED' });
  }
}

/** For streams, whose answers have no deadline of their own. */
const SILENT = Object.assign(new Error('no answer in time'), {
  code: 4, // DEADLINE_EXCEEDED
  details: 'no answer in time',
});

function refusal(verdict: EtcdRefusal | 'token', cause: unknown): EtcdError {
  const code = verdict === 'token' ? 'DENIED' : verdict;
  return new EtcdError(code, `etcd refuses it: ${failureReason(asFailure(cause))}`, { cause });
}

/** What one endpoint said to a question that needs no other member; `status` is absent if it said nothing. */
export interface EndpointState {
  readonly url: string;
  readonly status?: EtcdStatus;
  /** Why it said nothing. */
  readonly reason?: string;
}

/**
 * Why etcd cannot be used, for people: the end of a sentence.
 *
 * @param members - Empty if nobody could tell.
 * @param lastReason - What the last call failed of, for when nothing else is wrong.
 */
export function describeOutage(
  endpoints: readonly EndpointState[],
  members: readonly EtcdMember[],
  lastReason: string,
): string {
  const answering = endpoints.filter(({ status }) => status !== undefined);
  const silent = endpoints
    .filter(({ status }) => status === undefined)
    .map(({ url, reason }) => `${url} (${reason})`)
    .join(', ');
  if (answering.length === 0) return `etcd does not answer at ${silent}`;
  const urls = answering.map(({ url }) => url).join(', ');
  const parts = [
    problemOf(answering, endpoints.length, members) ?? `etcd did not do it in time (${lastReason})`,
    `${urls} ${answering.length === 1 ? 'answers' : 'answer'}`,
    ...(silent === '' ? [] : [`no answer from ${silent}`]),
  ];
  return parts.join(', ');
}

/** What is wrong with the cluster; undefined if it has a leader. */
function problemOf(
  answering: readonly EndpointState[],
  asked: number,
  members: readonly EtcdMember[],
): string | undefined {
  const voters = members.filter(({ isLearner }) => !isLearner).length;
  const needed = Math.floor(voters / 2) + 1;
  // Members believe for a while in a leader that is dead or alone: who answers counts, if all were asked.
  const isTooFew = answering.length < needed;
  if (!isTooFew || asked < members.length) {
    const ids = answering.map(({ status }) => status?.header.memberId);
    const leader = answering.map(({ status }) => status?.leader).find((id) => id !== '0');
    if (leader !== undefined && (asked < members.length || ids.includes(leader))) return undefined;
  }
  return isTooFew
    ? `etcd has no leader: need ${needed} of ${voters} members`
    : 'etcd has no leader at the moment';
}
