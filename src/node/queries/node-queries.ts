import { CodedError, errorText } from '../../core/coded-error.ts';
import type { MemberState } from '../../gossip/member.ts';
import type { Handlers } from '../../protocol/http/route-server.ts';
import type { NodeIdentity } from '../../protocol/pki/node-identity.ts';
import type { Output, Route, Routes, Sent } from '../../protocol/route.ts';

export interface QueriedNode {
  readonly id: string;
  /** Host name of the node, or its address if gossip does not know the node. */
  readonly name: string;
  readonly address: string;
  /** Gossip port of the node, which also carries the queries. */
  readonly port: number;
  readonly isSelf: boolean;
  /** State in gossip. `unknown` marks a node that only the managers have reported. */
  readonly state: MemberState | 'unknown';
  /** Version of the node's agent. Absent if gossip does not know the node. */
  readonly version?: string;
  /** True if the node runs a weft that answers no queries. */
  readonly isTooOld: boolean;
}

/** A handler finds the verified caller in `context.env.caller`. */
export type QueryEnv = { Bindings: { readonly caller: NodeIdentity } };
export type QueryHandlers<Table extends Routes> = Handlers<Table, QueryEnv>;

export type QueryOptions<R> = Sent<R> & QueryLimits;

export interface QueryLimits {
  /** Timeout of the whole JSON response, or of the headers of a stream, on a LAN. Default: 10 s. */
  readonly timeoutMs?: number;
  readonly signal?: AbortSignal;
}

/**
 * Kind of a failed query:
 * - `down`: gossip has declared the node dead, so nothing was sent
 * - `too-old`: the node's weft answers no queries
 * - `unreachable`: the connection or its TLS handshake failed
 * - `timeout`: the node did not answer in time
 * - `refused`: the node answered with an error status
 * - `bad-reply`: the answer has an unexpected form
 */
export type QueryFault = 'down' | 'too-old' | 'unreachable' | 'timeout' | 'refused' | 'bad-reply';

export interface QueryErrorDetail {
  readonly code: QueryFault;
  /** Error code of the system or of OpenSSL, such as ECONNREFUSED or CERT_NOT_YET_VALID. */
  readonly systemCode?: string;
  /** HTTP status of a refusal. */
  readonly status?: number;
}

/** Error of a query. The message completes "node NAME is missing: …", and is safe on a terminal. */
export class QueryError extends CodedError<QueryErrorDetail> {
  override readonly name = 'QueryError';
}

/** Node whose answer is missing from a result of the whole cluster. */
export interface MissingNode {
  readonly id: string;
  readonly name: string;
  readonly code: QueryFault;
  readonly reason: string;
}

/** Answers of all nodes to one query, in the order of {@link NodeQueries.nodes}. */
export interface Answers<Value> {
  readonly answers: readonly { readonly node: QueriedNode; readonly value: Value }[];
  readonly missing: readonly MissingNode[];
}

/**
 * HTTP queries between the nodes of a cluster, with mutual TLS and without a manager. A query must
 * be safe to repeat, because a request on a stale connection is sent again.
 */
export interface NodeQueries {
  /** Returns this node, then the other nodes by name. Omits the nodes that have left. */
  nodes(): readonly QueriedNode[];
  /** Answers queries whose paths share their first segment. A thrown `LocalApiError` becomes a refusal. */
  serve<Table extends Routes>(routes: Table, handlers: NoInfer<QueryHandlers<Table>>): void;
  /**
   * Queries one node, even a dead one, and streams the answer. Canceling the body ends the query.
   *
   * @throws {QueryError} if the node does not answer with success. The body fails with the same
   *   error if the connection breaks.
   */
  ask<R extends Route>(nodeId: string, route: R, options: QueryOptions<R>): Promise<Response>;
  /** Queries one node, even a dead one. Throws a `QueryError` without a valid JSON answer. */
  json<R extends Route>(nodeId: string, route: R, options: QueryOptions<R>): Promise<Output<R>>;
  /** Queries all live nodes for JSON. Rejects only after an abort. */
  askAll<R extends Route>(route: R, options: QueryOptions<R>): Promise<Answers<Output<R>>>;
}

export function downError(): QueryError {
  return new QueryError({ code: 'down' }, 'it is down');
}

/** Throws a `QueryError` for a dead node, which spares the caller a timeout. */
export function requireLive({ state }: QueriedNode): void {
  if (state === 'dead') throw downError();
}

export function missingNode({ id, name }: QueriedNode, error: unknown): MissingNode {
  const code = error instanceof QueryError ? error.detail.code : 'bad-reply';
  return { id, name, code, reason: errorText(error) };
}
