import * as z from 'zod';
import type { CancelSchedule, Random } from '../../core/capabilities.ts';
import { errorText } from '../../core/coded-error.ts';
import { readLines } from '../../core/json-lines.ts';
import type { Scope } from '../../core/scope.ts';
import {
  logAbsent,
  logUnavailable,
  type ManagerError,
  notFound,
} from '../../protocol/http/manager-error.ts';
import { logRecordSchema, logRefusalSchema } from '../../protocol/messages/session-schemas.ts';
import { NO_SUCH_LOG } from '../../protocol/release-0.3.0-logs.ts';
import type { LogRecord, LogRefusal, LogSessionMessage } from '../../protocol/session-protocol.ts';
import { newSecret } from '../state/ids.ts';
import type { NodeRecord } from '../state/records.ts';
import type { TaskLogOptions } from './log-stream.ts';

/** Timeout for a node to start responding to a request for a task's log. */
const ANSWER_TIMEOUT_MS = 10_000;
/** Maximum number of relayed logs. Each uses a connection and up to two chunks of 64 KiB. */
const LOGS_MAX = 500;
/** Maximum length of a line in JSON. Agents send 16 KiB, which escaping can grow sixfold. */
const LINE_CHARS_MAX = 128 * 1024;

const lineSchema = z.union([logRecordSchema, logRefusalSchema]);

/** Sends a message on a node's session. Returns false if the message cannot be sent now. */
type SendLogMessage = (nodeId: string, message: LogSessionMessage) => boolean;

/**
 * Relays task logs from other nodes. The leader requests a log over the node's session, and the
 * node uploads the log by POST. Nothing is buffered: TCP backpressure slows the node to the
 * reader's pace. An upload ends when the node's session ends. The number of uploads is BOUNDED by
 * {@link LOGS_MAX}.
 */
export class LogRelay {
  readonly #scope: Scope;
  readonly #random: Random;
  readonly #send: SendLogMessage;
  /** Logs by request ID. The ID is unguessable, so only the addressed node can respond. */
  readonly #logs = new Map<string, RelayedLog>();

  constructor(scope: Scope, random: Random, send: SendLogMessage) {
    this.#scope = scope;
    this.#random = random;
    this.#send = send;
  }

  /**
   * Requests a task's log from its node. Aborting `signal` ends an open log without an error.
   *
   * @throws {ManagerError} LOG_UNAVAILABLE with the node's name, also if the upload breaks off
   */
  async open(
    node: NodeRecord,
    taskId: string,
    { follow, tail, signal }: TaskLogOptions,
  ): Promise<AsyncIterable<LogRecord>> {
    const name = `node ${node.description.hostname}`;
    if (signal.aborted) throw readerGone();
    if (this.#logs.size >= LOGS_MAX) {
      throw logUnavailable(`${name} was not contacted: ${LOGS_MAX} logs are already being read`);
    }
    const requestId = newSecret(this.#random);
    const about = { requestId, taskId, follow, ...(tail === undefined ? {} : { tail }) };
    if (!this.#send(node.id, { kind: 'logs', ...about })) {
      throw logUnavailable(`${name} is ${node.state === 'down' ? 'down' : 'not connected'}`);
    }
    const log = new RelayedLog(node.id, name, {
      cancelTimeout: this.#scope.after(ANSWER_TIMEOUT_MS, () =>
        log.close(
          logUnavailable(`${name} did not answer within ${ANSWER_TIMEOUT_MS / 1_000} seconds`),
        ),
      ),
      onClose: (isEnded) => {
        this.#logs.delete(requestId);
        signal.removeEventListener('abort', cancel);
        if (!isEnded) this.#send(node.id, { kind: 'endLogs', requestId });
      },
    });
    const cancel = (): void => log.close(readerGone());
    signal.addEventListener('abort', cancel);
    this.#logs.set(requestId, log);
    await log.answered;
    return log.records(signal);
  }

  /**
   * Reads an upload of {@link LogRecord} lines until it ends or the reader closes the log.
   *
   * @throws {ManagerError} NOT_FOUND if no such request to this node is pending
   */
  async accept(nodeId: string, requestId: string, body: ReadableStream<Uint8Array>): Promise<void> {
    await this.#waiting(nodeId, requestId).accept(body);
  }

  /** Fails a request with the node's reason. Throws NOT_FOUND unless it is pending. */
  refuse(nodeId: string, requestId: string, refusal: LogRefusal): void {
    this.#waiting(nodeId, requestId).refuse(refusal);
  }

  /** Fails all task logs that are being relayed from a node whose session has ended. */
  sessionEnded(nodeId: string): void {
    for (const log of this.#logs.values()) if (log.nodeId === nodeId) log.lost();
  }

  #waiting(nodeId: string, requestId: string): RelayedLog {
    const log = this.#logs.get(requestId);
    if (log === undefined || log.nodeId !== nodeId || log.isAnswered) {
      throw notFound('log request', requestId);
    }
    return log;
  }
}

interface RelayedLogHooks {
  readonly cancelTimeout: CancelSchedule;
  /** @param isEnded - True if the node has stopped uploading, and needs no cancellation. */
  readonly onClose: (isEnded: boolean) => void;
}

class RelayedLog {
  readonly nodeId: string;
  readonly #name: string;
  readonly #hooks: RelayedLogHooks;
  readonly #answered = Promise.withResolvers<void>();
  readonly #closed = Promise.withResolvers<void>();
  #reader: ReadableStreamDefaultReader<Uint8Array> | undefined;
  #isEnded = false;
  #isClosed = false;
  #failure: ManagerError | undefined;

  constructor(nodeId: string, name: string, hooks: RelayedLogHooks) {
    this.nodeId = nodeId;
    this.#name = name;
    this.#hooks = hooks;
  }

  /** Resolves when the upload starts, and rejects if the request fails first. */
  get answered(): Promise<void> {
    return this.#answered.promise;
  }

  get isAnswered(): boolean {
    return this.#reader !== undefined;
  }

  /** Starts reading the node's upload of the task's log. Resolves when the log is closed. */
  accept(body: ReadableStream<Uint8Array>): Promise<void> {
    this.#reader = body.getReader();
    this.#hooks.cancelTimeout();
    this.#answered.resolve();
    return this.#closed.promise;
  }

  refuse({ message, isAbsent }: LogRefusal): void {
    this.#isEnded = true;
    const text = `${this.#name} says: ${message}`;
    this.close((isAbsent ?? message === NO_SUCH_LOG) ? logAbsent(text) : logUnavailable(text));
  }

  lost(): void {
    this.#isEnded = true;
    this.close(logUnavailable(`${this.#name} has lost its connection`));
  }

  /** Safe to call again. The reader gets `failure`, unless it has aborted itself. */
  close(failure?: ManagerError): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#failure = failure;
    this.#hooks.cancelTimeout();
    this.#hooks.onClose(this.#isEnded);
    if (failure !== undefined) this.#answered.reject(failure);
    // Canceling also ends a pending read. It rejects if the upload has already failed.
    this.#reader?.cancel().catch(() => {});
    this.#closed.resolve();
  }

  /** Yields the lines as they arrive. An aborted `signal` suppresses the error. */
  async *records(signal: AbortSignal): AsyncGenerator<LogRecord, void> {
    const reader = this.#reader;
    if (reader === undefined) return;
    try {
      for await (const text of readLines(reader, LINE_CHARS_MAX)) {
        const line = parseLine(text);
        if ('message' in line) this.refuse(line);
        else yield line;
      }
      // The loop also ends when this relay closes the log, while the node may be uploading.
      this.#isEnded ||= !this.#isClosed;
    } catch (error) {
      this.close(logUnavailable(`${this.#name} broke off its answer: ${errorText(error)}`));
    } finally {
      this.close();
    }
    if (this.#failure !== undefined && !signal.aborted) throw this.#failure;
  }
}

function parseLine(text: string): LogRecord | LogRefusal {
  const { data } = lineSchema.safeParse(JSON.parse(text));
  if (data !== undefined) return data;
  throw new TypeError(`expected a log record, received ${text.slice(0, 80)}`);
}

function readerGone(): ManagerError {
  return logUnavailable('the log request was cancelled');
}
