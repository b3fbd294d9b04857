import type { ClientRequest, IncomingHttpHeaders, IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import { pipeline } from 'node:stream/promises';
import { CodedError } from '../../core/coded-error.ts';
import { parseExactJson } from '../../core/int64.ts';
import { formatHostPort } from '../../core/net/ip.ts';
import { capitalize } from '../../core/phrases.ts';
import type { ConnectionPool } from './connection-pool.ts';
import {
  formatQuery,
  type HttpAddress,
  IdleTimeoutError,
  jsonHeaders,
  sendRequest,
} from './http-request.ts';

export type HttpErrorDetail =
  /** The connection failed or broke, with a system error such as ENOENT. */
  | { readonly code: 'UNREACHABLE'; readonly systemCode: string }
  /** The connection had no traffic for `timeoutMs`. */
  | { readonly code: 'TIMED_OUT'; readonly timeoutMs: number }
  /** The server responded with a status outside 2xx. */
  | {
      readonly code: 'STATUS';
      readonly status: number;
      /** Delay after which the server asks for a retry (`Retry-After`). */
      readonly retryAfterMs?: number;
    }
  /** The HTTP response is unusable: for example, the body is too large or is not valid JSON. */
  | { readonly code: 'BAD_REPLY' };

/** HTTP status for an unauthenticated client (RFC 9110 15.5.2). */
export const UNAUTHORIZED = 401;
const SWITCHING_PROTOCOLS = 101;

/** Error of a failed HTTP request. */
export class HttpError extends CodedError<HttpErrorDetail> {
  override readonly name = 'HttpError';
}

/** Route to a server through another program, such as `ssh`. */
export interface Tunnel {
  readonly kind: 'tunnel';
  readonly url: string;
  /** Opens a connection to the server, or throws an {@link HttpError}. */
  open(): Promise<Socket>;
}

export interface HttpClientOptions {
  /** Name of the server in error messages, such as `the weft agent`. */
  readonly peerName: string;
  readonly headers?: Readonly<Record<string, string>>;
  /** Time to retry while the server is starting or sends `Retry-After`. The default is none. */
  readonly retryTimeoutMs?: number;
  /** Checks whether a server that does not listen yet is starting, and so worth a retry. */
  readonly isStarting?: () => Promise<boolean>;
  /** Called each time before the HTTP client waits to retry a request. */
  readonly onWait?: () => void;
  /** Idle timeout of a connection, in milliseconds. Streamed bodies have no timeout. */
  readonly timeoutMs?: number;
}

export interface HttpRequestOptions {
  /** Query parameters. Undefined values are omitted. */
  readonly query?: Readonly<Record<string, string | number | undefined>>;
  /** Request body, which is sent as JSON. */
  readonly body?: unknown;
  /**
   * Streamed HTTP request body, used instead of a JSON body. The upload has backpressure and no
   * timeout. If the stream throws, the request is aborted and fails with the stream's error. If the
   * server responds early, the call returns without waiting for the upload.
   */
  readonly bodyStream?: AsyncIterable<Uint8Array>;
  readonly headers?: Readonly<Record<string, string>>;
  /** Idle timeout of this request's connection. Overrides {@link HttpClientOptions.timeoutMs}. */
  readonly timeoutMs?: number;
  /** Separate timeout for a busy server's TLS handshake. By default, it is part of connecting. */
  readonly handshakeTimeoutMs?: number;
  /** After an abort, the call or its response stream throws the abort reason. */
  readonly signal?: AbortSignal;
  /** Receives the headers of a successful JSON response. */
  readonly onHeaders?: (headers: IncomingHttpHeaders) => void;
  /** Only an idempotent request without a streamed body may use a pool. */
  readonly pool?: ConnectionPool | undefined;
}

/** Default idle timeout: long enough for a cluster join, but it still detects a hung server. */
const TIMEOUT_MS_DEFAULT = 60_000;
/** A powered-off host never responds, and the caller may have other servers to try. */
const CONNECT_TIMEOUT_MS = 3_000;
/** Interval between two attempts to reach a server that is starting. */
const START_RETRY_MS = 250;
/** Maximum size of a JSON response. A list of 10,000 tasks has about 20 MB. */
const REPLY_BYTES_MAX = 256 * 1024 * 1024;
/** Maximum size of an error response. A larger response causes a BAD_REPLY error. */
const REFUSAL_BYTES_MAX = 64 * 1024;

/** Descriptions of connection errors by system code. Other errors are shown by their code. */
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
  ERR_TLS_CERT_ALTNAME_INVALID: 'the certificate at its address belongs to another node or name',
};

/**
 * JSON client for one HTTP/1.1 server on a unix socket, TCP or TLS. Without a pool, each request
 * opens a new connection, so a server restart leaves no stale connection.
 */
export class HttpClient {
  readonly #address: HttpAddress | Tunnel;
  readonly #options: HttpClientOptions;

  constructor(address: HttpAddress | Tunnel, options: HttpClientOptions) {
    this.#address = address;
    this.#options = options;
  }

  /**
   * Returns the parsed response, or undefined if it has no body. `path` has no query. Throws an
   * {@link HttpError} for an unreachable server, an error status or invalid JSON.
   */
  async json(method: string, path: string, options: HttpRequestOptions = {}): Promise<unknown> {
    const response = await this.#sendWithRetries(method, path, options, false);
    options.onHeaders?.(response.headers);
    const text = await this.#readText(response, REPLY_BYTES_MAX, options.signal);
    if (text.trim() === '') return undefined;
    try {
      return parseExactJson(text);
    } catch (error) {
      throw this.#badReply(`expected JSON, received ${JSON.stringify(text.slice(0, 80))}`, error);
    }
  }

  /**
   * Sends an HTTP request and streams the response body without a timeout. The connection closes
   * when the caller stops reading the stream.
   *
   * @throws {HttpError} if the server is unreachable or returns an error status. The stream throws
   *   if the server closes the connection early.
   */
  async stream(
    method: string,
    path: string,
    options: HttpRequestOptions = {},
  ): Promise<AsyncIterable<Uint8Array>> {
    const response = await this.#sendWithRetries(method, path, options, true);
    return this.#chunks(response, options.signal);
  }

  /** Switches to another protocol (RFC 9110 7.8), and returns the connection without a timeout. */
  async upgrade(method: string, path: string, protocol: string, body: unknown): Promise<Socket> {
    const headers = { connection: 'Upgrade', upgrade: protocol };
    const { statusCode, socket } = await this.#sendWithRetries(
      method,
      path,
      { headers, body },
      true,
    );
    if (statusCode === SWITCHING_PROTOCOLS) return socket;
    socket.destroy();
    throw this.#badReply(`expected an upgrade to ${protocol}, received status ${statusCode}`);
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

  /** Sends a request, and retries while the server is starting or responds with `Retry-After`. */
  async #sendWithRetries(
    method: string,
    path: string,
    options: HttpRequestOptions,
    isStreaming: boolean,
  ): Promise<IncomingMessage> {
    const deadlineMs = performance.now() + (this.#options.retryTimeoutMs ?? 0);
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
    const idleTimeoutMs = options.timeoutMs ?? this.#options.timeoutMs ?? TIMEOUT_MS_DEFAULT;
    const address = this.#address;
    const server =
      address.kind === 'tunnel'
        ? ({ kind: 'connected', socket: (await address.open()).setTimeout(idleTimeoutMs) } as const)
        : address;
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      sendRequest({
        server,
        method,
        path: path + formatQuery(options.query ?? {}),
        headers: { ...this.#options.headers, ...options.headers, ...jsonHeaders(json) },
        body: bodyStream ? (request) => void sendStream(request, bodyStream, reject) : json,
        pool: options.pool,
        signal,
        connectTimeoutMs: CONNECT_TIMEOUT_MS,
        handshakeTimeoutMs: options.handshakeTimeoutMs,
        idleTimeoutMs,
        isStreaming,
        mapError: (error) => (signal?.aborted === true ? signal.reason : this.#unreachable(error)),
      }).then(resolve, reject);
    });
    if (!isSuccess(response.statusCode)) throw await this.#refusal(response, signal);
    return response;
  }

  /** The body of an error response is Docker's `{"message"}` or plain text. */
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
    const chunks: Uint8Array[] = []; // The total size of the chunks is BOUNDED by `bytesMax`.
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

/** Describes a connection error, given the operating system's code such as ENOENT. */
export function reasonOf(systemCode: string): string {
  return REASONS[systemCode] ?? systemCode;
}

/** Formats an HTTP server's address for error messages, as a socket path or `host:port`. */
export function formatHttpAddress(address: HttpAddress | Tunnel): string {
  if (address.kind === 'tunnel') return address.url;
  if (address.kind === 'unix') return address.path;
  return formatHostPort(address.host, address.port);
}

/** `onFailure` gets an error of `chunks` before the abort. Other failures are 'error' events. */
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
  // Keep the idle timeout until the socket connects, to detect an unreachable server.
  request.once('socket', (socket) => socket.once('connect', () => request.setTimeout(0)));
  request.flushHeaders(); // Send the HTTP headers now: the body may start much later.
  await pipeline(watched(), request).catch(() => {}); // `onFailure` or the 'error' event reports a failed upload.
}

function isSuccess(status: number | undefined): boolean {
  return status === SWITCHING_PROTOCOLS || (status !== undefined && status >= 200 && status < 300);
}

/** Returns the message of an error response in Docker's format. */
export function messageOf(text: string): string | undefined {
  try {
    const message: unknown = JSON.parse(text)?.message;
    return typeof message === 'string' && message !== '' ? message : undefined;
  } catch {
    return undefined; // The caller shows a non-JSON body as plain text.
  }
}
