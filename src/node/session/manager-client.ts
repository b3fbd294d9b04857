import { randomUUID } from 'node:crypto';
import { parseExactJson } from '../../core/int64.ts';
import { LineSplitter } from '../../core/json-lines.ts';
import { splitHostPort } from '../../core/net/ip.ts';
import { ConnectionPool } from '../../io/http/connection-pool.ts';
import { HttpClient } from '../../io/http/http-client.ts';
import type { Caller } from '../../io/pki/tls-options.ts';
import { tlsClientOptions } from '../../io/pki/tls-options.ts';
import type { Claimant } from '../../protocol/claimant.ts';
import type { LoadReport } from '../../protocol/load-protocol.ts';
import { MANAGER_PORT } from '../../protocol/manager-port.ts';
import {
  CLAIMANT_HEADER,
  FEATURES_HEADER,
  NODE_FEATURES,
  SESSION_HEADER,
} from '../../protocol/options/version-gates.ts';
import type {
  AddressRequest,
  AddressResponse,
  CertificateRequest,
  CertificateResponse,
  DrainProgress,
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
  WayBack,
  WayBackRequest,
} from '../../protocol/session-protocol.ts';

const RESPONSE_TIMEOUT_MS = 10_000;
/** Issuing a certificate can be slow, and a retry would register this host as a second node. */
const JOIN_TIMEOUT_MS = 60_000;
/** Maximum length of a manager's message. One with 10,000 tasks and their specs stays below it. */
const LINE_CHARS_MAX = 64 * 1024 * 1024;

/**
 * HTTPS client through which a node talks to one manager. All methods throw
 * {@link file://./http-client.ts HttpError} if the manager refuses the request or is unreachable.
 */
export class ManagerClient {
  readonly manager: string;
  readonly #http: HttpClient;
  /** Persistent connections for status reports. They close when the session ends. */
  #pool: ConnectionPool | undefined;
  /** Session ID and number of the last status report. Absent until this client opens a session. */
  #order: StatusReport['order'];

  /** `manager` is `HOST[:PORT]`, or else a RangeError is thrown. Each request calls `trust`. */
  constructor(manager: string, trust: () => Caller) {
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

  async join(request: JoinRequest): Promise<JoinResponse> {
    return (await this.#askAsStranger('/weft/v1/join', request)) as JoinResponse;
  }

  /** Returns undefined if the response has no body. */
  async wayBack(request: WayBackRequest): Promise<WayBack | undefined> {
    return (await this.#askAsStranger('/weft/v1/way-back', request)) as WayBack | undefined;
  }

  async #askAsStranger(path: string, body: object): Promise<unknown> {
    // Allow a slow handshake: the manager has just sent its root certificate, so it is reachable.
    const options = { body, timeoutMs: JOIN_TIMEOUT_MS, handshakeTimeoutMs: JOIN_TIMEOUT_MS };
    return await this.#http.json('POST', path, options);
  }

  async renewCertificate(request: CertificateRequest): Promise<CertificateResponse> {
    return (await this.#http.json('POST', '/weft/v1/certificate', {
      body: request,
    })) as CertificateResponse;
  }

  /** Fetches the data that a promoted node needs to run as a manager. */
  async invitation(): Promise<unknown> {
    return await this.#http.json('POST', '/weft/v1/invitation');
  }

  /** Sends the status report, which also serves as the node's heartbeat. */
  async report(report: StatusReport): Promise<StatusResponse> {
    this.#order &&= { ...this.#order, number: this.#order.number + 1 };
    return (await this.#http.json('POST', '/weft/v1/status', {
      body: { ...report, order: this.#order },
      pool: this.#pool,
      handshakeTimeoutMs: RESPONSE_TIMEOUT_MS, // Wait for a slow manager, because no other manager has this node's session.
    })) as StatusResponse;
  }

  /** Sends the node's load report over the connection of the status reports. */
  async reportLoad(report: LoadReport): Promise<void> {
    await this.#http.json('POST', '/weft/v1/load', { body: report, pool: this.#pool });
  }

  /** Leases or releases overlay addresses for containers that weft did not start. */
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

  /** Tells a manager of the original cluster that the cluster was recovered elsewhere. */
  async announceRecovery(side: object, signal: AbortSignal): Promise<void> {
    await this.#http.json('POST', '/weft/v1/recovery', { body: side, signal });
  }

  /** Fetches the history of recoveries, with the objects that predate the last one. */
  async inventory(): Promise<unknown> {
    return await this.#http.json('GET', '/weft/v1/recovery/inventory');
  }

  /** Notifies the leader that this node's agent exits and will return. */
  async announceRestart(notice: RestartNotice, signal: AbortSignal): Promise<void> {
    await this.#http.json('POST', '/weft/v1/restart', { body: notice, signal });
  }

  /** Reminds the leader of a host that it has refused as a clone. */
  async reportClone(claimant: Claimant, signal: AbortSignal): Promise<void> {
    await this.#http.json('POST', '/weft/v1/clone', { body: claimant, signal });
  }

  async drainProgress(signal: AbortSignal): Promise<DrainProgress> {
    return (await this.#http.json('GET', '/weft/v1/drain', { signal })) as DrainProgress;
  }

  /** Notifies the manager that this node is leaving the cluster permanently. */
  async leave(): Promise<void> {
    await this.#http.json('POST', '/weft/v1/leave');
  }

  /**
   * Uploads a requested log at the manager's pace, until it ends or the manager stops reading. An
   * error from `lines` aborts the upload. So does `signal`, whose reason is then thrown.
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
   * Yields the manager's messages until the session ends, or throws the reason of `signal`. During
   * the session, status reports share a persistent connection.
   */
  async *session(signal: AbortSignal, claimant?: Claimant): AsyncGenerator<SessionMessage> {
    this.#order = { sessionId: randomUUID(), number: 0 };
    const chunks = await this.#http.stream('GET', '/weft/v1/session', {
      signal,
      headers: {
        [FEATURES_HEADER]: NODE_FEATURES.join(','),
        [SESSION_HEADER]: this.#order.sessionId,
        ...(claimant && { [CLAIMANT_HEADER]: new URLSearchParams(claimant).toString() }),
      },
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
