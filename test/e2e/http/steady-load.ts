import { once } from 'node:events';
import { type ClientHttp2Session, connect, constants } from 'node:http2';
import type { Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { SiteClient, type SiteReply } from '../../support/http/site-client.ts';
import { eventually } from '../../support/lab/cluster.ts';
import type { LabHost } from '../../support/lab/lab.ts';
import { tally } from '../../support/lab/services.ts';

/** Number of kept connections of a lane. One alone falls behind on a busy machine. */
const KEPT_CONNECTIONS = 3;
const STREAM_ID_MAX = 2 ** 31 - 1;
const TIMEOUT_MS = 40_000;

/** Host names of one site, without and with a certificate, and the root of that certificate. */
export interface Site {
  readonly plainHost?: string;
  readonly secureHost: string;
  readonly ca: string;
}

type Reply = Pick<SiteReply, 'status' | 'body'>;

/** One way to send requests to one address. */
interface Lane {
  readonly name: string;
  send(): Promise<Reply>;
  close(): void;
}

/**
 * Requests at a fixed rate, which do not wait for earlier answers. Each address gets new and kept
 * connections, with HTTP/1.1 and HTTP/2. No request is sent twice. The rate falls while this process
 * lacks the CPU time for it.
 */
export class SteadyLoad {
  readonly #lanesTo: (address: string) => readonly Lane[];
  /** Lanes by address, also of addresses that get no more requests. */
  readonly #opened = new Map<string, readonly Lane[]>();
  #lanes: readonly Lane[] = [];
  readonly #timer: NodeJS.Timeout;
  /** Requests without an outcome. BOUNDED by their timeout. */
  readonly #pending = new Set<Promise<void>>();
  /** Failures since the last {@link check}. */
  readonly #failures: string[] = [];
  #sent = 0;

  constructor(from: LabHost, addresses: readonly string[], site: Site, perSecond = 72) {
    const { plainHost, secureHost, ca } = site;
    const secure = `https://${secureHost}`;
    const first = plainHost === undefined ? secure : `http://${plainHost}`;
    this.#lanesTo = (address) => {
      const client = () => new SiteClient(from, address, { ca });
      return [
        newConnections(client(), first),
        ...[...new Set([first, secure])].map((url) => inTurn(() => keptConnection(client(), url))),
        http2Session(client(), secureHost),
      ].map((lane) => ({ ...lane, name: `${lane.name} at ${address}` }));
    };
    this.moveTo(addresses);
    const startMs = performance.now();
    this.#timer = setInterval(() => {
      const due = ((performance.now() - startMs) * perSecond) / 1_000;
      // Catching up at once would make a slow turn of the event loop cause an even slower one.
      const end = Math.min(due, this.#sent + this.#lanes.length);
      while (this.#sent < end) this.#send(this.#lanes[this.#sent++ % this.#lanes.length]!);
    }, 1_000 / perSecond);
  }

  /** Sends all further requests to these addresses, as clients do after a change of the DNS. */
  moveTo(addresses: readonly string[]): void {
    this.#lanes = addresses.flatMap((one) => this.#opened.getOrInsertComputed(one, this.#lanesTo));
  }

  /** Number of requests so far. */
  get sent(): number {
    return this.#sent;
  }

  /** Waits for the outcome of all requests so far, and of one more per lane. Counts the failures. */
  async check(): Promise<Readonly<Record<string, number>>> {
    const count = this.#sent + this.#lanes.length;
    await eventually('each lane has sent a request', async () => this.#sent >= count || undefined);
    await Promise.all(this.#pending);
    return tally(this.#failures.splice(0));
  }

  async close(): Promise<void> {
    clearInterval(this.#timer);
    await Promise.all(this.#pending);
    for (const lane of [...this.#opened.values()].flat()) lane.close();
  }

  #send({ name, send }: Lane): void {
    const done: Promise<void> = send()
      .then(({ status, body }) => {
        if (status !== 200 || !JSON.parse(body).task) throw new Error(`${status} ${body}`);
      })
      .catch(({ message }: Error) => void this.#failures.push(`${name}: ${message}`))
      .finally(() => this.#pending.delete(done));
    this.#pending.add(done);
  }
}

function newConnections(client: SiteClient, url: string): Lane {
  const send = () => client.get(url, { headers: { connection: 'close' } });
  return { name: `new connection to ${url}`, send, close: () => client.close() };
}

function inTurn(create: () => Lane): Lane {
  const lanes = Array.from({ length: KEPT_CONNECTIONS }, create);
  let turn = 0;
  const send = () => lanes[turn++ % lanes.length]!.send();
  return { name: lanes[0]!.name, send, close: () => lanes.map((lane) => lane.close()) };
}

/** Queues requests on one connection. Fails if that ends without `Connection: close`. */
function keptConnection(client: SiteClient, url: string): Lane {
  let last: Promise<unknown> = Promise.resolve();
  /** Connection on which the next request must travel. */
  let kept: Socket | undefined;
  const ask = async (): Promise<Reply> => {
    const expected = kept;
    kept = undefined;
    const request = client.open(url).end();
    // Only then is the connection free for the next request.
    const isDone = new Promise((resolve) => request.once('close', resolve));
    const [response] = await once(request, 'response');
    const { socket, headers, statusCode: status } = response;
    const [body] = await Promise.all([text(response), isDone]);
    if (headers.connection !== 'close') kept = socket;
    if (expected === undefined || socket === expected) return { status, body };
    throw new Error(expected.destroyed ? 'closed without a notice' : 'a second connection');
  };
  const send = () => {
    const reply = last.then(ask);
    last = reply.catch(() => {});
    return reply;
  };
  return { name: `kept connection to ${url}`, send, close: () => client.close() };
}

/** Sends all requests on one session, and opens the next after GOAWAY or a failure. */
function http2Session(client: SiteClient, host: string): Lane {
  let current: Promise<ClientHttp2Session> | undefined;
  /** Sessions whose GOAWAY has promised to answer all streams (RFC 9113, section 6.8). */
  const graceful = new WeakSet<ClientHttp2Session>();
  const open = async () => {
    const socket = await client.connect(443, host, ['h2']);
    const session = connect(`https://${host}`, { createConnection: () => socket });
    session.once('goaway', (_, lastStreamId) => {
      current = undefined;
      if (lastStreamId === STREAM_ID_MAX) graceful.add(session);
    });
    return session.on('error', () => {}); // The session's requests fail, too.
  };
  const ask = async (session: ClientHttp2Session): Promise<Reply> => {
    const stream = session.request({}, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    const closed = once(stream, 'close').then(() => Promise.reject(new Error('no response')));
    try {
      const [headers] = await Promise.race([once(stream, 'response'), closed]);
      return { status: headers[':status'], body: await text(stream) };
    } catch (error) {
      // Node itself refuses the requests that it has queued, but not written, at a GOAWAY.
      const isUnsent = graceful.has(session) && stream.rstCode === constants.NGHTTP2_REFUSED_STREAM;
      if (!isUnsent) throw error;
      return await send();
    }
  };
  const send = (): Promise<Reply> => {
    current ??= open();
    const used = current;
    return used.then(ask).catch((error) => {
      if (current === used) current = undefined;
      throw error;
    });
  };
  const close = () => void current?.then((session) => session.destroy()).catch(() => {});
  return { name: `HTTP/2 to ${host}`, send, close };
}
