import { STATUS_CODES } from 'node:http';
import type { Socket } from 'node:net';
import { type Engine, EngineError } from './engine.ts';

export interface DockerProxy {
  readonly engine: Engine;
  /** Selects the requests for the engine. `path` excludes the query string. */
  readonly isForEngine: (method: string, path: string) => boolean;
  /** Returns a handler for a selected request that the agent serves in the engine's place. */
  readonly divert?: (head: RequestHead, path: string) => Promise<Diversion | undefined>;
  /** Selects those among them that the agent's handler forwards itself. Their responses end. */
  readonly isTranslated?: (method: string, path: string) => boolean;
}

/**
 * Handler of a request whose body is unread. It must not reject. A handler that returns no reply
 * has taken over the connection.
 */
export type Diversion = (socket: Socket) => Promise<RawReply | undefined>;

export interface RawReply {
  readonly status: number;
  readonly json?: object;
}

/** Request line and header fields of an HTTP/1 request (RFC 9112 sections 3 and 5). */
export interface RequestHead {
  readonly method: string;
  /** Target as the client sent it: `/v1.41/containers/json?all=1`, or an absolute URL. */
  readonly target: string;
  readonly version: string;
  /** HTTP header fields in their original order and capitalization. */
  readonly fields: readonly (readonly [name: string, value: string])[];
}

/** First bytes received on a connection to the Docker API proxy. */
interface Opening {
  readonly bytes: Buffer;
  /** Length of the request line and headers in `bytes`. 0 if they are incomplete. */
  readonly headBytes: number;
}

/**
 * Limit of the Docker Engine (Go's `DefaultMaxHeaderBytes`). dockerode repeats a service's spec in
 * the query. A larger head goes to Node's server, which rejects it.
 */
export const HEAD_BYTES_MAX: number = 1024 * 1024;
const LINE_FEED = 10;
const CARRIAGE_RETURN = 13;

/** Paths of the object types that `docker inspect` tries in its search for a name. */
const INSPECTION = /^(?:\/v\d+\.\d+)?\/(?:(?:containers|images|plugins)\/.+\/json|volumes\/[^/]+)$/;

const HEAD_END = '\r\n\r\n';
/** RFC 9112 section 3. The method is a token, and the target contains no whitespace. */
const REQUEST_LINE = /^([!#$%&'*+\-.^_`|~0-9A-Za-z]+) (\S+) (HTTP\/1\.[01])$/;
/** RFC 9112 section 5. Whitespace before the colon and folded lines are invalid. */
const FIELD_LINE = /^([!#$%&'*+\-.^_`|~0-9A-Za-z]+):[ \t]*(.*?)[ \t]*$/;

/**
 * Connects a client to the Docker Engine if the client's HTTP request is meant for the engine. Only
 * the request line and headers are parsed and changed. Bodies, `100 Continue`, trailers, upgrades
 * and hijacked streams pass through unchanged. Each connection carries one request, because the
 * next request might be meant for the agent.
 *
 * @param socket - Client's socket, not yet read from, with `allowHalfOpen` set.
 * @param serve - Receives the connection, with all its bytes unread, if the request is not for the
 *   engine.
 * @param onProxy - Called if the request is for the engine.
 */
export async function dockerProxy(
  socket: Socket,
  { engine, isForEngine, divert, isTranslated }: DockerProxy,
  serve: (socket: Socket) => void,
  onProxy: () => void,
): Promise<void> {
  socket.on('error', () => undefined); // Ignore socket errors: cleanup runs on the 'close' event.
  const opening = await readOpening(socket);
  if (opening === undefined) {
    socket.destroySoon();
    return;
  }
  const { bytes, headBytes } = opening;
  const head = parseRequestHead(bytes.subarray(0, headBytes));
  if (
    head === undefined ||
    !isForEngine(head.method, pathOf(head)) ||
    engine.hasSent(listField(head, 'via'))
  ) {
    socket.unshift(bytes);
    serve(socket);
    socket.resume();
    return;
  }
  onProxy();
  socket.unshift(bytes);
  const diversion = await divert?.(head, pathOf(head));
  if (diversion === undefined && isTranslated?.(head.method, pathOf(head))) {
    serve(socket);
    // Node's server would drop a client that half-closes after its request, which the engine serves.
    socket.removeAllListeners('end').resume();
    return;
  }
  socket.read(headBytes);
  if (diversion !== undefined) {
    const reply = await diversion(socket);
    if (reply !== undefined) respondRaw(socket, head, reply);
    return;
  }
  try {
    const upstream = await engine.connect();
    upstream.write(formatRequestHead(forOneConnection(head, engine.via)));
    join(socket, upstream, (cause) => refuse(socket, head, engine.away(cause)));
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    refuse(socket, head, error);
  }
}

/**
 * Reads until a request head is complete or cannot become valid, and leaves the socket paused.
 * Returns undefined if the connection ends first.
 */
async function readOpening(socket: Socket): Promise<Opening | undefined> {
  const { promise, resolve } = Promise.withResolvers<Opening | undefined>();
  let bytes = Buffer.alloc(0); // The buffered HTTP headers are BOUNDED by HEAD_BYTES_MAX plus one chunk.
  const onData = (chunk: Buffer): void => {
    bytes = Buffer.concat([bytes, chunk]);
    const headBytes = headLength(bytes);
    if (headBytes === 0 && bytes.length <= HEAD_BYTES_MAX && mayBecomeHead(bytes)) return;
    socket.pause();
    resolve({ bytes, headBytes });
  };
  const onEnd = (): void => resolve(undefined);
  socket.on('data', onData).once('end', onEnd).once('close', onEnd);
  const opening = await promise;
  socket.off('data', onData).off('end', onEnd).off('close', onEnd);
  return opening;
}

/** The first line of a request must be incomplete or end with CRLF. */
function mayBecomeHead(bytes: Buffer): boolean {
  const end = bytes.indexOf(LINE_FEED);
  return end < 0 || (end > 1 && bytes[end - 1] === CARRIAGE_RETURN);
}

/** Returns the path of a request target, which may be an absolute URL (RFC 9112 section 3.2.2). */
function pathOf({ target }: RequestHead): string {
  return target.replace(/^https?:\/\/[^/?]*/i, '').replace(/\?.*$/s, '');
}

/**
 * Pipes two sockets into each other, with backpressure. Each direction ends independently, because
 * hijacked streams use half-close (CloseWrite). When one socket closes, the other socket closes
 * after flushing its data. Memory is BOUNDED by the high-water marks of the two sockets.
 *
 * @param onNoResponse - Called if the engine closes before sending a byte. The client's socket is
 *   still open.
 */
function join(client: Socket, upstream: Socket, onNoResponse: (cause?: unknown) => void): void {
  let cause: unknown;
  const hasResponded = (): boolean => upstream.bytesRead > 0;
  const onEnd = (): void => {
    upstream.off('end', onEnd).off('close', onEnd);
    if (hasResponded()) {
      client.end();
    } else {
      client.unpipe(upstream);
      onNoResponse(cause);
    }
  };
  upstream.on('error', (error) => {
    cause = error;
  });
  upstream.once('end', onEnd).once('close', onEnd);
  upstream.once('close', () => hasResponded() && client.destroySoon());
  client.once('close', () => {
    // If the client aborted, discard the request data that the Docker Engine has not read yet.
    if (client.readableEnded) upstream.destroySoon();
    else upstream.destroy();
  });
  if (client.destroyed) upstream.destroy();
  client.pipe(upstream);
  upstream.pipe(client, { end: false });
}

/**
 * Returns the status and the message for a request while the Docker Engine is unavailable. On a host
 * without an engine, inspect requests get 404, so that `docker inspect` tries the next object type.
 */
export function refusalOf(
  method: string,
  path: string,
  error: EngineError,
): { readonly status: number; readonly message: string } {
  const isInspection = error.status === 501 && method === 'GET' && INSPECTION.test(path);
  const message = `${method} ${path} is for the Docker engine, and ${error.message}`;
  return { status: isInspection ? 404 : error.status, message };
}

function refuse(socket: Socket, head: RequestHead, error: EngineError): void {
  const { status, message } = refusalOf(head.method, pathOf(head), error);
  respondRaw(socket, head, { status, json: { message } });
}

/** Responds without Node's server, and discards further input until the client closes. */
function respondRaw(socket: Socket, { method }: RequestHead, reply: RawReply): void {
  const body = reply.json === undefined ? '' : JSON.stringify(reply.json);
  const lines = [
    `HTTP/1.1 ${reply.status} ${STATUS_CODES[reply.status]}`,
    'Content-Type: application/json',
    `Content-Length: ${Buffer.byteLength(body)}`,
    'Connection: close',
  ];
  socket.end(`${lines.join('\r\n')}\r\n\r\n${method === 'HEAD' ? '' : body}`).resume();
}

/** Returns the length of the head with its final empty line, or 0 if it is incomplete. */
export function headLength(bytes: Buffer): number {
  const end = bytes.indexOf(HEAD_END, 0, 'latin1');
  return end < 0 ? 0 : end + HEAD_END.length;
}

/** Parses exactly {@link headLength} bytes. Returns undefined unless they are valid HTTP/1. */
export function parseRequestHead(bytes: Buffer): RequestHead | undefined {
  const [requestLine = '', ...lines] = bytes.toString('latin1').split('\r\n').slice(0, -2);
  const [, method, target, version] = REQUEST_LINE.exec(requestLine) ?? [];
  if (method === undefined || target === undefined || version === undefined) return undefined;
  const fields: [string, string][] = [];
  for (const line of lines) {
    const [, name, value] = FIELD_LINE.exec(line) ?? [];
    if (name === undefined || value === undefined) return undefined;
    fields.push([name, value]);
  }
  return { method, target, version, fields };
}

export function formatRequestHead({ method, target, version, fields }: RequestHead): Buffer {
  const lines = fields.map(([name, value]) => `${name}: ${value}\r\n`);
  return Buffer.from(`${method} ${target} ${version}\r\n${lines.join('')}\r\n`, 'latin1');
}

/** Returns the members of a list-valued header, from all its lines (RFC 9110 section 5.6.1). */
export function listField(head: RequestHead, name: string): readonly string[] {
  return head.fields
    .filter(([field]) => field.toLowerCase() === name)
    .flatMap(([, value]) => value.split(','))
    .map((member) => member.trim())
    .filter((member) => member !== '');
}

/**
 * Rewrites a head so that the connection closes after this request. Keeps other options, such as
 * `Upgrade`. `via` names this proxy (RFC 9110 section 7.6.3).
 */
export function forOneConnection(head: RequestHead, via: string): RequestHead {
  const dropped = ['connection', 'keep-alive', 'proxy-connection'];
  const options = listField(head, 'connection').filter(
    (option) => !['close', 'keep-alive'].includes(option.toLowerCase()),
  );
  return {
    ...head,
    fields: [
      ...head.fields.filter(([name]) => !dropped.includes(name.toLowerCase())),
      ['Connection', [...options, 'close'].join(', ')],
      ['Via', `1.1 ${via}`],
    ],
  };
}
