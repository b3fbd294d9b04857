import { REQUEST_ROUND_TRIPS, type RoundTripOf } from '../../core/distance.ts';
import { splitHostPort } from '../../core/net/ip.ts';
import { StoreError } from '../../core/store-error.ts';
import { ConnectionPool } from '../../io/http/connection-pool.ts';
import { messageOf, UNAUTHORIZED } from '../../io/http/http-client.ts';
import { type ForwardTarget, forward, NotSentError } from '../../io/http/http-proxy.ts';
import type { Caller } from '../../io/pki/tls-options.ts';
import { tlsClientOptions } from '../../io/pki/tls-options.ts';
import { within } from '../../io/system.ts';
import { withoutVersion } from '../../manager/api/version-routing.ts';
import type { Manager } from '../../manager/manager.ts';
import type { SessionBindings } from '../../manager/session/leader-callers.ts';
import { FENCED_HEADER } from '../../protocol/http/http-errors.ts';
import { ManagerError } from '../../protocol/http/manager-error.ts';
import { MANAGER_PORT } from '../../protocol/manager-port.ts';
import { API_PREFIX, PEER_HEADER, PEER_ROUTES } from '../../protocol/peer-routes.ts';
import type { NodeIdentity } from '../../protocol/pki/node-identity.ts';
import {
  matchRoute,
  PEER_BODY_BYTES_MAX,
  type PeerRoute,
  type Sent,
  splitRequest,
} from '../../protocol/route.ts';
import type { LeaderElection } from './leader-election.ts';
import type { Leader, ManagerState } from './store-connection.ts';

/** Timeout for an election. Exceeds the time to detect and replace a dead leader. */
const LEADER_TIMEOUT_MS = 15_000;
const CONNECT_TIMEOUT_MS = 2_000;
/** Delay before retrying a leader that did not respond. A change of leader ends the delay early. */
const RETRY_MS = 200;
/** Timeout for reading the store's latest revision. The cache then counts as stale. */
const HEAD_TIMEOUT_MS = 2_000;
/** Timeout for this manager's cached cluster state to catch up with the latest revision in etcd. */
const NEWEST_TIMEOUT_MS = 2_000;
/** Response header by which a manager rejects a forwarded request because it is not the leader. */
const NOT_LEADING_HEADER = 'weft-not-leading';
/** API paths that only the leader can serve, because it holds the nodes' sessions. */
const FOR_LEADER =
  /^\/(?:(?:services|tasks)\/[^/]+\/logs|weft\/(?:logs|scaling|rules\/unconfirmed))$/;
/** The reports of many nodes end with one commit, and the next ones must not cost a handshake each. */
const IDLE_CONNECTIONS_MAX = 1_024;
const ROUTES: readonly PeerRoute[] = Object.values(PEER_ROUTES);

export interface LeaderProxyDeps {
  readonly manager: Manager;
  readonly state: ManagerState;
  readonly election: LeaderElection;
  readonly trust: () => Caller;
  readonly roundTripOf: RoundTripOf;
}

/** Request handler of a manager. Serves reads, and forwards the rest to the leader. */
export class LeaderProxy {
  readonly #deps: LeaderProxyDeps;
  readonly #pool = new ConnectionPool(IDLE_CONNECTIONS_MAX);

  constructor(deps: LeaderProxyDeps) {
    this.#deps = deps;
  }

  /** Closes the persistent connections to the leader. */
  close(): void {
    this.#pool.close();
  }

  /** Handles a Docker Engine API request from a client on this host. */
  readonly api = async (request: Request): Promise<Response> => {
    const { manager, state, election } = this.#deps;
    const { pathname, search } = new URL(request.url);
    const isRead = request.method === 'GET' || request.method === 'HEAD';
    const path = `${API_PREFIX}${pathname}${search}`;
    if (isRead && !FOR_LEADER.test(withoutVersion(pathname))) {
      const isCurrent = !state.isShared || (await this.isCurrent());
      const answer = isCurrent ? undefined : await this.#queryLeader(request, path);
      return answer ?? (await manager.api.fetch(request));
    }
    const copy = manager.isLeading && state.isShared ? request.clone() : request;
    if (manager.isLeading) {
      const answer = await manager.api.fetch(request);
      if (copy === request || !answer.headers.has(FENCED_HEADER)) return answer;
      await election.nextChange(LEADER_TIMEOUT_MS); // This manager was deposed: wait for the new leader.
    }
    const answer = await this.#forwardToLeader(copy, path, {});
    return answer instanceof Response ? answer : await manager.api.fetch(answer);
  };

  /** Handles a request that a node sends to the manager port. */
  readonly session = async (request: Request, bindings: SessionBindings): Promise<Response> => {
    const { manager } = this.#deps;
    if (!manager.isLeading) {
      if (isForwarded(request)) {
        return new Response(null, { status: 503, headers: { [NOT_LEADING_HEADER]: '1' } });
      }
      const { pathname, search } = new URL(request.url);
      const peer = { [PEER_HEADER]: JSON.stringify(bindings.peer) };
      const answer = await this.#forwardToLeader(request, `${pathname}${search}`, peer);
      return answer instanceof Response ? answer : await this.#answer(answer, bindings);
    }
    return await this.#answer(request, bindings);
  };

  /**
   * Calls a route of the leader as this manager, whether or not it leads.
   *
   * @throws {ManagerError} UNAVAILABLE with the message of any refusal
   */
  async send<R extends PeerRoute>(own: NodeIdentity, route: R, sent: Sent<R>): Promise<void> {
    const [method, path] = splitRequest(route.request, sent.id);
    const body = JSON.stringify(sent.body);
    const request = new Request(`https://manager${path}`, { method, body });
    const answer = await this.session(request, { peer: { kind: 'node', identity: own } });
    if (answer.ok) return;
    const text = await answer.text();
    throw new ManagerError({ code: 'UNAVAILABLE' }, messageOf(text) ?? text);
  }

  /** Serves a node. A 401 makes it stop its tasks, so the list of nodes must be current. */
  async #answer(request: Request, bindings: SessionBindings): Promise<Response> {
    const { manager, state } = this.#deps;
    const knownAt = manager.state.changedAt('nodes');
    const answer = await manager.sessionApi.fetch(request, bindings);
    const mayBeNode = bindings.peer.kind !== 'none'; // Clients without a certificate must not trigger a read from etcd.
    if (answer.status !== UNAUTHORIZED || !mayBeNode || !state.isShared) return answer;
    const isConfirmed = (await this.isCurrent()) && manager.state.changedAt('nodes') === knownAt;
    return isConfirmed
      ? answer
      : refusal('This manager may have an outdated list of nodes: try again');
  }

  /**
   * Retries only if the request certainly did not reach a leader. Returns the request if this
   * manager has become the leader meanwhile.
   */
  async #forwardToLeader(
    request: Request,
    path: string,
    headers: Readonly<Record<string, string>>,
  ): Promise<Response | Request> {
    const { manager, election } = this.#deps;
    const deadlineMs = performance.now() + LEADER_TIMEOUT_MS;
    const route = ROUTES.find((one) => matchRoute(one, request.method, path));
    const body = route?.upload ? request.body : await readBody(request);
    if (body === 'too large') return refusal('the request body is too large', 413);
    // Retries stop early if the leader's failure has also cost etcd its quorum.
    for (let outage: Promise<never> | undefined; ; outage ??= election.outage()) {
      try {
        if (outage !== undefined) await Promise.race([election.nextChange(RETRY_MS), outage]);
        const leader = await election.waitForLeader(Math.max(0, deadlineMs - performance.now()));
        if (manager.isLeading) return withBody(request, body);
        const target = {
          ...this.#targetOf(leader, path),
          headers,
          pool: route?.isRepeatable ? this.#pool : undefined,
        };
        const answer = await forward(request, target, body);
        if (!answer.headers.has(NOT_LEADING_HEADER)) return answer;
      } catch (error) {
        if (error instanceof StoreError) return refusal(error.message);
        // Do not retry a request that was sent, because the leader may have processed it. A leader
        // that is being demoted also closes connections without a response.
        if (!(error instanceof NotSentError)) {
          const { code = String(error) } = error as NodeJS.ErrnoException;
          return refusal(
            `The leader disconnected before it responded (${code}): check whether the request took effect, and try again`,
          );
        }
      }
      const isOver = performance.now() > deadlineMs || body instanceof ReadableStream;
      if (isOver) return refusal('This manager cannot reach the leader');
    }
  }

  /** Waits until the cache has the store's latest write. False on an outage or timeout. */
  async isCurrent(): Promise<boolean> {
    const { manager, state } = this.#deps;
    const revision = await within(
      HEAD_TIMEOUT_MS,
      state.head().catch(() => undefined),
    );
    if (revision === undefined) return false;
    const reached = manager.state.reached(revision).then(() => true);
    return (await within(NEWEST_TIMEOUT_MS, reached)) ?? false;
  }

  /** Forwards a read. Returns undefined if no other manager leads or can serve it. */
  async #queryLeader(request: Request, path: string): Promise<Response | undefined> {
    const { manager, election } = this.#deps;
    if (manager.isLeading || election.leader === undefined) return undefined;
    const target = this.#targetOf(election.leader, path);
    const answer = await forward(request, target, null).catch(() => undefined);
    return answer?.status === 503 ? undefined : answer;
  }

  #targetOf({ nodeId, address }: Leader, path: string): ForwardTarget {
    const { election, trust, roundTripOf } = this.#deps;
    return {
      ...splitHostPort(address, MANAGER_PORT),
      path,
      headers: {},
      options: tlsClientOptions(trust()),
      connectTimeoutMs: CONNECT_TIMEOUT_MS + REQUEST_ROUND_TRIPS * roundTripOf(nodeId),
      failover: election.change,
    };
  }
}

function withBody(
  { url, method, headers, signal }: Request,
  body: Uint8Array | ReadableStream | null,
): Request {
  const init = { method, headers, signal, duplex: 'half' } as const;
  // The cast is safe: `Request` does not depend on the type of the backing buffer.
  return new Request(url, {
    ...init,
    body: body as Uint8Array<ArrayBuffer> | ReadableStream | null,
  });
}

function isForwarded({ headers, url }: Request): boolean {
  return headers.has(PEER_HEADER) || new URL(url).pathname.startsWith(API_PREFIX);
}

function refusal(message: string, status = 503): Response {
  return Response.json({ message }, { status });
}

/** Buffers a body for retries. The leader has the same size limit, or a stricter one. */
async function readBody({ body }: Request): Promise<Uint8Array | null | 'too large'> {
  if (body === null) return null;
  const chunks: Uint8Array[] = []; // The buffered request body is BOUNDED by PEER_BODY_BYTES_MAX.
  let bytes = 0;
  for await (const chunk of body) {
    bytes += chunk.length;
    if (bytes > PEER_BODY_BYTES_MAX) return 'too large';
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}
