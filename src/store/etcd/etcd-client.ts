import { setTimeout as delay } from 'node:timers/promises';
import type { Metadata } from '@grpc/grpc-js';
import type { Log } from '../../core/capabilities.ts';
import { REQUEST_ROUND_TRIPS } from '../../core/distance.ts';
import { StoreError } from '../../core/store-error.ts';
import { SYSTEM_CLOCK } from '../../io/system.ts';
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

/** Timeout for all attempts of a call. It exceeds the roughly 3 s of an election in etcd. */
const TIMEOUT_MS = 10_000;
/**
 * Timeout for one attempt of an etcd call, after which the client tries the next member. The
 * timeout doubles after each cycle through the members. Without it, a request forwarded to a failed
 * Raft leader would wait in vain for a response.
 */
const ATTEMPT_TIMEOUT_MS = 500;
/** Attempts before a pause and a doubled timeout. Larger clusters get one per member. */
const ROUND_ATTEMPTS_MIN = 3;
const ROUND_PAUSE_MS = 100;
/** Timeout for a request to one specific etcd member. */
const SINGLE_TIMEOUT_MS = 1_000;

/** Timeout error for streams, whose responses have no gRPC deadline. */
const SILENT = Object.assign(new Error('no answer in time'), {
  code: 4, // gRPC status DEADLINE_EXCEEDED
  details: 'no answer in time',
});

export interface EtcdClientOptions {
  /** Members of one cluster, at least one: `https://HOST:PORT`, `http://…` or `unix:/PATH`. */
  readonly endpoints: readonly string[];
  readonly tls?: EtcdTls;
  readonly credentials?: EtcdUser;
  /** Advice that is appended to error messages while etcd has no leader. */
  readonly quorumAdvice?: string | undefined;
  readonly log: Log;
  /** Timeout for an etcd call, including all attempts. Defaults to 10 s. */
  readonly timeoutMs?: number;
  /** Returns the longest round-trip time to a member, which lengthens each attempt. */
  readonly roundTripMs?: (() => number) | undefined;
}

export interface CallOptions {
  /** Timeout for this call, which overrides the etcd client's default timeout. */
  readonly timeoutMs?: number;
  /** Extra time for a large etcd request, added to the timeouts of the call and of each attempt. */
  readonly extraMs?: number;
  /** Called when an attempt fails with an unknown outcome: etcd may have applied it. */
  readonly onLost?: () => void;
}

interface Attempt {
  readonly endpoint: EtcdEndpoint;
  readonly metadata: Metadata;
  readonly timeoutMs: number;
}

/** Result of a status request, which needs no quorum. `status` is absent without a response. */
export interface EndpointState {
  readonly url: string;
  readonly status?: EtcdStatus;
  /** Reason why the etcd endpoint did not respond. */
  readonly reason?: string;
}

/**
 * Client of an etcd cluster. It uses one member at a time, and fails over when that member is
 * unreachable, unresponsive or leaderless. A call may take effect more than once, or despite an
 * error, so requests must be idempotent.
 */
export class EtcdClient {
  readonly #rpc: EtcdRpc;
  readonly #options: EtcdClientOptions;
  readonly #endpoints: readonly EtcdEndpoint[];
  #current = 0;
  readonly #credentials: EtcdCredentials;
  /** Active watches, BOUNDED by the callers, which each cancel their own. */
  readonly #watches = new Set<EtcdWatch>();
  #isClosed = false;

  /** Connects only at the first call. Throws a RangeError for no endpoint or a malformed one. */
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

  get endpoints(): readonly string[] {
    return this.#options.endpoints;
  }

  get roundTripMs(): number {
    return this.#options.roundTripMs?.() ?? 0;
  }

  /**
   * Time that distance adds to a request. A member may forward the request to its leader on a new
   * connection, and closes that connection if the attempt ends. Short attempts thus never succeed.
   */
  get #distanceMs(): number {
    return REQUEST_ROUND_TRIPS * this.roundTripMs;
  }

  /**
   * Calls a unary gRPC method of etcd. Retries on other members until the timeout expires.
   *
   * @throws {StoreError} STORE_NO_QUORUM if no etcd member completes the request in time
   * @throws {StoreError} STORE_CLOSED if the etcd client is closed
   * @throws {EtcdError} if etcd refuses the request
   */
  call<M extends keyof UnaryMethods>(
    method: M,
    request: UnaryMethods[M]['request'],
    options: CallOptions = {},
  ): Promise<UnaryMethods[M]['response']> {
    return this.#try(options, (attempt) => attempt.endpoint.call(method, request, attempt));
  }

  /** Calls a unary method on one of the {@link endpoints}, without failover. */
  async callAt<M extends keyof UnaryMethods>(
    url: string,
    method: M,
    request: UnaryMethods[M]['request'],
    timeoutMs: number = SINGLE_TIMEOUT_MS + this.#distanceMs,
  ): Promise<UnaryMethods[M]['response']> {
    const endpoint = this.#endpoints.find((each) => each.url === url);
    if (endpoint === undefined) {
      throw new RangeError(`Cannot query ${url}: expected one of ${this.endpoints.join(', ')}`);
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

  /** Returns true if the lease still exists. Throws a `StoreError` as {@link call} does. */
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
   * Starts a watch that resumes at its last revision after a failure. The result cancels it. Throws
   * STORE_CLOSED if the client is closed.
   */
  watch(options: EtcdWatchOptions): () => void {
    this.#checkOpen();
    const owners = new WeakMap<EtcdStream<'Watch/Watch'>, EtcdEndpoint>();
    const source = {
      open: async (): Promise<EtcdStream<'Watch/Watch'>> => {
        const endpoint = this.#endpoint();
        const metadata = await this.#credentials.metadata(endpoint, SINGLE_TIMEOUT_MS);
        metadata.set('hasleader', 'true'); // Without `hasleader`, a partitioned member stalls the watch.
        const stream = endpoint.stream('Watch/Watch', metadata);
        owners.set(stream, endpoint);
        return stream;
      },
      lost: (stream: EtcdStream<'Watch/Watch'>): void => {
        this.#credentials.renew(); // An expired auth token may have broken the watch.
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
    let limitMs = ATTEMPT_TIMEOUT_MS + this.#distanceMs + extraMs;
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

  /**
   * Moves on to the next member with all watches, unless another call has already done so. Skips a
   * member that has been silent since the client left it: attempts grow, so one that hangs would
   * take up the rest of a call while the others already have a new leader.
   */
  #leave(endpoint: EtcdEndpoint): void {
    if (endpoint !== this.#endpoint() || this.#endpoints.length === 1) return;
    endpoint.probe(TIMEOUT_MS);
    do this.#current = (this.#current + 1) % this.#endpoints.length;
    while (this.#endpoint().isSilent && this.#endpoint() !== endpoint);
    if (this.#endpoint() === endpoint) return;
    this.#options.log.debug(
      { from: endpoint.url, to: this.#endpoint().url },
      'switching to another etcd member',
    );
    for (const watch of this.#watches) watch.reopen();
  }

  /** Queries the status of every etcd endpoint and builds an error that explains the outage. */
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

function refusal(verdict: EtcdRefusal | 'token', cause: unknown): EtcdError {
  const code = verdict === 'token' ? 'DENIED' : verdict;
  return new EtcdError(code, `etcd refuses it: ${failureReason(asFailure(cause))}`, { cause });
}

/**
 * Explains why etcd is unavailable, as the end of an error message. `members` is empty if no
 * endpoint returned the list. `lastReason` is reported if the cluster looks healthy.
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
    problemOf(answering, endpoints.length, members) ??
      `etcd did not complete the request in time (${lastReason})`,
    `${urls} ${answering.length === 1 ? 'answers' : 'answer'}`,
    ...(silent === '' ? [] : [`no answer from ${silent}`]),
  ];
  return parts.join(', ');
}

/** Describes why the etcd cluster has no leader. Returns undefined if the cluster has a leader. */
function problemOf(
  answering: readonly EndpointState[],
  asked: number,
  members: readonly EtcdMember[],
): string | undefined {
  const voters = members.filter(({ isLearner }) => !isLearner).length;
  const needed = Math.floor(voters / 2) + 1;
  // An etcd member briefly keeps reporting a leader that is dead or partitioned. If all members
  // were queried, believe such a report only if that leader and a majority responded.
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
