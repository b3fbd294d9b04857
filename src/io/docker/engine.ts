import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { stat } from 'node:fs/promises';
import type { IncomingMessage } from 'node:http';
import { createConnection, type Socket } from 'node:net';
import { CodedError } from '../../core/coded-error.ts';
import { jsonHeaders, sendRequest } from '../http/http-request.ts';

export type EngineErrorDetail =
  /** The Docker Engine's socket does not exist, or the agent is configured without an engine. */
  | { readonly code: 'NO_ENGINE' }
  /** The engine refused the connection, closed it too early, timed out or sent too much. */
  | { readonly code: 'ENGINE_AWAY' };

/** Error for an unavailable engine. Its message is a fragment that callers embed in theirs. */
export class EngineError extends CodedError<EngineErrorDetail> {
  override readonly name = 'EngineError';

  /** 501 if the host has no Docker Engine, 503 if the engine does not respond. */
  get status(): 501 | 503 {
    return this.detail.code === 'NO_ENGINE' ? 501 : 503;
  }
}

/** Request that the agent sends to the engine on behalf of an API client. */
export interface EngineRequest {
  readonly method: string;
  /** URL path and query string of the request, as the API client sent them. */
  readonly target: string;
  readonly body?: string;
  /** Timeout for the response headers. The default is no limit. */
  readonly timeoutMs?: number;
  /** True for a response without a size limit, whose reader must not buffer it. */
  readonly isStream?: true;
  /** Signal that aborts the request and the response body. */
  readonly signal?: AbortSignal;
}

/** Maximum size of a buffered response. A list of 10,000 containers has about 30 MB. */
const RESPONSE_BYTES_MAX = 128 * 1024 * 1024;
/** Statuses whose responses have no body (RFC 9110 section 6.4.1). */
const STATUS_WITHOUT_BODY = [204, 205, 304];
/** Hop-by-hop headers, which a proxy must not forward (RFC 9110 section 7.6.1). */
const HOP_BY_HOP = ['connection', 'keep-alive', 'transfer-encoding', 'trailer', 'upgrade'];

/**
 * Unix socket of this host's Docker engine. Every request gets its own connection from
 * {@link Engine.connect}, because the engine may be installed, stopped or started while the agent runs.
 */
export class Engine {
  /** Path of the engine's socket. Undefined if the agent is configured without an engine. */
  readonly socketPath: string | undefined;
  /** Name of this agent in `Via`. An incoming request with this name reveals a proxy loop. */
  readonly via: string = `weft-${randomUUID()}`;
  readonly #ownSocketPath: string;

  /** @param ownSocketPath - The agent's own socket, which is never used as the engine's. */
  constructor(socketPath: string | undefined, ownSocketPath: string) {
    this.socketPath = socketPath;
    this.#ownSocketPath = ownSocketPath;
  }

  /** Checks the members of a `Via` header for a loop from the engine's socket to this agent. */
  hasSent(via: readonly string[]): boolean {
    return via.some((hop) => hop.trim().endsWith(` ${this.via}`));
  }

  /** Sentence fragment for error messages that explains why the agent has no Docker Engine. */
  get absence(): string {
    return this.socketPath === undefined
      ? 'this agent uses none (--engine-socket none)'
      : `no engine serves ${this.socketPath} on this host`;
  }

  /** @throws {EngineError} if there is no engine, or it refuses the connection */
  async connect(): Promise<Socket> {
    const path = this.socketPath;
    if (path === undefined || (await this.#isOwnSocket(path))) throw this.#missing();
    const socket = createConnection({ path, allowHalfOpen: true });
    try {
      await once(socket, 'connect');
      return socket;
    } catch (error) {
      throw this.failure(error);
    }
  }

  /**
   * Forwards a client's request and returns the response, whatever its status, with a streamed
   * body that fails like the call. The agent's own requests use `callEngine` instead.
   *
   * @throws {EngineError} if there is no engine, or the engine does not respond
   * @throws the signal's reason if the signal is aborted
   */
  async fetch(request: EngineRequest): Promise<Response> {
    const { method, target, body, timeoutMs, signal } = request;
    const socket = await this.connect();
    const mapError = (error: unknown): unknown =>
      signal?.aborted === true ? signal.reason : this.failure(socket.errored ?? error);
    if (!request.isStream) limitResponse(socket);
    const response = await sendRequest({
      server: { kind: 'connected', socket },
      method,
      path: target,
      headers: {
        host: 'docker',
        via: `1.1 ${this.via}`,
        connection: 'close',
        ...jsonHeaders(body),
      },
      body,
      signal,
      responseTimeoutMs: timeoutMs,
      mapError,
    });
    try {
      return toResponse(response, mapError);
    } catch (error) {
      throw this.failure(error); // The fetch `Response` class rejects a status outside 200 to 599.
    }
  }

  /** Returns the error for a connection that failed before the response was complete. */
  away(cause?: unknown): EngineError {
    const reason = cause instanceof Error ? reasonOf(cause) : 'it closed the connection';
    return new EngineError(
      { code: 'ENGINE_AWAY' },
      `the engine at ${this.socketPath} does not answer: ${reason}`,
      { cause },
    );
  }

  /** Converts a socket error to NO_ENGINE if the socket does not exist, and to ENGINE_AWAY otherwise. */
  failure(error: unknown): EngineError {
    return (error as NodeJS.ErrnoException).code === 'ENOENT' ? this.#missing() : this.away(error);
  }

  #missing(): EngineError {
    return new EngineError({ code: 'NO_ENGINE' }, this.absence);
  }

  /** Checks whether a path refers to the agent's own socket, including through links or mounts. */
  async #isOwnSocket(path: string): Promise<boolean> {
    if (path === this.#ownSocketPath) return true;
    const [theirs, own] = await Promise.all(
      [path, this.#ownSocketPath].map((file) => stat(file).catch(() => undefined)),
    );
    if (theirs === undefined || own === undefined) return false;
    return theirs.dev === own.dev && theirs.ino === own.ino;
  }
}

/** Fails a connection that receives too much. Returns a function that lifts the limit. */
export function limitResponse(socket: Socket): () => void {
  const check = (): void => {
    if (socket.bytesRead > RESPONSE_BYTES_MAX) socket.destroy(new Error('its response has no end'));
  };
  socket.on('data', check);
  return () => void socket.off('data', check);
}

function reasonOf(error: Error): string {
  const { code } = error as NodeJS.ErrnoException;
  if (code === 'ECONNREFUSED') return 'the connection was refused';
  if (code === 'EACCES') return 'permission denied';
  if (code === 'ECONNRESET' || code === 'EPIPE') return 'it closed the connection';
  return code ?? error.message;
}

/** Converts a Node response to a fetch `Response`. Canceling the body closes the connection. */
function toResponse(response: IncomingMessage, mapError: (error: unknown) => unknown): Response {
  const status = response.statusCode ?? 502;
  const headers = new Headers();
  for (let at = 0; at < response.rawHeaders.length; at += 2) {
    const [name = '', value = ''] = response.rawHeaders.slice(at, at + 2);
    if (!HOP_BY_HOP.includes(name.toLowerCase())) headers.append(name, value);
  }
  if (STATUS_WITHOUT_BODY.includes(status)) {
    response.resume();
    return new Response(null, { status, headers });
  }
  const chunks = response[Symbol.asyncIterator]();
  const body = new ReadableStream<Uint8Array>({
    pull: (controller) =>
      chunks.next().then(
        ({ done, value }) => (done ? controller.close() : controller.enqueue(value)),
        (error) => controller.error(mapError(error)),
      ),
    cancel: () => void response.destroy(),
  });
  return new Response(body, { status, headers });
}
