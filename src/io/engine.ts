import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { stat } from 'node:fs/promises';
import type { IncomingMessage } from 'node:http';
import { createConnection, type Socket } from 'node:net';
import { Readable } from 'node:stream';
import { jsonHeaders, sendRequest } from './http-request.ts';

/** Why the engine cannot be asked. */
export type EngineErrorDetail =
  /** None serves the socket, or none is to be used. */
  | { readonly code: 'NO_ENGINE' }
  /** It does not take the connection, or broke it before it answered. */
  | { readonly code: 'ENGINE_AWAY' };

/** That the engine cannot be asked; the message completes a sentence: "…, and no engine serves …". */
export class EngineError extends Error {
  override readonly name = 'EngineError';
  readonly detail: EngineErrorDetail;

  constructor(detail: EngineErrorDetail, message: string, options?: ErrorOptions) {
    super(message, options);
    this.detail = detail;
  }

  /** The HTTP status that says the same. */
  get status(): 501 | 503 {
    return this.detail.code === 'NO_ENGINE' ? 501 : 503;
  }
}

/** A request that the agent makes by itself, or hands on after it has looked at it. */
export interface EngineRequest {
  readonly method: string;
  /** Path and query, as the client wrote them. */
  readonly target: string;
  readonly body?: string;
  /** Longest wait for the head of the answer; as long as it takes if absent. */
  readonly timeoutMs?: number;
  /** Aborting it breaks the request, and the body of the answer, off. */
  readonly signal?: AbortSignal;
}

/** Statuses whose answers have no body (RFC 9110 section 6.4.1). */
const STATUS_WITHOUT_BODY = [204, 205, 304];
/** Fields that are about one connection (RFC 9110 section 7.6.1), which the next one has of its own. */
const HOP_BY_HOP = ['connection', 'keep-alive', 'transfer-encoding', 'trailer', 'upgrade'];

/**
 * The Docker engine of this host, on its unix socket. Whether there is one is asked with every
 * request: it may be installed, stopped and started while the agent runs.
 */
export class Engine {
  /** Undefined if the agent is to use none. */
  readonly socketPath: string | undefined;
  /** Names this agent in the `Via` field of all it sends there: whatever comes back with it went in a circle. */
  readonly via: string = `weft-${randomUUID()}`;
  readonly #ownSocketPath: string;

  /** @param ownSocketPath - The agent's own socket, which is never taken for an engine's. */
  constructor(socketPath: string | undefined, ownSocketPath: string) {
    this.socketPath = socketPath;
    this.#ownSocketPath = ownSocketPath;
  }

  /**
   * Whether a request has gone through this agent before: what is taken for an engine leads back to it.
   *
   * @param via - The members of its `Via` field.
   */
  hasSent(via: readonly string[]): boolean {
    return via.some((hop) => hop.trim().endsWith(` ${this.via}`));
  }

  /** Where this agent looks for an engine, or why it does not, for a sentence. */
  get absence(): string {
    return this.socketPath === undefined
      ? 'this agent uses none (--engine-socket none)'
      : `no engine serves ${this.socketPath} on this host`;
  }

  /**
   * Opens a connection to the engine.
   *
   * @throws {EngineError} if there is none, or it does not take it
   */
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
   * Sends one request and hands out the answer, whatever it says, with its body as it comes.
   *
   * @throws {EngineError} if there is no engine, or it gives no answer
   * @throws the signal's reason if that is aborted
   */
  async fetch({ method, target, body, timeoutMs, signal }: EngineRequest): Promise<Response> {
    const response = await sendRequest({
      server: { kind: 'connected', socket: await this.connect() },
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
      mapError: (error) => (signal?.aborted === true ? signal.reason : this.failure(error)),
    });
    try {
      return toResponse(response);
    } catch (error) {
      throw this.failure(error); // `Response` rejects a status outside 200 to 599.
    }
  }

  /** What is said of an engine that broke the connection off before its answer. */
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

  /** Whether a path leads to the agent's own socket, by links or under another name. */
  async #isOwnSocket(path: string): Promise<boolean> {
    if (path === this.#ownSocketPath) return true;
    const [theirs, own] = await Promise.all(
      [path, this.#ownSocketPath].map((file) => stat(file).catch(() => undefined)),
    );
    if (theirs === undefined || own === undefined) return false;
    return theirs.dev === own.dev && theirs.ino === own.ino;
  }
}

function reasonOf(error: Error): string {
  const { code } = error as NodeJS.ErrnoException;
  if (code === 'ECONNREFUSED') return 'the connection was refused';
  if (code === 'EACCES') return 'permission denied';
  if (code === 'ECONNRESET' || code === 'EPIPE') return 'it closed the connection';
  return code ?? error.message;
}

/** The answer as `fetch` gives it; leaving its body closes the connection. */
function toResponse(response: IncomingMessage): Response {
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
  return new Response(Readable.toWeb(response) as ReadableStream<Uint8Array>, { status, headers });
}
