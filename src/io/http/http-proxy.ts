import type { ClientRequest, IncomingMessage } from 'node:http';
import { Readable } from 'node:stream';
import type { ConnectionOptions } from 'node:tls';
import type { ConnectionPool } from './connection-pool.ts';
import { sendRequest } from './http-request.ts';

/** Headers that are not forwarded: hop-by-hop ones (RFC 9110 7.6.1), and `Host`, which is new. */
const HOP_BY_HOP: ReadonlySet<string> = new Set([
  'connection',
  'keep-alive',
  'proxy-connection',
  'te',
  'trailer',
  'transfer-encoding',
  'upgrade',
  'host',
]);
/** Statuses whose responses have no body (Fetch standard, null body status). */
const WITHOUT_BODY: ReadonlySet<number> = new Set([204, 205, 304]);

export interface ForwardTarget {
  readonly host: string;
  readonly port: number;
  readonly options: ConnectionOptions;
  /** Path of the forwarded request, including the query. */
  readonly path: string;
  /** Headers to add to the original request's headers. */
  readonly headers: Readonly<Record<string, string>>;
  /** Timeout for opening the connection, in milliseconds. The response has no timeout. */
  readonly connectTimeoutMs: number;
  /**
   * Promise that resolves at a failover from the proxy's target server to another server. A
   * connection attempt then fails at once, and a request without a response fails shortly after.
   * Otherwise the request could hang on a partitioned server.
   */
  readonly failover: Promise<void>;
  /** Connections for an idempotent request. A streamed body does not use them. */
  readonly pool?: ConnectionPool | undefined;
}

/** Failure before the request was sent, so a retry on any server is safe. */
export class NotSentError extends Error {
  override readonly name = 'NotSentError';
}

/**
 * Forwards a request to another server and returns the response. Both bodies are streamed.
 *
 * @param body - Replacement for the request's body. A buffered body allows the caller to retry.
 * @throws {NotSentError} if no part of the request has left this host
 * @throws {Error} the system's error if the request was sent but got no response
 */
export async function forward(
  request: Request,
  target: ForwardTarget,
  body: Uint8Array | ReadableStream<Uint8Array> | null = request.body,
): Promise<Response> {
  const { host, port, options, path, connectTimeoutMs } = target;
  const isStreamed = body instanceof ReadableStream;
  const response = await sendRequest({
    server: { kind: 'tls', host, port, options: () => options },
    method: request.method,
    path,
    headers: { ...endToEndHeaders(request.headers.entries()), ...target.headers },
    body: isStreamed ? (outgoing) => upload(body, outgoing) : (body ?? undefined),
    pool: isStreamed ? undefined : target.pool,
    // A request is forwarded even if its client has already disconnected.
    signal: request.signal.aborted ? undefined : request.signal,
    connectTimeoutMs,
    failover: target.failover,
    mapError: (error, isSent) =>
      isSent ? error : new NotSentError(error.message, { cause: error }),
  });
  return toResponse(response);
}

/** Sends the headers at once, because a body such as a quiet task's log may start much later. */
function upload(body: ReadableStream<Uint8Array>, request: ClientRequest): void {
  request.flushHeaders();
  Readable.from(body).pipe(request);
}

function toResponse(response: IncomingMessage): Response {
  const status = response.statusCode ?? 502;
  const headers = endToEndHeaders(
    Object.entries(response.headers).map(([name, value]) => [name, String(value)]),
  );
  if (WITHOUT_BODY.has(status)) {
    response.resume();
    return new Response(null, { status, headers });
  }
  return new Response(ReadableStream.from(untilDisconnect(response)), { status, headers });
}

/**
 * Yields a proxied response body, and treats a broken connection as the end of the body. Endless
 * responses, such as event streams, always end that way.
 */
async function* untilDisconnect(response: IncomingMessage): AsyncGenerator<Uint8Array> {
  try {
    yield* response;
  } catch {
    // The client detects the truncation from the Content-Length or an incomplete last line.
  }
}

function endToEndHeaders(headers: Iterable<readonly [string, string]>): Record<string, string> {
  return Object.fromEntries([...headers].filter(([name]) => !HOP_BY_HOP.has(name)));
}
