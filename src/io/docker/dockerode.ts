// The only module that loads dockerode, the Docker client library. The module creates clients,
// negotiates the API version and converts dockerode's errors.
import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import { inspect } from 'node:util';
import type Docker from 'dockerode';
import * as z from 'zod';
import { operationFailed } from '../../core/coded-error.ts';
import { LineSplitter } from '../../core/json-lines.ts';
import { abortable } from '../../core/promises.ts';
import { isApiVersion, TESTED_API_VERSION } from './api-version.ts';
import { type Engine, limitResponse } from './engine.ts';

const PING_TIMEOUT_MS = 10_000;

const errorBodySchema = z.object({ message: z.string() });

/** Error response of the Docker Engine. The error message is the engine's own text. */
export class EngineRefusal extends Error {
  override readonly name = 'EngineRefusal';
  /** HTTP status, such as 404 for a missing object or 409 for a conflict. */
  readonly status: number;

  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

/** Methods of {@link Engine} that connect dockerode to the engine's socket. */
export type EngineConnection = Pick<Engine, 'connect' | 'failure' | 'socketPath' | 'via'>;

export interface EngineCall {
  /** Version for the URL path, such as `1.51`. If absent, the path has no version prefix. */
  readonly apiVersion?: string;
  /** Timeout for the response's first byte, and again for its rest. The default is no limit. */
  readonly timeoutMs?: number;
  /** Closes the connection, even while a streamed response is arriving. */
  readonly signal?: AbortSignal;
}

/** Fields of the errors that dockerode throws. */
interface DockerodeError extends Error {
  readonly statusCode?: number;
  readonly json?: unknown;
}

/** The first call loads dockerode, which costs memory, so wait until the engine has connected. */
async function createDocker(
  socketPath: string | undefined,
  apiVersion: string | undefined,
  options: Docker.DockerOptions,
): Promise<Docker> {
  const { default: Dockerode } = await import('dockerode');
  const version = apiVersion === undefined ? undefined : `v${apiVersion}`;
  const docker = withoutDockerVariables(() => new Dockerode({ ...options, socketPath, version }));
  refuseRedirectedPaths(docker);
  return docker;
}

/**
 * Refuses request paths with an empty, `.` or `..` segment, which the Docker Engine answers with a
 * redirect. dockerode would follow the redirect over TCP, and a failure there would crash the
 * agent.
 */
function refuseRedirectedPaths({ modem }: Docker): void {
  const send = modem.dial.bind(modem);
  modem.dial = (options, callback) => {
    const [path = ''] = options.path.split('?');
    const segments = path.split(/\/|%2f/i).slice(1);
    if (!segments.some((segment) => /^(?:\.|%2e){0,2}$/i.test(segment))) {
      return send(options, callback);
    }
    const message = `Cannot request ${JSON.stringify(path)}: expected a name in each segment`;
    callback?.(new EngineRefusal(404, message), null);
  };
}

/**
 * Sends one dockerode request on a connection from {@link Engine.connect}.
 * Enforces the limits on the socket, because dockerode buffers without a bound and misses truncated responses.
 *
 * @param send - Calls exactly one method of dockerode.
 * @throws {EngineError} if there is no engine, or the engine does not respond
 * @throws {EngineRefusal} if the engine responds with an error
 * @throws the signal's reason if the signal is aborted
 */
export async function callEngine<Result>(
  engine: EngineConnection,
  call: EngineCall,
  send: (docker: Docker) => Promise<Result>,
): Promise<Result> {
  const socket = await engine.connect();
  const limits = limitSocket(socket, call);
  try {
    const agent = new (process.getBuiltinModule('node:http').Agent)();
    // docker-modem formats the agent in full depth for a debug line, even if it prints none.
    Object.assign(agent, { createConnection: () => socket, [inspect.custom]: () => 'agent' });
    const options = { agent, headers: { host: 'docker', via: `1.1 ${engine.via}` } };
    const docker = await createDocker(engine.socketPath, call.apiVersion, options);
    limits.closed.throwIfAborted();
    return await abortable(send(docker), limits.closed);
  } catch (error) {
    socket.destroy();
    call.signal?.throwIfAborted();
    throw toRefusal(error) ?? engine.failure(socket.errored ?? error);
  } finally {
    limits.end();
  }
}

/** Like {@link callEngine}, for a streamed response. The stream throws the same errors. */
export async function streamEngine(
  engine: EngineConnection,
  call: EngineCall,
  send: (docker: Docker) => Promise<NodeJS.ReadableStream>,
): Promise<AsyncIterable<Uint8Array>> {
  const stream = await callEngine(engine, call, send);
  async function* chunks(): AsyncGenerator<Uint8Array> {
    try {
      for await (const chunk of stream)
        yield typeof chunk === 'string' ? Buffer.from(chunk) : chunk;
    } catch (error) {
      call.signal?.throwIfAborted();
      throw engine.failure(error);
    }
  }
  return chunks();
}

/**
 * Pings the engine as Docker's client does, and returns the older of its newest version and {@link
 * TESTED_API_VERSION}. Throws an {@link EngineError} if no engine responds.
 */
export async function negotiateApiVersion(engine: EngineConnection): Promise<string> {
  // `docker.ping()` discards the `Api-Version` header, which a response of any status can carry.
  const statuses = Object.keys(process.getBuiltinModule('node:http').STATUS_CODES);
  const statusCodes = Object.fromEntries(statuses.map((status) => [status, true]));
  const response = (await callEngine(engine, { timeoutMs: PING_TIMEOUT_MS }, (docker) =>
    dial(docker, { method: 'GET', path: '/_ping', isStream: true, statusCodes }),
  )) as IncomingMessage;
  response.destroy();
  const newest = String(response.headers['api-version'] ?? '');
  if (!/^1\.\d{1,4}$/.test(newest)) {
    throw operationFailed(
      `Cannot use the engine: expected an Api-Version such as ${TESTED_API_VERSION} in its answer to GET /_ping, got ${JSON.stringify(newest)}`,
    );
  }
  return isApiVersion(newest, TESTED_API_VERSION) ? TESTED_API_VERSION : newest;
}

/** Sends a request that dockerode's methods cannot express, through docker-modem. */
export function dial(
  docker: Docker,
  options: Parameters<Docker['modem']['dial']>[0],
): Promise<unknown> {
  return new Promise((resolve, reject) => {
    docker.modem.dial(options, (error, result) => (error ? reject(error) : resolve(result)));
  });
}

/** Returns an error handler that ignores the engine's refusals with these HTTP statuses. */
export function ignoreStatus(...statuses: readonly number[]): (error: unknown) => undefined {
  return (error) => {
    if (error instanceof EngineRefusal && statuses.includes(error.status)) return undefined;
    throw error;
  };
}

/**
 * Yields the lines that are not blank. Throws for one above `charsMax`, with a `subject` such as
 * `an event` in the message.
 */
export async function* readLines(
  stream: AsyncIterable<Uint8Array>,
  charsMax: number,
  subject: string,
): AsyncGenerator<string> {
  const lines = new LineSplitter(charsMax, `The engine sent ${subject} without end`);
  const isFilled = (line: string): boolean => line.trim() !== '';
  for await (const chunk of stream) {
    yield* [...lines.take(chunk)].filter(isFilled);
  }
  yield* [...lines.take(undefined)].filter(isFilled);
}

/** Extracts the engine's error response from a dockerode error. Returns undefined for other failures. */
function toRefusal(error: unknown): EngineRefusal | undefined {
  if (error instanceof EngineRefusal) return error;
  const { statusCode, json, message } = error as DockerodeError;
  if (statusCode === undefined) return undefined;
  // For streams and plain text, dockerode has the engine's text only inside its own message.
  const text =
    errorBodySchema.safeParse(json).data?.message ??
    message.replace(/^\(HTTP code \d+\) .*? - /, '').trim();
  return new EngineRefusal(
    statusCode,
    text || `the engine answered with HTTP status ${statusCode}`,
  );
}

interface SocketLimits {
  /** Aborts with the connection's error when the connection closes or fails. */
  readonly closed: AbortSignal;
  /** Lifts the timeout and the size limit. The reader of a stream applies its own. */
  readonly end: () => void;
}

/** Closes the socket if the request times out or is aborted, or the response is too large. */
function limitSocket(socket: Socket, { timeoutMs, signal }: EngineCall): SocketLimits {
  const timer =
    timeoutMs === undefined
      ? undefined
      : setTimeout(() => socket.destroy(new Error(`silent for ${timeoutMs} ms`)), timeoutMs);
  const liftLimit = limitResponse(socket);
  const destroy = (): void => void socket.destroy();
  const closed = new AbortController();
  const restart = (): void => void timer?.refresh();
  socket.once('data', restart);
  socket.on('error', (error) => closed.abort(error));
  socket.once('close', () => {
    signal?.removeEventListener('abort', destroy);
    // Defer the hang-up error, so that dockerode can deliver a complete response first.
    const error = Object.assign(new Error('socket hang up'), { code: 'ECONNRESET' });
    setImmediate(() => closed.abort(error));
  });
  signal?.addEventListener('abort', destroy, { once: true });
  if (signal?.aborted === true) destroy();
  const end = (): void => {
    clearTimeout(timer);
    socket.off('data', restart);
    liftLimit();
  };
  return { closed: closed.signal, end };
}

/**
 * Calls `create` with the `DOCKER_*` environment variables removed, because dockerode would prefer
 * them to the configured socket path. `create` must be synchronous, so that no other code runs
 * without the variables.
 */
function withoutDockerVariables<Result>(create: () => Result): Result {
  const { env } = process;
  const hidden = Object.entries(env).filter(([name]) => name.startsWith('DOCKER_'));
  for (const [name] of hidden) delete env[name];
  try {
    return create();
  } finally {
    Object.assign(env, Object.fromEntries(hidden));
  }
}
