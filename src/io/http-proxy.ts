import type { IncomingMessage } from 'node:http';
import { Readable } from 'node:stream';
import type { ConnectionOptions } from 'node:tls';
import type { ConnectionPool } from './connection-pool.ts';
import { sendRequest } from './http-request.ts';

/** Headers that are of one connection and not of the request (RFC 9110 7.6.1), and those that are made anew. */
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
/** Statuses whose answers have no body (Fetch standard, null body status). */
const WITHOUT_BODY: ReadonlySet<number> = new Set([204, 205, 304]);

/** To whom a request is handed on. */
export interface ForwardTarget {
  readonly host: string;
  readonly port: number;
  readonly options: ConnectionOptions;
  /** With its query. */
  readonly path: string;
  /** In addition to the request's own. */
  readonly headers: Readonly<Record<string, string>>;
  /** How long the connection may take, in milliseconds. The answer may take as long as it likes. */
  readonly connectTimeoutMs: number;
  /**
   * Resolves when somebody else is to be asked: a connection that is not there by then is given up, and an answer that
   * does not begin soon after. A server that was cut off says nothing, and breaks nothing off either.
   */
  readonly futile: Promise<void>;
  /** Persistent connections, for an idempotent request. A request with a streamed body does not use them. */
  readonly pool?: ConnectionPool | undefined;
}

/** There was no connection, or not to whom it was to be: the request can be sent again, to anybody. */
export class NotSentError extends Error {
  override readonly name = 'NotSentError';
}

/**
 * Hands a request on to another server, and its answer back, both as they come.
 *
 * @param body - In place of the request's own, for one that may be sent again.
 * @throws {NotSentError} if nothing of it has left this host; {Error} of the system if there is no answer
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
    body: isStreamed ? (outgoing) => void Readable.from(body).pipe(outgoing) : (body ?? undefined),
    pool: isStreamed ? undefined : target.pool,
    // A request is forwarded even if its client has already disconnected.
    signal: request.signal.aborted ? undefined : request.signal,
    connectTimeoutMs,
    failover: target.futile,
    mapError: (error, isSent) =>
      isSent ? error : new NotSentError(error.message, { cause: error }),
  });
  return toResponse(response);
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

/** The other server is lost sooner or later: for whoever listens to what has no end, that is its end. */
async function* untilDisconnect(response: IncomingMessage): AsyncGenerator<Uint8Array> {
  try {
    yield* response;
  } catch {
    // What is whole says so itself: by its length, or by its last line.
  }
}

function endToEndHeaders(headers: Iterable<readonly [string, string]>): Record<string, string> {
  return Object.fromEntries([...headers].filter(([name]) => !HOP_BY_HOP.has(name)));
}
