import type { ClientRequest, IncomingMessage } from 'node:http';
import { pipeline } from 'node:stream/promises';
import { formatHostPort } from '../core/ip.ts';
import type { ConnectionPool } from './connection-pool.ts';
import { type HttpAddress, IdleTimeoutError, jsonHeaders, sendRequest } from './http-request.ts';

export type { HttpAddress };

/** Why a request got no usable answer. */
export type HttpErrorDetail =
  /** No connection, or it broke. `systemCode` is the operating system's word, such as ENOENT. */
  | { readonly code: 'UNREACHABLE'; readonly systemCode: string }
  /** Connected, and silent for `timeoutMs`. */
  | { readonly code: 'TIMED_OUT'; readonly timeoutMs: number }
  /** The server answered, and refused. */
  | {
      readonly code: 'STATUS';
      readonly status: number;
      /** The server asks to send the request again, in so many milliseconds. */
      readonly retryAfterMs?: number;
    }
  /** The answer is not what this protocol allows. */
  | { readonly code: 'BAD_REPLY' };

/** Status of who has not proven who he is (RFC 9110 15.5.2). */
export const UNAUTHORIZED = 401;

/** A request that failed. Match on `detail.code`, never on `message`. */
export class HttpError extends Error {
  override readonly name = 'HttpError';
  readonly detail: HttpErrorDetail;

  constructor(detail: HttpErrorDetail, message: string, options?: ErrorOptions) {
    super(message, options);
    this.detail = detail;
  }
}

export interface HttpClientOptions {
  /** What listens there, as messages should call it: `the weft agent`. */
  readonly peerName: string;
  /** Sent with every request. */
  readonly headers?: Readonly<Record<string, string>>;
  /** Time to go on sending a request that the server wants to have again later; 0 by default. */
  readonly patienceMs?: number;
  /** Says if a server that does not listen yet is starting. Requests wait for such a server, too. */
  readonly isStarting?: () => Promise<boolean>;
  /** Called before each pause of a request that waits. */
  readonly onWait?: () => void;
  /** Longest silence of a connection, in milliseconds. Streams have no limit. */
  readonly timeoutMs?: number;
}

export interface HttpRequestOptions {
  /** Appended to the path; undefined values are left out. */
  readonly query?: Readonly<Record<string, string | number | undefined>>;
  /** Sent as JSON. */
  readonly body?: unknown;
  /**
   * Sent in place of `body` as it comes, however long that takes and no faster than the server reads.
   * If it throws, the request breaks off, so that the server does not take it for complete, and the
   * call rejects with that error. An answer that comes before its end ends the call, too.
   */
  readonly bodyStream?: AsyncIterable<Uint8Array>;
  readonly headers?: Readonly<Record<string, string>>;
  /** Longest silence of this request's connection, instead of {@link HttpClientOptions.timeoutMs}. */
  readonly timeoutMs?: number;
  /** Timeout of the TLS handshake, for a server that may be busy. By default the timeout of connecting includes the handshake. */
  readonly handshakeTimeoutMs?: number;
  /** Aborting rejects the call (or ends the stream) with the signal's reason. */
  readonly signal?: AbortSignal;
  /** Persistent connections to a TLS server, for an idempotent request without `bodyStream`. */
  readonly pool?: ConnectionPool | undefined;
}

/** Long enough for a join that waits for a manager, short enough to notice one that hangs. */
const TIMEOUT_MS_DEFAULT = 60_000;
/** A host that has lost its power answers nothing: whoever has others to ask goes on to them. */
const CONNECT_TIMEOUT_MS = 3_000;
/** Interval between two attempts to reach a server that is starting. */
const START_RETRY_MS = 250;
/** A list of 10 000 tasks is about 20 MB; more than this is not an answer to our questions. */
const REPLY_BYTES_MAX = 256 * 1024 * 1024;
/** A refusal is a sentence: what comes after this is not read. */
const REFUSAL_BYTES_MAX = 64 * 1024;

/** Errors of connect(2) in words. Others are shown by their code. */
const REASONS: Readonly<Record<string, string>> = {
  ENOENT: 'there is no such socket',
  ECONNREFUSED: 'the connection was refused',
  ECONNRESET: 'the connection was closed before the answer was complete',
  ERR_STREAM_PREMATURE_CLOSE: 'the connection was closed before the answer was complete',
  EPIPE: 'the connection was closed before the answer was complete',
  EACCES: 'permission denied',
  EPERM: 'permission denied',
  ENOTFOUND: 'the host name is unknown',
  EHOSTUNREACH: 'there is no route to the host',
  ENETUNREACH: 'there is no route to the network',
  ETIMEDOUT: 'the connection timed out',
};

/**
 * JSON over HTTP/1.1 to one server, on a unix socket or on TCP. Every request without a pool has its own
 * connection: a server that restarts between two requests is never met on a dead one.
 */
export class HttpClient {
  readonly #address: HttpAddress;
  readonly #options: HttpClientOptions;

  constructor(address: HttpAddress, options: HttpClientOptions) {
    this.#address = address;
    this.#options = options;
  }

  /**
   * Sends one request and reads the whole answer.
   *
   * @param path - Absolute, without query.
   * @returns the JSON of the answer; undefined if it has no body
   * @throws {HttpError} if the server is unreachable, refuses, or answers with something else
   */
  async json(method: string, path: string, options: HttpRequestOptions = {}): Promise<unknown> {
    const response = await this.#sendWithRetries(method, path, options, false);
    const text = await this.#readText(response, REPLY_BYTES_MAX, options.signal);
    if (text.trim() === '') return undefined;
    try {
      return JSON.parse(text);
    } catch (error) {
      throw this.#badReply(`expected JSON, received ${JSON.stringify(text.slice(0, 80))}`, error);
    }
  }

  /**
   * Sends one request and hands out the answer's body as it comes, however long that takes. Leaving
   * the loop closes the connection; the peer closing it early is an error.
   *
   * @throws {HttpError} as {@link json} does, from the call or from the loop
   */
  async stream(
    method: string,
    path: string,
    options: HttpRequestOptions = {},
  ): Promise<AsyncIterable<Uint8Array>> {
    const response = await this.#sendWithRetries(method, path, options, true);
    return this.#chunks(response, options.signal);
  }

  async *#chunks(
    response: IncomingMessage,
    signal: AbortSignal | undefined,
  ): AsyncGenerator<Uint8Array> {
    try {
      for await (const chunk of response) yield chunk;
    } catch (error) {
      signal?.throwIfAborted();
      throw this.#unreachable(error);
    }
  }

  /** Repeats a request while the server says that it cannot do it yet. */
  async #sendWithRetries(
    method: string,
    path: string,
    options: HttpRequestOptions,
    isStreaming: boolean,
  ): Promise<IncomingMessage> {
    const deadlineMs = performance.now() + (this.#options.patienceMs ?? 0);
    for (;;) {
      try {
        return await this.#send(method, path, options, isStreaming);
      } catch (error) {
        const retryAfterMs = await this.#retryAfterMs(error);
        if (retryAfterMs === undefined || performance.now() + retryAfterMs > deadlineMs)
          throw error;
        this.#options.onWait?.();
        await new Promise((resolve) => setTimeout(resolve, retryAfterMs));
      }
    }
  }

  async #retryAfterMs(error: unknown): Promise<number | undefined> {
    const detail = error instanceof HttpError ? error.detail : undefined;
    if (detail?.code === 'STATUS') return detail.retryAfterMs;
    const isAbsent =
      detail?.code === 'UNREACHABLE' && ['ENOENT', 'ECONNREFUSED'].includes(detail.systemCode);
    return isAbsent && (await this.#options.isStarting?.()) === true ? START_RETRY_MS : undefined;
  }

  async #send(
    method: string,
    path: string,
    options: HttpRequestOptions,
    isStreaming: boolean,
  ): Promise<IncomingMessage> {
    const { bodyStream, signal } = options;
    const json = options.body === undefined ? undefined : JSON.stringify(options.body);
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      sendRequest({
        server: this.#address,
        method,
        path: path + formatQuery(options.query ?? {}),
        headers: { ...this.#options.headers, ...options.headers, ...jsonHeaders(json) },
        body: bodyStream ? (request) => void sendStream(request, bodyStream, reject) : json,
        pool: options.pool,
        signal,
        connectTimeoutMs: CONNECT_TIMEOUT_MS,
        handshakeTimeoutMs: options.handshakeTimeoutMs,
        idleTimeoutMs: options.timeoutMs ?? this.#options.timeoutMs ?? TIMEOUT_MS_DEFAULT,
        isStreaming,
        mapError: (error) => (signal?.aborted === true ? signal.reason : this.#unreachable(error)),
      }).then(resolve, reject);
    });
    if (!isSuccess(response.statusCode)) throw await this.#refusal(response, signal);
    return response;
  }

  /** Reads what the server says about its refusal: Docker's `{"message"}`, or plain text. */
  async #refusal(response: IncomingMessage, signal: AbortSignal | undefined): Promise<HttpError> {
    const status = response.statusCode ?? 0;
    const text = await this.#readText(response, REFUSAL_BYTES_MAX, signal);
    const message =
      messageOf(text) ??
      (text.trim() || `${capitalize(this.#options.peerName)} answered with HTTP status ${status}`);
    const retryAfterMs = 1_000 * Number(response.headers['retry-after']);
    const retry = status === 503 && retryAfterMs > 0 ? { retryAfterMs } : {};
    return new HttpError({ code: 'STATUS', status, ...retry }, message);
  }

  async #readText(
    response: IncomingMessage,
    bytesMax: number,
    signal: AbortSignal | undefined,
  ): Promise<string> {
    const chunks: Uint8Array[] = []; // BOUNDED by `bytesMax`
    let bytes = 0;
    for await (const chunk of this.#chunks(response, signal)) {
      bytes += chunk.byteLength;
      if (bytes > bytesMax) {
        throw this.#badReply(`it is longer than ${bytesMax} bytes`);
      }
      chunks.push(chunk);
    }
    return Buffer.concat(chunks).toString('utf8');
  }

  #badReply(reason: string, cause?: unknown): HttpError {
    return new HttpError(
      { code: 'BAD_REPLY' },
      `Cannot read the answer of ${this.#peer()}: ${reason}`,
      { cause },
    );
  }

  #unreachable(error: unknown): HttpError {
    if (error instanceof HttpError) return error;
    if (error instanceof IdleTimeoutError) return this.#timedOut(error.timeoutMs);
    const systemCode = (error as NodeJS.ErrnoException).code ?? 'UNKNOWN';
    return new HttpError(
      { code: 'UNREACHABLE', systemCode },
      `Cannot reach ${this.#peer()}: ${reasonOf(systemCode)}`,
      { cause: error },
    );
  }

  #timedOut(timeoutMs: number): HttpError {
    return new HttpError(
      { code: 'TIMED_OUT', timeoutMs },
      `Cannot get an answer from ${this.#peer()}: it was silent for ${timeoutMs / 1_000} s`,
    );
  }

  #peer(): string {
    return `${this.#options.peerName} at ${formatHttpAddress(this.#address)}`;
  }
}

/** Why there is no connection, in words. `systemCode` is the operating system's, such as ENOENT. */
export function reasonOf(systemCode: string): string {
  return REASONS[systemCode] ?? systemCode;
}

/** The address as people write it: a path, or `host:port`. */
export function formatHttpAddress(address: HttpAddress): string {
  if (address.kind === 'unix') return address.path;
  return formatHostPort(address.host, address.port);
}

/**
 * Sends a body as it comes. Failures of the connection are the request's own events.
 *
 * @param onFailure - Told what `chunks` threw, before the request breaks off.
 */
async function sendStream(
  request: ClientRequest,
  chunks: AsyncIterable<Uint8Array>,
  onFailure: (error: unknown) => void,
): Promise<void> {
  async function* watched(): AsyncGenerator<Uint8Array> {
    try {
      yield* chunks;
    } catch (error) {
      onFailure(error);
      throw error;
    }
  }
  // Once it is connected: until then silence means that nobody is there.
  request.once('socket', (socket) => socket.once('connect', () => request.setTimeout(0)));
  request.flushHeaders(); // the server is to see the request before there is anything to say
  await pipeline(watched(), request).catch(() => {}); // whoever cares has been told
}

function isSuccess(status: number | undefined): boolean {
  return status !== undefined && status >= 200 && status < 300;
}

function formatQuery(query: Readonly<Record<string, string | number | undefined>>): string {
  const parameters = new URLSearchParams();
  for (const [name, value] of Object.entries(query)) {
    if (value !== undefined) parameters.set(name, String(value));
  }
  return parameters.size === 0 ? '' : `?${parameters}`;
}

function messageOf(text: string): string | undefined {
  try {
    const message: unknown = JSON.parse(text)?.message;
    return typeof message === 'string' && message !== '' ? message : undefined;
  } catch {
    return undefined; // not JSON: the caller shows the text itself
  }
}

function capitalize(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}
