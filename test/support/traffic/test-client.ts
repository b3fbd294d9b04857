// Client process for the end-to-end tests. Reads one command per JSON line and prints one JSON line
// per result. `TestClient` in services.ts runs this process in a network namespace.
import { createHash, randomBytes } from 'node:crypto';
import { createSocket, type Socket as UdpSocket } from 'node:dgram';
import { once } from 'node:events';
import type { IncomingMessage } from 'node:http';
import { connect, isIPv6, type Socket } from 'node:net';
import { createInterface } from 'node:readline';

// An import would load undici, which doubles the start time.
const { request: httpRequest } = process.getBuiltinModule('node:http');

/** Timeout of a request. Covers several SYN retransmissions and a host that stalls for seconds. */
const TIMEOUT_MS = 10_000;
const CONCURRENCY = 10;
/** Timeout after which a silent connection counts as lost. Covers many retransmissions. */
const SILENCE_MS = 20_000;

// Constants from linux/socket.h and linux/net.h.
const AF_INET6 = 10;
const SOCK_DGRAM = 2;
// Socket option from linux/in6.h that adds a destination options header before the UDP header.
const IPPROTO_IPV6 = 41;
const IPV6_DSTOPTS = 59;
/**
 * Destination options header (RFC 8200 sections 4.2 and 4.6). Fields: next header (set by the
 * kernel), length 0, and 4 bytes of PadN.
 */
const DESTINATION_OPTIONS = Uint8Array.of(0, 0, 1, 4, 0, 0, 0, 0);

interface Reply {
  readonly ok: boolean;
  readonly task?: string;
  readonly client?: string;
  readonly error?: string;
}

/** Command from the test. Each command uses only some of the fields. */
interface Command {
  readonly do: string;
  readonly urls?: readonly string[];
  readonly count?: number;
  readonly url?: string;
  readonly bytes?: number;
  readonly host?: string;
  readonly port?: number;
  readonly sizes?: readonly number[];
  readonly destinationOptions?: boolean;
  readonly id?: string;
  readonly text?: string;
  readonly attempts?: number;
  readonly everyMs?: number;
  readonly timeoutMs?: number;
}

/** Connections that stay open between commands. */
const connections = new Map<
  string,
  { readonly socket: Socket; readonly lines: AsyncIterator<string> }
>();

interface ExchangeOptions {
  readonly body?: Uint8Array | undefined;
  readonly localPort?: number | undefined;
  readonly timeoutMs?: number | undefined;
}

function exchange(
  url: string,
  { body, localPort, timeoutMs = TIMEOUT_MS }: ExchangeOptions = {},
): Promise<{ response: IncomingMessage; data: Buffer }> {
  return new Promise((resolve, reject) => {
    const method = body === undefined ? 'GET' : 'POST';
    const options = { method, agent: false, timeout: timeoutMs, localPort } as const;
    const call = httpRequest(url, options, (response) => {
      const chunks: Buffer[] = [];
      response.on('data', (chunk: Buffer) => chunks.push(chunk));
      response.on('error', reject);
      response.on('end', () => resolve({ response, data: Buffer.concat(chunks) }));
    });
    call.on('timeout', () => call.destroy(new Error('timed out')));
    call.on('error', reject);
    call.end(body);
  });
}

async function get(url: string, localPort?: number, timeoutMs?: number): Promise<Reply> {
  try {
    const { response, data } = await exchange(url, { localPort, timeoutMs });
    return { ok: response.statusCode === 200, ...JSON.parse(data.toString()) };
  } catch (error) {
    return { ok: false, error: String(error) };
  }
}

async function getMany({ urls = [], count = 1, timeoutMs }: Command): Promise<Reply[]> {
  const replies: Reply[] = [];
  let next = 0;
  const worker = async (): Promise<void> => {
    while (next < count) {
      const url = urls[next % urls.length] ?? '';
      next += 1;
      replies.push(await get(url, undefined, timeoutMs));
    }
  };
  await Promise.all(Array.from({ length: Math.min(CONCURRENCY, count) }, worker));
  return replies;
}

/**
 * Requests all URLs concurrently from the same local port. Runs `count` rounds on consecutive
 * ports.
 */
async function getByOnePort({ urls = [], port = 0, count = 1 }: Command): Promise<Reply[]> {
  const replies: Reply[] = [];
  for (let turn = 0; turn < count; turn += 1) {
    replies.push(...(await Promise.all(urls.map((url) => get(url, port + turn)))));
  }
  return replies;
}

function sha256(data: Uint8Array): string {
  return createHash('sha256').update(data).digest('hex');
}

async function upload(url: string, bytes: number): Promise<{ sent: string; received: string }> {
  const body = randomBytes(bytes);
  const { data } = await exchange(url, { body });
  return { sent: sha256(body), received: data.toString() };
}

async function download(url: string): Promise<{ sent: string; received: string; bytes: number }> {
  const { response, data } = await exchange(url);
  return {
    sent: String(response.headers['x-sha256']),
    received: sha256(data),
    bytes: data.length,
  };
}

/**
 * Sends a request on a new connection every 50 ms. Returns the milliseconds until the first
 * success.
 */
async function firstAnswer(url: string): Promise<number> {
  const startedAt = performance.now();
  return await new Promise((resolve) => {
    const timer = setInterval(async () => {
      const { ok } = await get(url);
      if (!ok) return;
      clearInterval(timer);
      resolve(performance.now() - startedAt);
    }, 50);
  });
}

interface AskOptions {
  readonly attempts?: number;
  readonly destinationOptions?: boolean;
}

/**
 * Sends a datagram and waits for the response. Resends once per second, because UDP may lose
 * datagrams.
 */
async function ask(
  host: string,
  port: number,
  payload: Uint8Array,
  { attempts = 15, destinationOptions = false }: AskOptions = {},
): Promise<Buffer | undefined> {
  const plain = () => createSocket(isIPv6(host) ? 'udp6' : 'udp4');
  const socket = destinationOptions ? await socketWithOptions() : plain();
  try {
    for (let attempt = 0; attempt < attempts; attempt += 1) {
      const answered = once(socket, 'message', { signal: AbortSignal.timeout(1_000) });
      socket.send(payload, port, host);
      const answer = await answered.catch(() => undefined);
      if (answer !== undefined) return answer[0] as Buffer;
    }
    return undefined;
  } finally {
    socket.close();
  }
}

/**
 * Creates a UDP socket that adds a destination options header to every datagram. Node.js lacks this
 * socket option but can adopt a file descriptor.
 */
async function socketWithOptions(): Promise<UdpSocket> {
  // Few clients need this module, which would add a quarter to each start.
  const { check, socket: openSocket, setsockopt } = await import('../../../src/io/linux/ffi.ts');
  const fd = check(openSocket(AF_INET6, SOCK_DGRAM, 0), 'socket', 'AF_INET6');
  const { length } = DESTINATION_OPTIONS;
  const result = setsockopt(fd, IPPROTO_IPV6, IPV6_DSTOPTS, DESTINATION_OPTIONS, length);
  check(result, 'setsockopt', 'IPV6_DSTOPTS');
  const socket = createSocket('udp6');
  const isListening = once(socket, 'listening');
  socket.bind({ fd });
  await isListening;
  return socket;
}

/** Sends one datagram of each size and returns the sizes that were echoed intact. */
async function echoed(command: Command): Promise<number[]> {
  const { host = '', port = 0, sizes = [], destinationOptions = false } = command;
  const good: number[] = [];
  for (const size of sizes) {
    const payload = randomBytes(size);
    const answer = await ask(host, port, payload, { destinationOptions });
    if (answer?.equals(payload)) good.push(size);
  }
  return good;
}

/**
 * Sends a burst of equal-sized datagrams and collects the echoes. The digests ignore order, because
 * UDP may reorder datagrams.
 */
async function burst(command: Command): Promise<{ sent: string; received: string }> {
  const { host = '', port = 0, count = 1, bytes = 1 } = command;
  const socket = createSocket(isIPv6(host) ? 'udp6' : 'udp4');
  const datagrams = Array.from({ length: count }, () => randomBytes(bytes));
  const answers: Buffer[] = [];
  try {
    const complete = new Promise<void>((resolve) => {
      const silence = setTimeout(resolve, SILENCE_MS);
      socket.on('message', (answer) => {
        answers.push(answer);
        silence.refresh();
        if (answers.length < count) return;
        clearTimeout(silence);
        resolve();
      });
    });
    for (const datagram of datagrams) socket.send(datagram, port, host);
    await complete;
  } finally {
    socket.close();
  }
  const digest = (all: readonly Buffer[]): string =>
    `${all.length} ${sha256(Buffer.concat(all.toSorted(Buffer.compare)))}`;
  return { sent: digest(datagrams), received: digest(answers) };
}

async function who({ host = '', port = 0, attempts = 15 }: Command): Promise<Reply> {
  const answer = await ask(host, port, Buffer.from('who'), { attempts });
  return answer === undefined ? { ok: false } : { ok: true, ...JSON.parse(answer.toString()) };
}

async function open(id: string, host: string, port: number): Promise<boolean> {
  const socket = connect({ host, port, noDelay: true });
  await once(socket, 'connect', { signal: AbortSignal.timeout(TIMEOUT_MS) });
  socket.on('error', () => socket.destroy());
  const lines = createInterface({ input: socket })[Symbol.asyncIterator]();
  connections.set(id, { socket, lines });
  return true;
}

/**
 * Sends a line on an open connection. Returns the reply `TASK LINE`, or null if the connection is
 * lost.
 */
async function say(id: string, text: string): Promise<string | null> {
  const connection = connections.get(id);
  if (connection === undefined || connection.socket.destroyed) return null;
  connection.socket.write(`${text}\n`);
  const silence = new Promise<null>((resolve) => {
    setTimeout(() => resolve(null), SILENCE_MS).unref();
  });
  // A connection reset either ends the line iterator or rejects with the socket's error.
  const line = connection.lines.next().then(
    ({ value, done }) => (done === true ? null : value),
    () => null,
  );
  return await Promise.race([line, silence]);
}

/** UDP sockets that stay open between commands. */
const datagramFlows = new Map<string, UdpSocket>();

/**
 * Sends one datagram from the socket `id`, which stays open. Returns the echo, or null if the
 * datagram or its echo is lost.
 */
async function sayByUdp({
  id = '',
  host = '',
  port = 0,
  text = '',
}: Command): Promise<string | null> {
  const socket = datagramFlows.get(id) ?? createSocket(isIPv6(host) ? 'udp6' : 'udp4').unref();
  datagramFlows.set(id, socket);
  socket.send(text, port, host);
  const echo = once(socket, 'message', { signal: AbortSignal.timeout(SILENCE_MS) });
  return await echo.then(
    ([message]) => String(message),
    () => null,
  );
}

/** Timeout for outstanding responses after a heartbeat's last datagram. */
const LAST_ANSWER_MS = 20_000;

/**
 * Sender of UDP datagrams at a fixed interval. Counts the responses and measures the longest gap
 * between them.
 */
class Heartbeat {
  readonly #socket = createSocket('udp4');
  readonly #timer: NodeJS.Timeout;
  #lastMs = performance.now();
  #longestMs = 0;
  #sent = 0;
  #answers = 0;
  #onAnswer: () => void = () => {};

  constructor({ host, port, everyMs }: Command) {
    this.#socket.on('message', () => {
      this.#answers += 1;
      this.#note();
      this.#onAnswer();
    });
    // A refused datagram counts the same as a lost datagram.
    this.#socket.on('error', () => {});
    this.#timer = setInterval(() => {
      this.#sent += 1;
      this.#socket.send('beat', port, host);
    }, everyMs);
  }

  /** Stops sending and waits for the outstanding responses. */
  async end(): Promise<{ longestMs: number; sent: number; answers: number }> {
    clearInterval(this.#timer);
    this.#note();
    const late = AbortSignal.timeout(LAST_ANSWER_MS);
    await new Promise<void>((resolve) => {
      const check = (): void => {
        if (this.#answers >= this.#sent || late.aborted) resolve();
      };
      this.#onAnswer = check;
      late.addEventListener('abort', check);
      check();
    });
    this.#socket.close();
    return { longestMs: this.#longestMs, sent: this.#sent, answers: this.#answers };
  }

  #note(): void {
    const nowMs = performance.now();
    this.#longestMs = Math.max(this.#longestMs, nowMs - this.#lastMs);
    this.#lastMs = nowMs;
  }
}

const heartbeats = new Map<string, Heartbeat>();

async function endHeartbeat(id: string) {
  const ended = await heartbeats.get(id)?.end();
  heartbeats.delete(id);
  return ended;
}

async function perform(command: Command): Promise<unknown> {
  const { url = '', host = '', port = 0, id = '' } = command;
  switch (command.do) {
    case 'get':
      return await getMany(command);
    case 'getByOnePort':
      return await getByOnePort(command);
    case 'firstAnswer':
      return await firstAnswer(url);
    case 'upload':
      return await upload(url, command.bytes ?? 0);
    case 'download':
      return await download(url);
    case 'echo':
      return await echoed(command);
    case 'burst':
      return await burst(command);
    case 'who':
      return await Promise.all(Array.from({ length: command.count ?? 1 }, () => who(command)));
    case 'open':
      return await open(id, host, port);
    case 'say':
      return await say(id, command.text ?? '');
    case 'end':
    case 'resetAndDestroy':
      await once(connections.get(id)!.socket[command.do](), 'close');
      return true;
    case 'sayByUdp':
      return await sayByUdp(command);
    case 'beat':
      heartbeats.set(id, new Heartbeat(command));
      return true;
    case 'endBeat':
      return await endHeartbeat(id);
    default:
      throw new Error(`Cannot perform ${JSON.stringify(command.do)}: no such command`);
  }
}

console.log('ready');
for await (const line of createInterface({ input: process.stdin })) {
  const answer = await perform(JSON.parse(line) as Command).then(
    (result) => ({ result }),
    (error: unknown) => ({ error: String(error) }),
  );
  console.log(JSON.stringify(answer));
}
for (const { socket } of connections.values()) socket.destroy();
