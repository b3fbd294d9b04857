// Sends the numbered messages of a client, and records their fate.
import type { createSocket, Socket as UdpSocket } from 'node:dgram';
import type { Socket, TcpNetConnectOpts } from 'node:net';
import { USER, type Visitor } from './gates.ts';
import { type Exchange, nowMs, type Outcome, type Route, type Style } from './history.ts';
import type { Journal } from './journal.ts';

/** Time after which an answer is recorded as late. The judge decides whether that was allowed. */
const LATE_MS = 1_000;
/** Time that the last datagrams of a run get for their answers. */
const DATAGRAM_TIMEOUT_MS = 5_000;
/** Timeout of an answer. Outlasts TCP's backoff after the longest fault, and the last SYN. */
const ANSWER_TIMEOUT_MS = 110_000;
const OUTCOMES: Readonly<Record<string, Outcome>> = {
  ECONNREFUSED: 'refused',
  EHOSTUNREACH: 'unreachable',
  ENETUNREACH: 'unreachable',
  ETIMEDOUT: 'unanswered',
};
/** Outcomes by the HTTP proxy's own statuses. Any other page means that a route is wrong. */
const PAGE_OUTCOMES: Readonly<Record<string, Outcome>> = {
  408: 'unreachable',
  502: 'broken',
  503: 'refused',
  504: 'broken',
};
/** Statuses with which the HTTP proxy refuses the visitor of a protected route. */
const DENIALS = ['400', '401', '403'];

/** Network stack of a client's host or task. */
export interface ClientSockets {
  connect(options: TcpNetConnectOpts): Socket;
  createSocket(type: 'udp4' | 'udp6'): ReturnType<typeof createSocket>;
  resolve(name: string, family: 4 | 6): Promise<readonly string[]>;
}

/** Client's name and sockets, and its place of record. A client that only probes has no journal. */
export interface Recorder {
  readonly client: string;
  readonly sockets: ClientSockets;
  readonly journal?: Pick<Journal, 'record'>;
}

/** Local end of a connection. */
export interface Source {
  readonly address: string | undefined;
  readonly port: number;
}

/** Returns the addresses of a route. Asks the DNS each time, so that no cache outlives a task. */
async function addressesOf({ sockets }: Recorder, { entrance, host, family }: Route) {
  return entrance === 'task' ? await sockets.resolve(host, family) : [host];
}

function anyOf(addresses: readonly string[]): string {
  return addresses[Math.floor(Math.random() * addresses.length)]!;
}

/** TCP connection with at most one unanswered message. */
export class Connection {
  readonly route: Route;
  readonly #recorder: Recorder;
  readonly #style: Style;
  readonly #source: Source;
  readonly #visitor: Visitor | undefined;
  readonly #openedMs: number = nowMs();
  #socket: Socket | undefined;
  #address: string | undefined;
  #localAddress: string | undefined;
  #connectedMs: number | undefined;
  #answer: Exchange['answer'];
  #number = 0;
  /** Start of an answer that TCP has split. */
  #unread = '';
  #question: { askedMs: number; timer: NodeJS.Timeout; settle: () => void } | undefined;
  #asked: Promise<void> = Promise.resolve();
  isOpen = true;

  constructor(recorder: Recorder, route: Route, style: Style, source: Source, visitor?: Visitor) {
    this.#recorder = recorder;
    this.route = route;
    this.#style = style;
    this.#source = source;
    this.#visitor = visitor;
  }

  get address(): string | undefined {
    return this.#address;
  }

  /**
   * Sends the next message, unless one is unanswered. The first message opens the connection.
   * Resolves at the answer, or at the end of the connection.
   */
  ask(): Promise<void> {
    if (!this.isOpen || this.#question !== undefined) return this.#asked;
    const { promise, resolve } = Promise.withResolvers<void>();
    const timer = setTimeout(() => this.end('unanswered'), ANSWER_TIMEOUT_MS);
    this.#question = { askedMs: nowMs(), timer, settle: resolve };
    this.#asked = promise;
    this.#number += 1;
    if (this.#socket !== undefined) this.#send();
    else {
      addressesOf(this.#recorder, this.route).then(
        (addresses) => this.#connect(anyOf(addresses)),
        (error: NodeJS.ErrnoException) => this.end('unresolved', error.code),
      );
    }
    return promise;
  }

  /** Records the outcome, and closes the connection. */
  end(outcome: Outcome, error?: string): void {
    if (!this.isOpen) return;
    this.isOpen = false;
    this.record(outcome, error);
    this.#socket?.destroy();
    this.#settle();
  }

  record(outcome: Outcome, error?: string): void {
    this.#recorder.journal?.record({
      kind: 'exchange',
      client: this.#recorder.client,
      style: this.#style,
      route: this.route,
      visitor: this.#visitor,
      source: this.#localAddress,
      sourcePort: this.#source.port,
      address: this.#address,
      openedMs: this.#openedMs,
      connectedMs: this.#connectedMs,
      askedMs: this.#question?.askedMs ?? nowMs(),
      answer: this.#answer,
      outcome,
      error,
    });
  }

  #connect(host: string): void {
    if (!this.isOpen) return;
    const { address, port } = this.#source;
    const local = { localPort: port, ...(address !== undefined && { localAddress: address }) };
    this.#address = host;
    this.#socket = this.#recorder.sockets
      .connect({ host, port: this.route.port, noDelay: true, ...local })
      .on('connect', () => {
        this.#connectedMs = nowMs();
        this.#localAddress = this.#socket?.localAddress;
        this.#send();
      })
      .on('data', (data) => this.#receive(String(data)))
      .on('end', () => this.end('broken', 'FIN'))
      .on('error', ({ code = '' }: NodeJS.ErrnoException) =>
        this.end(OUTCOMES[code] ?? 'broken', code),
      );
  }

  #send(): void {
    const fields = [this.#number, this.#recorder.client, nowMs()];
    this.#socket?.write(
      this.route.hostName === undefined ? `${fields.join(' ')}\n` : this.#request(fields.join('/')),
    );
  }

  #request(message: string): string {
    const { hostName, host, node: entry } = this.route;
    const visitor = this.#visitor;
    const lines = [`GET ${visitor?.path ?? ''}/${message} HTTP/1.1`, `Host: ${hostName}`];
    const visit = {
      visitor,
      host,
      entry,
      openedMs: this.#openedMs,
      connectedMs: this.#connectedMs,
    };
    if (visitor) lines.push(`visit: ${message} ${JSON.stringify(visit).slice(1, -1)}`);
    if (visitor?.password)
      lines.push(`Authorization: Basic ${btoa(`${USER}:${visitor.password}`)}`);
    return `${lines.join('\r\n')}\r\n\r\n`;
  }

  #receive(chunk: string): void {
    const text = this.#unread + chunk;
    // The lines of an HTTP head end with CRLF, and each body is one line that ends with LF.
    this.#unread = /[^\r]\n$/.test(text) ? '' : text;
    if (this.#unread !== '') return;
    if (this.route.hostName === undefined) this.#takeAnswer(text);
    else this.#takeResponse(text);
  }

  #takeResponse(text: string): void {
    const [head = '', body = ''] = text.split('\r\n\r\n');
    const [start = '', ...headers] = head.split('\r\n');
    const [, status = ''] = start.split(' ');
    if (!headers.includes(`service: ${this.route.service}`)) {
      const isDenied = this.#visitor !== undefined && DENIALS.includes(status);
      const outcome = isDenied ? 'denied' : (PAGE_OUTCOMES[status] ?? 'misdirected');
      this.end(outcome, `${status}: ${body.trim()}`);
      return;
    }
    this.#takeAnswer(body);
    if (headers.includes('connection: close')) this.end('answered');
  }

  #takeAnswer(text: string): void {
    const [task = '', number, client] = text.split(' ');
    if (Number(number) !== this.#number || client !== this.#recorder.client) {
      this.end('misdirected', text);
      return;
    }
    if (nowMs() - (this.#question?.askedMs ?? 0) > LATE_MS) this.record('late');
    this.#answer = { task, atMs: nowMs() };
    this.#settle();
  }

  #settle(): void {
    clearTimeout(this.#question?.timer);
    this.#question?.settle();
    this.#question = undefined;
  }
}

/** Flow of a {@link DatagramPort} on one route. */
interface Flow {
  readonly route: Route;
  readonly openedMs: number;
  address?: string;
  answer?: Exchange['answer'];
  isResolving?: boolean;
}

/** Datagram without an answer, with the state of its flow when it left. */
interface Datagram {
  readonly flow: Flow;
  readonly sent: Flow;
  readonly askedMs: number;
}

/** UDP socket that sends numbered datagrams on any number of routes. */
export class DatagramPort {
  readonly #recorder: Recorder;
  readonly #port: number;
  readonly #socket: UdpSocket;
  /** BOUNDED by the routes. */
  readonly #flows = new Map<Route, Flow>();
  /** Datagrams by number. BOUNDED by the duration of the run. */
  readonly #unanswered = new Map<number, Datagram>();
  #number = 0;

  /** Calls `onTaken` if the port is in use, as by one of the resolver's sockets. */
  constructor(recorder: Recorder, family: 4 | 6, { address, port }: Source, onTaken: () => void) {
    this.#recorder = recorder;
    this.#port = port;
    this.#socket = recorder.sockets
      .createSocket(`udp${family}`)
      .on('message', (message, sender) => this.#receive(String(message), sender.address))
      .on('error', (error: NodeJS.ErrnoException) => {
        if (error.code !== 'EADDRINUSE') throw error;
        this.#socket.close();
        onTaken();
      })
      .bind(port, address);
  }

  send(route: Route): void {
    const flow = this.#flows.get(route) ?? { route, openedMs: nowMs() };
    this.#flows.set(route, flow);
    if (flow.isResolving) return;
    flow.isResolving = true;
    void addressesOf(this.#recorder, route)
      .then((addresses) => {
        if (!addresses.includes(flow.address ?? '')) {
          flow.address = anyOf(addresses);
          flow.answer = undefined;
        }
        const number = ++this.#number;
        this.#unanswered.set(number, { flow, sent: { ...flow }, askedMs: nowMs() });
        const message = `${number} ${this.#recorder.client} ${nowMs()}\n`;
        // A datagram that the kernel refuses stays unanswered.
        this.#socket.send(message, route.port, flow.address, () => {});
      })
      .catch(() => {}) // The connections of the route record failed lookups.
      .finally(() => {
        flow.isResolving = false;
      });
  }

  /** Checks whether a datagram is still young enough for a timely answer. */
  get isWaiting(): boolean {
    return [...this.#unanswered.values()].some(
      ({ askedMs }) => nowMs() - askedMs < DATAGRAM_TIMEOUT_MS,
    );
  }

  /** Records the lost datagrams, and the flows that have had an answer. */
  end(): void {
    for (const { sent, askedMs } of this.#unanswered.values()) {
      this.#record(sent, askedMs, 'unanswered');
    }
    for (const flow of this.#flows.values()) {
      if (flow.answer !== undefined) this.#record(flow, flow.answer.atMs, 'answered');
    }
    this.#socket.close();
  }

  #receive(text: string, sender: string): void {
    const [task = '', number] = text.split(' ');
    const datagram = this.#unanswered.get(Number(number));
    if (datagram === undefined) return;
    this.#unanswered.delete(Number(number));
    const { flow, sent, askedMs } = datagram;
    if (sender !== sent.address) this.#record(sent, askedMs, 'misdirected', `from ${sender}`);
    else if (sender === flow.address) flow.answer = { task, atMs: nowMs() };
  }

  #record(flow: Flow, askedMs: number, outcome: Outcome, error?: string): void {
    const { route, address, openedMs, answer } = flow;
    this.#recorder.journal?.record({
      kind: 'exchange',
      client: this.#recorder.client,
      style: 'datagram',
      sourcePort: this.#port,
      ...{ route, address, openedMs, askedMs, answer, outcome, error },
    });
  }
}
