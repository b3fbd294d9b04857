import type { Socket } from 'node:net';
import { type Engine, EngineError } from './engine.ts';

/** Where the requests that are not the agent's go. */
export interface DockerProxy {
  readonly engine: Engine;
  /** Whether a request is for the engine; the path is without its query. */
  readonly isForEngine: (method: string, path: string) => boolean;
}

/** The beginning of a connection. */
interface Opening {
  /** All that has been read. */
  readonly bytes: Buffer;
  /** Of `bytes`; 0 if they do not begin with a head. */
  readonly headBytes: number;
}

/** Four times what Node's server takes, which refuses what is no head here. */
const HEAD_BYTES_MAX = 64 * 1024;
const LINE_FEED = 10;
const CARRIAGE_RETURN = 13;

/**
 * Looks at the request with which a connection begins, and joins the connection with one to the engine
 * if the request is for that. Nothing but the head is read or changed: bodies of any length and
 * framing, `100 Continue`, trailers, upgrades, and streams that a client hijacks without an upgrade
 * pass as they are. A connection carries one request, since the next might be for the other side.
 *
 * @param socket - With `allowHalfOpen`, unread.
 * @param serve - Takes a connection whose request is not the engine's, from its first byte on.
 */
export async function passThrough(
  socket: Socket,
  { engine, isForEngine }: DockerProxy,
  serve: (socket: Socket) => void,
): Promise<void> {
  socket.on('error', () => undefined); // 'close' follows, and whoever has the socket then sees that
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
  if (bytes.length > headBytes) socket.unshift(bytes.subarray(headBytes));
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
 * Reads until the head of a request is there, or it is clear that none will be.
 *
 * @returns undefined if the connection ends before; the socket is paused otherwise
 */
async function readOpening(socket: Socket): Promise<Opening | undefined> {
  const { promise, resolve } = Promise.withResolvers<Opening | undefined>();
  let bytes = Buffer.alloc(0); // BOUNDED by HEAD_BYTES_MAX and one chunk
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

/** Whether the first line, as far as it is there, ends as those of HTTP do. */
function mayBecomeHead(bytes: Buffer): boolean {
  const end = bytes.indexOf(LINE_FEED);
  return end < 0 || (end > 1 && bytes[end - 1] === CARRIAGE_RETURN);
}

/** The path of a target, which may be a whole URL (RFC 9112 section 3.2.2). */
function pathOf({ target }: RequestHead): string {
  return target.replace(/^https?:\/\/[^/?]*/i, '').replace(/\?.*$/s, '');
}

/**
 * Makes one connection of two: what comes in on either goes out on the other, no faster than it is
 * read there. The end of a direction ends that direction alone (CloseWrite, of which hijacked streams
 * make use). When one socket is gone the other goes, too, as soon as it has what was written to it.
 *
 * Memory is BOUNDED by the high-water marks of the two.
 *
 * @param onSilence - The engine's side has ended before it said anything; the client's is still open.
 */
function join(client: Socket, upstream: Socket, onSilence: (cause?: unknown) => void): void {
  let cause: unknown;
  const hasSpoken = (): boolean => upstream.bytesRead > 0;
  const onEnd = (): void => {
    upstream.off('end', onEnd).off('close', onEnd);
    if (hasSpoken()) {
      client.end();
    } else {
      client.unpipe(upstream);
      onSilence(cause);
    }
  };
  upstream.on('error', (error) => {
    cause = error;
  });
  upstream.once('end', onEnd).once('close', onEnd);
  upstream.once('close', () => hasSpoken() && client.destroySoon());
  client.once('close', () => {
    // One that broke off does not wait until the engine has read what came before.
    if (client.readableEnded) upstream.destroySoon();
    else upstream.destroy();
  });
  if (client.destroyed) upstream.destroy();
  client.pipe(upstream);
  upstream.pipe(client, { end: false });
}

/** Where `docker inspect` looks for a name before it asks for services, networks and nodes. */
const INSPECTION = /^(?:\/v\d+\.\d+)?\/(?:(?:containers|images|plugins)\/.+\/json|volumes\/[^/]+)$/;

/** Without an engine there is none of its objects: who asks for one goes on to look elsewhere. */
function statusLineOf(method: string, path: string, { status }: EngineError): string {
  if (status === 503) return '503 Service Unavailable';
  const isInspection = method === 'GET' && INSPECTION.test(path);
  return isInspection ? '404 Not Found' : '501 Not Implemented';
}

/** Answers in the engine's place, and takes what the client still sends until it has seen the answer. */
function refuse(socket: Socket, head: RequestHead, error: EngineError): void {
  const { method, target } = head;
  const asked = `${method} ${target.replace(/\?.*$/s, '')}`;
  const message = `${asked} is for the Docker engine, and ${error.message}`;
  const body = Buffer.from(JSON.stringify({ message }));
  const lines = [
    `HTTP/1.1 ${statusLineOf(method, pathOf(head), error)}`,
    'Content-Type: application/json',
    `Content-Length: ${body.length}`,
    'Connection: close',
  ];
  socket.write(`${lines.join('\r\n')}\r\n\r\n`);
  socket.end(method === 'HEAD' ? '' : body);
  socket.resume();
}

/** The head of an HTTP/1 request as it stands on a connection (RFC 9112 sections 3 and 5). */
export interface RequestHead {
  readonly method: string;
  /** As the client wrote it: `/v1.41/containers/json?all=1`, or a whole URL. */
  readonly target: string;
  readonly version: string;
  /** Field lines in their order, names as they were written. */
  readonly fields: readonly (readonly [name: string, value: string])[];
}

/** The end of a head. */
const HEAD_END = '\r\n\r\n';
/** RFC 9112 section 3; a method is a token, a target has no white space. */
const REQUEST_LINE = /^([!#$%&'*+\-.^_`|~0-9A-Za-z]+) (\S+) (HTTP\/1\.[01])$/;
/** RFC 9112 section 5: no white space before the colon, and no folded lines. */
const FIELD_LINE = /^([!#$%&'*+\-.^_`|~0-9A-Za-z]+):[ \t]*(.*?)[ \t]*$/;

/**
 * Length of the head at the start of `bytes`, its empty line included.
 *
 * @returns 0 while its end is not there
 */
export function headLength(bytes: Buffer): number {
  const end = bytes.indexOf(HEAD_END, 0, 'latin1');
  return end < 0 ? 0 : end + HEAD_END.length;
}

/**
 * Reads a head.
 *
 * @param bytes - As many as {@link headLength} says.
 * @returns undefined if it is none of HTTP/1
 */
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

/** Writes a head down. */
export function formatRequestHead({ method, target, version, fields }: RequestHead): Buffer {
  const lines = fields.map(([name, value]) => `${name}: ${value}\r\n`);
  return Buffer.from(`${method} ${target} ${version}\r\n${lines.join('')}\r\n`, 'latin1');
}

/** The members of a list field, such as `Connection`, from all its lines (RFC 9110 section 5.6.1). */
export function listField(head: RequestHead, name: string): readonly string[] {
  return head.fields
    .filter(([field]) => field.toLowerCase() === name)
    .flatMap(([, value]) => value.split(','))
    .map((member) => member.trim())
    .filter((member) => member !== '');
}

/**
 * The head for a connection that carries this request alone: it says `close`, and what else the client
 * asked of its connection, an upgrade above all, stays.
 *
 * @param via - Names who passes it on (RFC 9110 section 7.6.3).
 */
export function forOneConnection(head: RequestHead, via: string): RequestHead {
  const dropped = ['connection', 'keep-alive', 'proxy-connection'];
  const wishes = listField(head, 'connection').filter(
    (wish) => !['close', 'keep-alive'].includes(wish.toLowerCase()),
  );
  return {
    ...head,
    fields: [
      ...head.fields.filter(([name]) => !dropped.includes(name.toLowerCase())),
      ['Connection', [...wishes, 'close'].join(', ')],
      ['Via', `1.1 ${via}`],
    ],
  };
}
