import type { Log } from '../../core/capabilities.ts';
import { StoreError } from '../../core/store-error.ts';
import { ConnectionPool } from '../../io/connection-pool.ts';
import { UNAUTHORIZED } from '../../io/http-client.ts';
import { forward, NotSentError } from '../../io/http-proxy.ts';
import { MANAGER_PORT, type ManagerTrust, splitHostPort } from '../../io/manager-client.ts';
import { tlsClientOptions } from '../../io/pki/tls-options.ts';
import { withoutVersion } from '../../manager/api/version-routing.ts';
import { FENCED_HEADER } from '../../manager/http/http-errors.ts';
import type { Manager } from '../../manager/manager.ts';
import {
  API_PREFIX,
  PEER_HEADER,
  type SessionBindings,
} from '../../manager/session/session-api.ts';
import type { ManagerState } from './cluster-store.ts';
import type { LeaderElection } from './leader-election.ts';

/** How long a request waits for somebody to lead: longer than it takes to notice a dead leader, and to replace it. */
const LEADER_TIMEOUT_MS = 15_000;
const CONNECT_TIMEOUT_MS = 2_000;
/** After a leader that did not answer, unless another one leads before. */
const RETRY_MS = 200;
/** How long the state has to say how new it is: without a quorum people see what is known here. */
const HEAD_TIMEOUT_MS = 2_000;
/** How long this manager has to learn all of that, once it is known. */
const NEWEST_TIMEOUT_MS = 2_000;
/** Marks the answer of a manager that was taken for the leader. */
const NOT_LEADING_HEADER = 'weft-not-leading';
/** Reads that only the leader can answer: it has the sessions of the nodes. */
const FOR_LEADER = /^\/(services|tasks)\/[^/]+\/logs$/;
/** A node's answer about a log has any length. */
const LOG = /^\/weft\/v1\/logs\/[^/]+$/;
/** Path of status reports, which are frequent and idempotent. */
const STATUS_PATH = '/weft/v1/status';
const BODY_BYTES_MAX = 8 * 1024 * 1024;

/** What {@link LeaderProxy} works with. */
export interface LeaderProxyDeps {
  readonly manager: Manager;
  readonly state: ManagerState;
  readonly terms: LeaderElection;
  readonly trust: () => ManagerTrust;
  readonly log: Log;
}

/** Answers what any manager can, and hands the rest on to the one that leads. */
export class LeaderProxy {
  readonly #deps: LeaderProxyDeps;
  readonly #pool = new ConnectionPool();

  constructor(deps: LeaderProxyDeps) {
    this.#deps = deps;
  }

  /** Closes the persistent connections to the leader. */
  close(): void {
    this.#pool.close();
  }

  /** The Docker Engine API, for people on this host. */
  readonly api = async (request: Request): Promise<Response> => {
    const { manager, state, terms } = this.#deps;
    const { pathname, search } = new URL(request.url);
    const isRead = request.method === 'GET' || request.method === 'HEAD';
    const path = `${API_PREFIX}${pathname}${search}`;
    if (isRead && !FOR_LEADER.test(withoutVersion(pathname))) {
      const isCurrent = !state.isShared || (await this.isCurrent());
      const answer = isCurrent ? undefined : await this.#askLeader(request, path);
      return answer ?? (await manager.api.fetch(request));
    }
    const copy = manager.isLeading && state.isShared ? request.clone() : request;
    if (manager.isLeading) {
      const answer = await manager.api.fetch(request);
      if (copy === request || !answer.headers.has(FENCED_HEADER)) return answer;
      await terms.nextChange(LEADER_TIMEOUT_MS); // it hears soon who leads in its place
    }
    const answer = await this.#handOn(copy, path, {});
    return answer instanceof Response ? answer : await manager.api.fetch(answer);
  };

  /** The routes of nodes. */
  readonly session = async (request: Request, bindings: SessionBindings): Promise<Response> => {
    const { manager } = this.#deps;
    if (!manager.isLeading) {
      if (isHandedOn(request)) {
        return new Response(null, { status: 503, headers: { [NOT_LEADING_HEADER]: '1' } });
      }
      const { pathname, search } = new URL(request.url);
      const peer = { [PEER_HEADER]: JSON.stringify(bindings.peer) };
      const answer = await this.#handOn(request, `${pathname}${search}`, peer);
      return answer instanceof Response ? answer : await this.#answer(answer, bindings);
    }
    return await this.#answer(request, bindings);
  };

  /**
   * Answers a node. One that hears that it is none gives up its tasks: that must be so, and not what a manager says
   * that was cut off when the node joined.
   */
  async #answer(request: Request, bindings: SessionBindings): Promise<Response> {
    const { manager, state } = this.#deps;
    const knownAt = manager.state.changedAt('nodes');
    const answer = await manager.sessionApi.fetch(request, bindings);
    const mayBeNode = bindings.peer.kind !== 'none'; // whoever shows no certificate costs no look at the state
    if (answer.status !== UNAUTHORIZED || !mayBeNode || !state.isShared) return answer;
    const isSo = (await this.isCurrent()) && manager.state.changedAt('nodes') === knownAt;
    return isSo ? answer : refusal('This manager has just heard of other nodes: try again');
  }

  /** @returns the answer; or the request, with its body, if this manager leads by now and has to answer itself */
  async #handOn(
    request: Request,
    path: string,
    headers: Readonly<Record<string, string>>,
  ): Promise<Response | Request> {
    const { manager, terms, trust } = this.#deps;
    const deadlineMs = performance.now() + LEADER_TIMEOUT_MS;
    const body = LOG.test(path) ? request.body : await readBody(request);
    if (body === 'too large') return refusal('the request body is too large', 413);
    // The leader may be known still, and gone with so many others that nobody can take its place.
    for (let outage: Promise<never> | undefined; ; outage ??= terms.outage()) {
      try {
        if (outage !== undefined) await Promise.race([terms.nextChange(RETRY_MS), outage]);
        const { address } = await terms.whoLeads(Math.max(0, deadlineMs - performance.now()));
        if (manager.isLeading) return withBody(request, body);
        const target = {
          ...splitHostPort(address, MANAGER_PORT),
          path,
          headers,
          options: tlsClientOptions(trust()),
          connectTimeoutMs: CONNECT_TIMEOUT_MS,
          futile: terms.change,
          pool: path === STATUS_PATH ? this.#pool : undefined,
        };
        const answer = await forward(request, target, body);
        if (!answer.headers.has(NOT_LEADING_HEADER)) return answer;
      } catch (error) {
        if (error instanceof StoreError) return refusal(error.message);
        // One that is no manager any more is left without a word, too: it is about to resign.
        if (!(error instanceof NotSentError)) {
          const { code = String(error) } = error as NodeJS.ErrnoException;
          return refusal(
            `The leading manager went away before it answered (${code}): look whether it was done, and try again`,
          );
        }
      }
      const isOver = performance.now() > deadlineMs || body instanceof ReadableStream;
      if (isOver) return refusal('The manager that leads cannot be reached from here');
    }
  }

  /** Waits until this manager knows what was written last, by whomever. @returns false if it cannot know that */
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

  /** Lets the leader answer a look at the state, if there is one. @returns undefined if it does not */
  async #askLeader(request: Request, path: string): Promise<Response | undefined> {
    const { manager, terms, trust } = this.#deps;
    if (manager.isLeading || terms.leader === undefined) return undefined;
    const target = {
      ...splitHostPort(terms.leader.address, MANAGER_PORT),
      path,
      headers: {},
      options: tlsClientOptions(trust()),
      connectTimeoutMs: CONNECT_TIMEOUT_MS,
      futile: terms.change,
    };
    const answer = await forward(request, target, null).catch(() => undefined);
    return answer?.status === 503 ? undefined : answer;
  }
}

/** @returns undefined if `result` takes longer */
async function within<T>(timeoutMs: number, result: Promise<T>): Promise<T | undefined> {
  const { promise, resolve } = Promise.withResolvers<undefined>();
  const timer = setTimeout(() => resolve(undefined), timeoutMs);
  try {
    return await Promise.race([result, promise]);
  } finally {
    clearTimeout(timer);
  }
}

/** The same request again, whose body was read. */
function withBody(
  { url, method, headers, signal }: Request,
  body: Uint8Array | ReadableStream | null,
): Request {
  const init = { method, headers, signal, duplex: 'half' } as const;
  // Whose memory it is matters to nobody here.
  return new Request(url, {
    ...init,
    body: body as Uint8Array<ArrayBuffer> | ReadableStream | null,
  });
}

function isHandedOn({ headers, url }: Request): boolean {
  return headers.has(PEER_HEADER) || new URL(url).pathname.startsWith(API_PREFIX);
}

function refusal(message: string, status = 503): Response {
  return Response.json({ message }, { status });
}

/** The whole body, so that it can be sent again. The leader has the same bound, and closer ones. */
export async function readBody({ body }: Request): Promise<Uint8Array | null | 'too large'> {
  if (body === null) return null;
  const chunks: Uint8Array[] = []; // BOUNDED by BODY_BYTES_MAX
  let bytes = 0;
  for await (const chunk of body) {
    bytes += chunk.length;
    if (bytes > BODY_BYTES_MAX) return 'too large';
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}
