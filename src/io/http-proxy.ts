import type { ClientRequest, IncomingMessage } from 'node:http';
import { request as httpsRequest } from 'node:https';
import { Readable } from 'node:stream';
import type { ConnectionOptions } from 'node:tls';
import { type ConnectionPool, isStaleConnection } from './connection-pool.ts';
import { limitConnect } from './http-client.ts';

/** Headers that are of one connection and not of the request (RFC 9110 7.6.1), and those that are made anew. */
const OF_CONNECTION: ReadonlySet<string> = new Set([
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

/** How long a server has to answer what it was asked, once somebody else is to be asked. */
const LAST_ANSWER_MS = 2_000;

/**
 * Hands a request on to another server, and its answer back, both as they come.
 *
 * @param body - In place of the request's own, for one that may be sent again.
 * @throws {NotSentError} if nothing of it has left this host; {Error} of the system if there is no answer
 */
export function forward(
  request: Request,
  target: ForwardTarget,
  body: Uint8Array | ReadableStream<Uint8Array> | null = request.body,
): Promise<Response> {
  const { host, port, options, path, connectTimeoutMs } = target;
  const pool = body instanceof ReadableStream ? undefined : target.pool;
  const headers = { ...passedOn(request.headers.entries()), ...target.headers };
  return new Promise((resolve, reject) => {
    const outgoing = httpsRequest({
      ...options,
      host,
      port,
      path,
      method: request.method,
      headers,
      agent: pool?.agentFor(options) ?? false,
    });
    const futile = whileOpen(outgoing, target.futile);
    limitConnect(outgoing, connectTimeoutMs, { futile });
    limitAnswer(outgoing, futile);
    let isSent = false;
    let isAnswered = false;
    outgoing.once('socket', (socket) => {
      isSent = outgoing.reusedSocket;
      if (isSent) return;
      socket.once('secureConnect', () => {
        isSent = true;
      });
    });
    outgoing.once('error', (error) => {
      if (!isAnswered && !request.signal.aborted && isStaleConnection(outgoing, error)) {
        resolve(forward(request, { ...target, pool: undefined }, body));
      } else reject(isSent ? error : new NotSentError(error.message, { cause: error }));
    });
    outgoing.once('response', (answer) => {
      isAnswered = true;
      resolve(responseOf(answer));
    });
    request.signal.addEventListener('abort', () => outgoing.destroy(), { once: true });
    if (body instanceof Uint8Array || body === null) outgoing.end(body ?? undefined);
    else Readable.from(body).pipe(outgoing);
  });
}

/** Open requests that wait for each promise. BOUNDED by the open requests. */
const WAITING = new WeakMap<Promise<void>, Set<() => void>>();

/** Follows `event` until the request closes. A promise that stays pending would otherwise retain every request. */
function whileOpen(outgoing: ClientRequest, event: Promise<void>): Promise<void> {
  const waiting = WAITING.get(event) ?? watch(event);
  const { promise, resolve } = Promise.withResolvers<void>();
  waiting.add(resolve);
  outgoing.once('close', () => waiting.delete(resolve));
  return promise;
}

function watch(event: Promise<void>): Set<() => void> {
  const waiting = new Set<() => void>();
  WAITING.set(event, waiting);
  void event.then(() => {
    WAITING.delete(event);
    for (const resolve of waiting) resolve();
  });
  return waiting;
}

/** Gives an answer up that has not begun {@link LAST_ANSWER_MS} after `futile`. */
function limitAnswer(outgoing: ClientRequest, futile: Promise<void>): void {
  let isWaiting = true;
  let timer: NodeJS.Timeout | undefined;
  const giveUp = (): void => {
    outgoing.destroy(Object.assign(new Error('no answer came'), { code: 'ECONNABORTED' }));
  };
  void futile.then(() => {
    if (isWaiting) timer = setTimeout(giveUp, LAST_ANSWER_MS);
  });
  const done = (): void => {
    isWaiting = false;
    clearTimeout(timer);
  };
  outgoing.once('response', done);
  outgoing.once('close', done);
}

function responseOf(answer: IncomingMessage): Response {
  const status = answer.statusCode ?? 502;
  const headers = passedOn(
    Object.entries(answer.headers).map(([name, value]) => [name, String(value)]),
  );
  if (WITHOUT_BODY.has(status)) {
    answer.resume();
    return new Response(null, { status, headers });
  }
  return new Response(ReadableStream.from(untilLost(answer)), { status, headers });
}

/** The other server is lost sooner or later: for whoever listens to what has no end, that is its end. */
async function* untilLost(answer: IncomingMessage): AsyncGenerator<Uint8Array> {
  try {
    yield* answer;
  } catch {
    // What is whole says so itself: by its length, or by its last line.
  }
}

function passedOn(headers: Iterable<readonly [string, string]>): Record<string, string> {
  return Object.fromEntries([...headers].filter(([name]) => !OF_CONNECTION.has(name)));
}
