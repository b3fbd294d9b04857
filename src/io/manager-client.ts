import type {
  AddressRequest,
  AddressResponse,
  CertificateRequest,
  CertificateResponse,
  JoinRequest,
  JoinResponse,
  LogRecord,
  LogRefusal,
  NetworkAssignment,
  NetworkRequest,
  SessionMessage,
  StatusReport,
  StatusResponse,
} from '../manager/protocol/session-protocol.ts';
import { ConnectionPool } from './connection-pool.ts';
import { HttpClient } from './http-client.ts';
import type { TlsIdentity } from './pki/tls-identity.ts';
import { tlsClientOptions } from './pki/tls-options.ts';

/** Swarm's port for managers. */
export const MANAGER_PORT = 2377;
/** How long a manager may take for an answer. */
const ANSWER_TIMEOUT_MS = 10_000;
/** Timeout of the answer to a join. The manager may be slow to make a certificate, and a second join adds a node. */
const JOIN_TIMEOUT_MS = 60_000;
/** A session line longer than this is not ours: 10,000 tasks with their specs stay below it. */
const LINE_CHARS_MAX = 64 * 1024 * 1024;

/** What a host shows a manager, and by what it knows one; who has no certificate yet shows none. */
export type ManagerTrust = TlsIdentity | Pick<TlsIdentity, 'trust'>;

/**
 * The agent's side of the session protocol, towards one manager. All methods throw
 * {@link file://./http-client.ts HttpError} when the manager refuses or cannot be reached.
 */
export class ManagerClient {
  readonly manager: string;
  readonly #http: HttpClient;
  /** Connections for reports, which last as long as the session. */
  #pool: ConnectionPool | undefined;

  /**
   * @param manager - `HOST[:PORT]`; 2377 by default.
   * @param trust - Read for each request.
   * @throws {RangeError} if `manager` is malformed
   */
  constructor(manager: string, trust: () => ManagerTrust) {
    this.manager = manager;
    this.#http = new HttpClient(
      {
        kind: 'tls',
        ...splitHostPort(manager, MANAGER_PORT),
        options: () => tlsClientOptions(trust()),
      },
      { peerName: 'the manager', timeoutMs: ANSWER_TIMEOUT_MS },
    );
  }

  /** Makes this machine a node of the manager's cluster. */
  async join(request: JoinRequest): Promise<JoinResponse> {
    // The manager has just shown its root certificate, so a slow handshake means a busy manager.
    const options = {
      body: request,
      timeoutMs: JOIN_TIMEOUT_MS,
      handshakeTimeoutMs: JOIN_TIMEOUT_MS,
    };
    return (await this.#http.json('POST', '/weft/v1/join', options)) as JoinResponse;
  }

  /** Gets the node a certificate in place of its present one. */
  async renewCertificate(request: CertificateRequest): Promise<CertificateResponse> {
    return (await this.#http.json('POST', '/weft/v1/certificate', {
      body: request,
    })) as CertificateResponse;
  }

  /** Gets what a node that has become a manager needs for that. */
  async invitation(): Promise<unknown> {
    return await this.#http.json('POST', '/weft/v1/invitation');
  }

  /** Tells statuses; it is the node's heartbeat, too. */
  async report(report: StatusReport): Promise<StatusResponse> {
    return (await this.#http.json('POST', '/weft/v1/status', {
      body: report,
      pool: this.#pool,
      handshakeTimeoutMs: ANSWER_TIMEOUT_MS, // no other manager takes this session's reports
    })) as StatusResponse;
  }

  /** Asks for addresses for containers that weft did not start, and gives others back. */
  async addresses(request: AddressRequest): Promise<AddressResponse> {
    return (await this.#http.json('POST', '/weft/v1/addresses', {
      body: request,
    })) as AddressResponse;
  }

  /** Finds a network by its name, or has it made. */
  async network(request: NetworkRequest): Promise<NetworkAssignment> {
    return (await this.#http.json('POST', '/weft/v1/networks', {
      body: request,
    })) as NetworkAssignment;
  }

  /** Reads the last recovery of the manager's cluster: clusters before and after a recovery have the same id. */
  async recovery(): Promise<unknown> {
    return await this.#http.json('GET', '/weft/v1/recovery');
  }

  /** Tells a manager of an earlier cluster about the recovered one. */
  async announceRecovery(side: object, signal: AbortSignal): Promise<void> {
    await this.#http.json('POST', '/weft/v1/recovery', { body: side, signal });
  }

  /** Reads the origin and the objects of a recovered cluster. */
  async inventory(): Promise<unknown> {
    return await this.#http.json('GET', '/weft/v1/recovery/inventory');
  }

  /** Says that the node is gone for good. */
  async leave(): Promise<void> {
    await this.#http.json('POST', '/weft/v1/leave');
  }

  /**
   * Answers the manager's request for a log. Resolves when all of it has been read, or when the
   * manager wants no more.
   *
   * @param lines - Read at the manager's pace; an error that they throw breaks the answer off.
   * @param signal - Breaks the answer off, with its reason as the error.
   */
  async sendLog(
    requestId: string,
    lines: AsyncIterable<LogRecord | LogRefusal>,
    signal: AbortSignal,
  ): Promise<void> {
    await this.#http.json('POST', `/weft/v1/logs/${requestId}`, {
      bodyStream: encodeLines(lines),
      headers: { 'content-type': 'application/x-ndjson' },
      signal,
    });
  }

  /** Answers the manager's request for a log that cannot be read. */
  async refuseLog(requestId: string, refusal: LogRefusal): Promise<void> {
    await this.#http.json('POST', `/weft/v1/logs/${requestId}/refusal`, {
      body: refusal,
    });
  }

  /**
   * Opens the session and yields its messages until it ends. Meanwhile reports share a persistent connection.
   *
   * @param signal - Ends it, with its reason as the error.
   */
  async *session(signal: AbortSignal): AsyncGenerator<SessionMessage> {
    const chunks = await this.#http.stream('GET', '/weft/v1/session', {
      signal,
      handshakeTimeoutMs: ANSWER_TIMEOUT_MS, // abandoned handshakes make a busy manager busier
    });
    const pool = new ConnectionPool();
    this.#pool = pool;
    try {
      yield* decodeLines(chunks);
    } finally {
      pool.close();
    }
  }
}

async function* decodeLines(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<SessionMessage> {
  const decoder = new TextDecoder();
  let pending = '';
  for await (const chunk of chunks) {
    pending += decoder.decode(chunk, { stream: true });
    if (pending.length > LINE_CHARS_MAX) throw new Error('The manager sent a line without end');
    const lines = pending.split('\n');
    pending = lines.pop() ?? '';
    for (const line of lines) if (line !== '') yield JSON.parse(line) as SessionMessage;
  }
}

async function* encodeLines(lines: AsyncIterable<object>): AsyncGenerator<Uint8Array> {
  const encoder = new TextEncoder();
  for await (const line of lines) yield encoder.encode(`${JSON.stringify(line)}\n`);
}

/**
 * Splits `host:port`, with an IPv6 address in brackets if it has a port.
 *
 * @param defaultPort - Used when `text` has none.
 * @throws {RangeError} if the port is not one
 */
export function splitHostPort(text: string, defaultPort: number): { host: string; port: number } {
  const bracketed = /^\[([^\]]*)\](?::([^:]*))?$/.exec(text);
  const isBareIpv6 = text.indexOf(':') !== text.lastIndexOf(':');
  const plain = isBareIpv6 ? [text, text] : (/^(.*?)(?::([^:]*))?$/.exec(text) ?? []);
  const [, host = '', portText] = bracketed ?? plain;
  const port = portText === undefined ? defaultPort : Number(portText);
  if (host === '' || !Number.isInteger(port) || port < 1 || port > 65_535) {
    throw new RangeError(
      `Cannot use ${JSON.stringify(text)} as an address: expected HOST:PORT or [IPV6]:PORT`,
    );
  }
  return { host, port };
}
