import type { Socket } from 'node:net';
import { Hono } from 'hono';
import type { Log } from '../../core/capabilities.ts';
import { escapeControls } from '../../core/control-characters.ts';
import { REQUEST_ROUND_TRIPS, type RoundTripOf } from '../../core/distance.ts';
import { abortable, mapConcurrently } from '../../core/promises.ts';
import { isLive, type MemberView } from '../../gossip/member.ts';
import { decodeTags, isWeftMeta, QUERIES_TAG } from '../../gossip/member-tags.ts';
import { ConnectionPool } from '../../io/http/connection-pool.ts';
import { HttpClient, HttpError, reasonOf } from '../../io/http/http-client.ts';
import { formatQuery } from '../../io/http/http-request.ts';
import type { TlsAcceptor } from '../../io/http/http-server.ts';
import type { Network } from '../../io/linux/network.ts';
import type { TlsIdentity } from '../../io/pki/tls-identity.ts';
import { type Reach, tlsClientOptions } from '../../io/pki/tls-options.ts';
import { limitBody } from '../../protocol/http/body-limit.ts';
import { boundedMessage } from '../../protocol/http/http-errors.ts';
import { ManagerError } from '../../protocol/http/manager-error.ts';
import { serveRoutes } from '../../protocol/http/route-server.ts';
import type { NodeIdentity, Peer } from '../../protocol/pki/node-identity.ts';
import {
  type AnySent,
  type Output,
  type Route,
  type Routes,
  splitRequest,
} from '../../protocol/route.ts';
import type { NodeAssignment } from '../../protocol/session-protocol.ts';
import { LocalApiError } from '../common/local-api-error.ts';
import type { NodeCertificate } from '../files/node-certificate.ts';
import {
  type Answers,
  missingNode,
  type NodeQueries,
  type QueriedNode,
  type QueryEnv,
  QueryError,
  type QueryHandlers,
  type QueryLimits,
  type QueryOptions,
  requireLive,
} from './node-queries.ts';

/** Timeout of a query, unless the caller sets one. */
const TIMEOUT_MS_DEFAULT = 10_000;
/** Maximum number of nodes that one `askAll` queries at a time. */
const CONCURRENT_MAX = 64;
const REQUEST_BYTES_MAX = 1024 * 1024;
const ANSWER_BYTES_MAX = 8 * 1024 * 1024;

export interface ClusterQueriesDeps {
  readonly log: Log;
  readonly network: Network;
  readonly reach?: Reach;
  readonly certificate: Pick<NodeCertificate, 'identity' | 'owner'>;
  /** Returns the gossip members, with this node first. */
  readonly members: () => readonly MemberView[];
  /** Returns the nodes that the leader has last reported. */
  readonly assigned: () => readonly Pick<NodeAssignment, 'id' | 'address'>[];
  readonly roundTripOf: RoundTripOf;
}

/**
 * Client and server of {@link NodeQueries}. The queries share the TCP port of gossip, so firewalls
 * need no further rule. The server starts with its first connection.
 */
export class ClusterQueries implements NodeQueries {
  readonly #deps: ClusterQueriesDeps;
  /** Routes by their first segment. The map is BOUNDED, because only the node's own parts add routes. */
  readonly #routes = new Map<string, Hono<QueryEnv>>();
  readonly #pool = new ConnectionPool();
  readonly #closed = new AbortController();
  #server: { readonly acceptor: TlsAcceptor; identity: TlsIdentity } | undefined;
  /** Owner of the certificate `of`. Parsing a certificate takes milliseconds. */
  #own: { readonly of: TlsIdentity; readonly owner: NodeIdentity } | undefined;

  constructor(deps: ClusterQueriesDeps) {
    this.#deps = deps;
  }

  nodes(): readonly QueriedNode[] {
    const { nodeId } = this.#owner;
    const members = this.#deps.members();
    const assigned = new Map(this.#deps.assigned().map((node) => [node.id, node]));
    // Gossip remembers a dead node after its removal, and knows a new node before the leader's report.
    const nodes = members
      .filter((one) => isWeftMeta(one.meta) && (isLive(one) || assigned.has(one.name)))
      .map((member) => nodeOfMember(member, nodeId));
    for (const { name } of members) assigned.delete(name);
    const port = members[0]?.port ?? 0;
    for (const { id, address } of assigned.values()) {
      const facts = { isSelf: false, state: 'unknown', isTooOld: false } as const;
      nodes.push({ id, name: address, address, port, ...facts });
    }
    return nodes
      .filter(({ state }) => state !== 'left')
      .sort((a, b) => Number(b.isSelf) - Number(a.isSelf) || (a.name < b.name ? -1 : 1));
  }

  serve<Table extends Routes>(routes: Table, handlers: QueryHandlers<Table>): void {
    const app = new Hono<QueryEnv>();
    app.onError((error, { req }) => this.#refusal(error, req.raw.signal));
    app.use(limitBody(REQUEST_BYTES_MAX));
    serveRoutes(app, routes, handlers);
    for (const { request } of Object.values(routes)) this.#routes.set(firstSegment(request), app);
  }

  async ask<R extends Route>(
    nodeId: string,
    route: R,
    options: QueryOptions<R>,
  ): Promise<Response> {
    const node = this.#find(nodeId);
    const ended = new AbortController();
    const chunks = await this.#limited(node, options, ended, (signal) =>
      this.#open(node, route, options, signal),
    );
    return new Response(streamOf(chunks, ended));
  }

  async json<R extends Route>(
    nodeId: string,
    route: R,
    options: QueryOptions<R>,
  ): Promise<Output<R>> {
    return await this.#json(this.#find(nodeId), route, options);
  }

  async askAll<R extends Route>(route: R, options: QueryOptions<R>): Promise<Answers<Output<R>>> {
    const results = await mapConcurrently(this.nodes(), CONCURRENT_MAX, async (node) => {
      try {
        requireLive(node);
        return { node, value: await this.#json(node, route, options) };
      } catch (error) {
        options.signal?.throwIfAborted();
        return missingNode(node, error);
      }
    });
    return {
      answers: results.filter((result) => 'value' in result),
      missing: results.filter((result) => 'reason' in result),
    };
  }

  /** Serves a connection to the gossip port whose TLS handshake is still unread. */
  accept(socket: Socket): void {
    if (this.#closed.signal.aborted) {
      socket.destroy();
      return;
    }
    const { identity } = this.#deps.certificate;
    this.#server ??= {
      acceptor: this.#deps.network.tlsAcceptor(
        (request, { peer }) => this.#answerPeer(request, peer),
        identity,
      ),
      identity,
    };
    if (this.#server.identity !== identity) this.#server.acceptor.setIdentity(identity);
    this.#server.identity = identity;
    this.#server.acceptor.accept(socket);
  }

  /** Ends all queries of both directions. Safe to call more than once. */
  async close(): Promise<void> {
    this.#closed.abort(new QueryError({ code: 'unreachable' }, 'this agent is stopping'));
    this.#pool.close();
    await this.#server?.acceptor.close();
  }

  get #owner(): NodeIdentity {
    const { certificate } = this.#deps;
    if (this.#own?.of !== certificate.identity) {
      this.#own = { of: certificate.identity, owner: certificate.owner };
    }
    return this.#own.owner;
  }

  #find(nodeId: string): QueriedNode {
    const node = this.nodes().find(({ id }) => id === nodeId);
    if (node === undefined) throw new QueryError({ code: 'down' }, 'it is not in the cluster');
    return node;
  }

  async #answerPeer(request: Request, peer: Peer): Promise<Response> {
    if (peer.kind !== 'node') {
      return refuse(401, peer.kind === 'none' ? 'the caller has no certificate' : peer.reason);
    }
    // The certificate of a removed node stays valid until it expires.
    const { nodeId, clusterId } = peer.identity;
    const isMember =
      clusterId === this.#owner.clusterId && this.#deps.assigned().some(({ id }) => id === nodeId);
    if (!isMember) return refuse(403, 'it does not know the caller as a node of its cluster');
    return await this.#answer(request, peer.identity);
  }

  async #answer(request: Request, caller: NodeIdentity): Promise<Response> {
    const routes = this.#routes.get(firstSegment(new URL(request.url).pathname));
    if (routes !== undefined) return await routes.fetch(request, { caller });
    return refuse(404, 'its version of weft does not know this query');
  }

  #refusal(error: Error, caller: AbortSignal): Response {
    if (error instanceof LocalApiError) return refuse(error.status, error.message);
    if (error instanceof ManagerError) return refuse(400, error.message);
    const isAbandoned = caller.aborted || this.#closed.signal.aborted;
    if (!isAbandoned) this.#deps.log.error({ err: error }, 'query failed');
    return refuse(500, 'internal error: its log has the details');
  }

  async #json<R extends Route>(
    node: QueriedNode,
    route: R,
    options: QueryOptions<R>,
  ): Promise<Output<R>> {
    const answer = await this.#limited(node, options, new AbortController(), async (signal) =>
      readJson(await this.#open(node, route, options, signal)),
    );
    const parsed = route.output?.safeParse(answer);
    if (parsed?.success !== false) return parsed?.data as Output<R>;
    throw badReply(`has an invalid field ${parsed.error.issues[0]?.path.join('.')}`);
  }

  #timeoutMs({ id }: QueriedNode, { timeoutMs = TIMEOUT_MS_DEFAULT }: QueryLimits): number {
    return timeoutMs + REQUEST_ROUND_TRIPS * this.#deps.roundTripOf(id);
  }

  /** Runs `work` with the query's timeout. The signal of `work` also follows `ended`. */
  async #limited<Result>(
    node: QueriedNode,
    limits: QueryLimits,
    ended: AbortController,
    work: (signal: AbortSignal) => Promise<Result>,
  ): Promise<Result> {
    const { signal } = limits;
    const timeoutMs = this.#timeoutMs(node, limits);
    const late = `it did not answer within ${timeoutMs / 1_000} s`;
    const timer = setTimeout(
      () => ended.abort(new QueryError({ code: 'timeout' }, late)),
      timeoutMs,
    );
    const any = AbortSignal.any([ended.signal, this.#closed.signal, ...(signal ? [signal] : [])]);
    try {
      any.throwIfAborted(); // The handlers of a stopped node must not run.
      return await abortable(work(any), any);
    } catch (error) {
      throw toQueryError(error);
    } finally {
      clearTimeout(timer);
    }
  }

  async #open(
    node: QueriedNode,
    route: Route,
    { id, body, query = {}, ...limits }: QueryLimits & AnySent,
    signal: AbortSignal,
  ): Promise<AsyncIterable<Uint8Array>> {
    const [method, path] = splitRequest(route.request, id);
    if (node.isSelf) {
      const request = new Request(`https://localhost${path}${formatQuery(query)}`, {
        method,
        signal,
        ...(body === undefined ? {} : { body: JSON.stringify(body) }),
      });
      return await bodyOf(await this.#answer(request, this.#owner), signal);
    }
    if (node.isTooOld) throw new QueryError({ code: 'too-old' }, 'it runs an older weft');
    const { certificate, reach, network } = this.#deps;
    const caller = { ...certificate.identity, reach, connect: network.connectTls };
    // A node's certificate has the node's ID as a DNS name.
    const tls = { ...tlsClientOptions(caller), servername: node.id };
    const client = new HttpClient(
      { kind: 'tls', host: node.address, port: node.port, options: () => tls },
      // The client's default timeout would end a long query early.
      { peerName: 'it', timeoutMs: this.#timeoutMs(node, limits) },
    );
    const request = { query, body, signal, pool: this.#pool };
    return await client.stream(method, path, {
      ...request,
      handshakeTimeoutMs: TIMEOUT_MS_DEFAULT,
    });
  }
}

function firstSegment(path: string): string {
  return path.split('/')[1] ?? '';
}

function nodeOfMember(
  { name: id, address, port, state, meta }: MemberView,
  self: string,
): QueriedNode {
  const tags = decodeTags(meta);
  return {
    id,
    name: escapeControls(tags.get('hostname') ?? address),
    address,
    port,
    isSelf: id === self,
    state,
    version: escapeControls(tags.get('version') ?? ''),
    isTooOld: !tags.has(QUERIES_TAG),
  };
}

function refuse(status: number, message: string): Response {
  return Response.json({ message: boundedMessage(message) }, { status });
}

function badReply(fault: string): QueryError {
  return new QueryError(
    { code: 'bad-reply' },
    escapeControls(boundedMessage(`its answer ${fault}`)),
  );
}

/** Returns the body of this node's own answer, which an abort ends like that of another node. */
async function bodyOf(response: Response, signal: AbortSignal): Promise<AsyncIterable<Uint8Array>> {
  const { ok, status, body } = response;
  if (ok) return body?.pipeThrough(new TransformStream(), { signal }) ?? ReadableStream.from([]);
  const text = await response.text();
  const { message } = text.startsWith('{') ? JSON.parse(text) : { message: text };
  throw new HttpError({ code: 'STATUS', status }, String(message));
}

async function readJson(chunks: AsyncIterable<Uint8Array>): Promise<unknown> {
  const parts: Uint8Array[] = [];
  let bytes = 0;
  for await (const chunk of chunks) {
    bytes += chunk.byteLength;
    if (bytes > ANSWER_BYTES_MAX) throw badReply(`exceeds ${ANSWER_BYTES_MAX} bytes`);
    parts.push(chunk);
  }
  if (bytes === 0) return undefined;
  return await new Response(Buffer.concat(parts)).json().catch(() => {
    throw badReply('is not JSON');
  });
}

/** Wraps chunks in a stream whose cancellation aborts `ended`, even while a read is pending. */
function streamOf(
  chunks: AsyncIterable<Uint8Array>,
  ended: AbortController,
): ReadableStream<Uint8Array> {
  const iterator = chunks[Symbol.asyncIterator]();
  return new ReadableStream({
    pull: async (controller) => {
      const { done, value } = await iterator.next().catch((error: unknown) => {
        throw toQueryError(error);
      });
      if (done === true) controller.close();
      else controller.enqueue(value);
    },
    cancel: () => ended.abort(),
  });
}

/** Converts an {@link HttpError}. Other errors, such as the reason of an abort, stay unchanged. */
function toQueryError(cause: unknown): unknown {
  if (!(cause instanceof HttpError)) return cause;
  const { detail } = cause;
  switch (detail.code) {
    case 'UNREACHABLE': {
      const { systemCode } = detail;
      return new QueryError({ code: 'unreachable', systemCode }, reasonOf(systemCode), { cause });
    }
    case 'STATUS': {
      const message = escapeControls(boundedMessage(cause.message));
      return new QueryError({ code: 'refused', status: detail.status }, message, { cause });
    }
    case 'TIMED_OUT':
      return new QueryError({ code: 'timeout' }, 'it stopped answering', { cause });
    case 'BAD_REPLY':
      return badReply('is too long');
  }
}
