import { randomUUID } from 'node:crypto';
import { parseExactJson } from '../../core/int64.ts';
import { LineSplitter } from '../../core/json-lines.ts';
import { splitHostPort } from '../../core/net/ip.ts';
import { ConnectionPool } from '../../io/http/connection-pool.ts';
import { HttpClient, HttpError, type HttpRequestOptions } from '../../io/http/http-client.ts';
import type { Caller } from '../../io/pki/tls-options.ts';
import { tlsClientOptions } from '../../io/pki/tls-options.ts';
import type { Claimant } from '../../protocol/claimant.ts';
import { MANAGER_PORT } from '../../protocol/manager-port.ts';
import {
  CLAIMANT_HEADER,
  FEATURES_HEADER,
  NODE_FEATURES,
  SESSION_HEADER,
} from '../../protocol/options/version-gates.ts';
import { PEER_ROUTES } from '../../protocol/peer-routes.ts';
import {
  type AnySent,
  type Output,
  type PeerRoute,
  type Sent,
  splitRequest,
} from '../../protocol/route.ts';
import type {
  JoinRequest,
  JoinResponse,
  LogRecord,
  LogRefusal,
  PortTestPlan,
  PortTestRequest,
  SessionMessage,
  StatusReport,
  StatusResponse,
} from '../../protocol/session-protocol.ts';

const RESPONSE_TIMEOUT_MS = 10_000;
/** Issuing a certificate can be slow, and a retry would register this host as a second node. */
const JOIN_TIMEOUT_MS = 60_000;
/** Timeouts that allow a slow handshake: the manager has just sent its root certificate. */
const JOIN_TIMEOUTS = { timeoutMs: JOIN_TIMEOUT_MS, handshakeTimeoutMs: JOIN_TIMEOUT_MS };
/** Maximum length of a manager's message. One with 10,000 tasks and their specs stays below it. */
const LINE_CHARS_MAX = 64 * 1024 * 1024;

/**
 * HTTPS client through which a node talks to one manager. All methods throw
 * {@link HttpError} if the manager is unreachable, refuses the request, or answers wrongly.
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

  /** Returns the validated response of a route. */
  call<R extends PeerRoute>(route: R, sent: Sent<R> & HttpRequestOptions): Promise<Output<R>>;
  async call(route: PeerRoute, sent: AnySent & HttpRequestOptions): Promise<unknown> {
    const pool = route.isRepeatable && this.#pool;
    const answer = await this.#http.json(...splitRequest(route.request, sent.id), {
      ...sent,
      pool,
    });
    const parsed = route.output?.safeParse(answer);
    if (parsed?.success !== false) return parsed?.data;
    // The response may hold secrets, so the message quotes none of it.
    const field = parsed.error.issues[0]?.path.join('.') || 'body';
    throw new HttpError(
      { code: 'BAD_REPLY' },
      `Cannot read the answer of the manager at ${this.manager}: its ${field} is invalid`,
      { cause: parsed.error },
    );
  }

  async join(body: JoinRequest): Promise<JoinResponse> {
    return await this.call(PEER_ROUTES.NodeJoin, { body, ...JOIN_TIMEOUTS });
  }

  async portTest(body: PortTestRequest): Promise<PortTestPlan> {
    return await this.call(PEER_ROUTES.PortTestProbe, { body, ...JOIN_TIMEOUTS });
  }

  /** Sends the status report, which also serves as the node's heartbeat. */
  async report(report: StatusReport): Promise<StatusResponse> {
    this.#order &&= { ...this.#order, number: this.#order.number + 1 };
    return await this.call(PEER_ROUTES.StatusReport, {
      body: { ...report, ...(this.#order && { order: this.#order }) },
      handshakeTimeoutMs: RESPONSE_TIMEOUT_MS, // Wait for a slow manager, because no other manager has this node's session.
    });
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
    await this.call(PEER_ROUTES.LogUpload, {
      id: requestId,
      bodyStream: encodeLines(lines),
      headers: { 'content-type': PEER_ROUTES.LogUpload.upload },
      signal,
    });
  }

  /**
   * Yields the manager's messages until the session ends, or throws the reason of `signal`. During
   * the session, status reports share a persistent connection.
   */
  async *session(signal: AbortSignal, claimant?: Claimant): AsyncGenerator<SessionMessage> {
    this.#order = { sessionId: randomUUID(), number: 0 };
    const chunks = await this.#http.stream(...splitRequest(PEER_ROUTES.SessionOpen.request), {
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

/** Trusts the leader's messages, because validating all assignments would delay each of them. */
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
