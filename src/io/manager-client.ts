import { parseExactJson } from '../core/int64.ts';
import { LineSplitter } from '../core/json-lines.ts';
import type { LoadReport } from '../protocol/load-protocol.ts';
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
  RestartNotice,
  SessionMessage,
  StatusReport,
  StatusResponse,
} from '../protocol/session-protocol.ts';
import { ConnectionPool } from './connection-pool.ts';
import { HttpClient } from './http-client.ts';
import type { TlsIdentity } from './pki/tls-identity.ts';
import { tlsClientOptions } from './pki/tls-options.ts';

/** Default TCP port of managers, as in Docker Swarm. */
export const MANAGER_PORT = 2377;
/** Timeout for a manager's response. */
const RESPONSE_TIMEOUT_MS = 10_000;
/**
 * Timeout for a manager's response to a join request. Issuing the certificate can be slow, and a
 * retry would register this host as a second node.
 */
const JOIN_TIMEOUT_MS = 60_000;
/**
 * Maximum length of one message from a manager to a node. A message with 10,000 tasks and their
 * specs stays below this limit.
 */
const LINE_CHARS_MAX = 64 * 1024 * 1024;

/**
 * TLS credentials for connecting to a manager. A host without a certificate has only the trusted
 * roots.
 */
export type ManagerTrust = TlsIdentity | Pick<TlsIdentity, 'trust'>;

/**
 * HTTPS client through which a node talks to one manager. All methods throw
 * {@link file://./http-client.ts HttpError} if the manager refuses the request or is unreachable.
 */
export class ManagerClient {
  readonly manager: string;
  readonly #http: HttpClient;
  /**
   * Persistent connections for the node's status reports to the manager. The connections close when
   * the node's session with that manager ends.
   */
  #pool: ConnectionPool | undefined;

  /**
   * @param manager - Address as `HOST[:PORT]`. The default port is 2377.
   * @param trust - Returns the current credentials. Each request calls this function.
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
      { peerName: 'the manager', timeoutMs: RESPONSE_TIMEOUT_MS },
    );
  }

  /** Joins this host to the manager's cluster. */
  async join(request: JoinRequest): Promise<JoinResponse> {
    // Allow a slow TLS handshake. This host has just fetched the root certificate from the manager,
    // so the manager is reachable.
    const options = {
      body: request,
      timeoutMs: JOIN_TIMEOUT_MS,
      handshakeTimeoutMs: JOIN_TIMEOUT_MS,
    };
    return (await this.#http.json('POST', '/weft/v1/join', options)) as JoinResponse;
  }

  /** Requests a new certificate to replace the node's current certificate. */
  async renewCertificate(request: CertificateRequest): Promise<CertificateResponse> {
    return (await this.#http.json('POST', '/weft/v1/certificate', {
      body: request,
    })) as CertificateResponse;
  }

  /** Fetches the data that a promoted node needs to run as a manager. */
  async invitation(): Promise<unknown> {
    return await this.#http.json('POST', '/weft/v1/invitation');
  }

  /**
   * Sends the node's status report to the manager. The report also serves as the node's heartbeat.
   */
  async report(report: StatusReport): Promise<StatusResponse> {
    return (await this.#http.json('POST', '/weft/v1/status', {
      body: report,
      pool: this.#pool,
      handshakeTimeoutMs: RESPONSE_TIMEOUT_MS, // Wait for a slow manager, because no other manager has this node's session.
    })) as StatusResponse;
  }

  /** Sends the node's load report over the connection of the status reports. */
  async reportLoad(report: LoadReport): Promise<void> {
    await this.#http.json('POST', '/weft/v1/load', { body: report, pool: this.#pool });
  }

  /**
   * Asks the manager to lease or release overlay IP addresses for containers that weft did not
   * start.
   */
  async addresses(request: AddressRequest): Promise<AddressResponse> {
    return (await this.#http.json('POST', '/weft/v1/addresses', {
      body: request,
    })) as AddressResponse;
  }

  /** Asks the manager to look up an overlay network by name, or to create the network. */
  async network(request: NetworkRequest): Promise<NetworkAssignment> {
    return (await this.#http.json('POST', '/weft/v1/networks', {
      body: request,
    })) as NetworkAssignment;
  }

  /**
   * Asks the manager about its cluster's last disaster recovery (`--force-new-cluster` or
   * `--restore`). The cluster ID does not reveal a recovery, because the ID stays the same.
   */
  async recovery(): Promise<unknown> {
    return await this.#http.json('GET', '/weft/v1/recovery');
  }

  /**
   * Notifies a manager of the original cluster that the cluster was recovered elsewhere, with
   * `--force-new-cluster` or `--restore`.
   */
  async announceRecovery(side: object, signal: AbortSignal): Promise<void> {
    await this.#http.json('POST', '/weft/v1/recovery', { body: side, signal });
  }

  /**
   * Fetches a cluster's history of disaster recoveries from a manager, with the objects that
   * predate the last recovery.
   */
  async inventory(): Promise<unknown> {
    return await this.#http.json('GET', '/weft/v1/recovery/inventory');
  }

  /** Notifies the leader that this node's agent exits and will return. */
  async announceRestart(notice: RestartNotice, signal: AbortSignal): Promise<void> {
    await this.#http.json('POST', '/weft/v1/restart', { body: notice, signal });
  }

  /** Notifies the manager that this node is leaving the cluster permanently. */
  async leave(): Promise<void> {
    await this.#http.json('POST', '/weft/v1/leave');
  }

  /**
   * Uploads a task's log that the manager has requested. Resolves when the manager has read the
   * whole log or stops reading.
   *
   * @param lines - Log records, consumed at the manager's pace. An error from the iterator aborts
   *   the upload.
   * @param signal - Aborts the upload. The call then throws the signal's reason.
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

  /** Reports to the manager that this node cannot read the task log that the manager requested. */
  async refuseLog(requestId: string, refusal: LogRefusal): Promise<void> {
    await this.#http.json('POST', `/weft/v1/logs/${requestId}/refusal`, {
      body: refusal,
    });
  }

  /**
   * Opens the node's session with the manager, and yields the manager's messages until the session
   * ends. During the session, status reports share a persistent connection.
   *
   * @param signal - Ends the session. The generator then throws the signal's reason.
   */
  async *session(signal: AbortSignal): AsyncGenerator<SessionMessage> {
    const chunks = await this.#http.stream('GET', '/weft/v1/session', {
      signal,
      handshakeTimeoutMs: RESPONSE_TIMEOUT_MS, // Wait for a slow TLS handshake: retries would add manager load.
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
  const lines = new LineSplitter(LINE_CHARS_MAX, 'The manager sent a line without end');
  for await (const chunk of chunks) {
    for (const line of lines.take(chunk)) yield parseExactJson(line) as SessionMessage;
  }
}

async function* encodeLines(lines: AsyncIterable<object>): AsyncGenerator<Uint8Array> {
  const encoder = new TextEncoder();
  for await (const line of lines) yield encoder.encode(`${JSON.stringify(line)}\n`);
}

/**
 * Splits `host:port`. An IPv6 address needs brackets if a port follows.
 *
 * @param defaultPort - Port to use if `text` has no port.
 * @throws {RangeError} if the host is empty or the port is invalid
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
