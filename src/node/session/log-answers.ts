import type { Log } from '../../core/capabilities.ts';
import { logUnavailable } from '../../protocol/http/manager-error.ts';
import { PEER_ROUTES } from '../../protocol/peer-routes.ts';
import { NO_SUCH_LOG } from '../../protocol/release-0.3.0-logs.ts';
import type { LogRecord, LogRefusal, LogSessionMessage } from '../../protocol/session-protocol.ts';
import { RuntimeError } from '../../runtime/task-runtime.ts';
import type { ManagerClient } from './manager-client.ts';

/** Maximum number of uploads at once. The leader requests no more from all nodes together. */
const ANSWERS_MAX = 500;

/** Function that reads a task's log. Returns undefined if this node does not have the log. */
export type ReadTaskLog = (
  taskId: string,
  options: { readonly follow: boolean; readonly tail?: number; readonly signal: AbortSignal },
) => AsyncIterable<LogRecord> | undefined;

export interface LogAnswersDeps {
  readonly client: ManagerClient;
  readonly log: Log;
  readonly taskLog: ReadTaskLog;
}

/** Uploads each task log that the leader requests in its own POST, with backpressure. */
export class LogAnswers {
  readonly #deps: LogAnswersDeps;
  /** Task log uploads in progress, by request ID. The map is BOUNDED by {@link ANSWERS_MAX}. */
  readonly #open = new Map<string, AbortController>();

  constructor(deps: LogAnswersDeps) {
    this.#deps = deps;
  }

  /** Starts or cancels an upload, and returns at once. */
  receive(message: LogSessionMessage): void {
    if (message.kind === 'endLogs') this.#open.get(message.requestId)?.abort();
    else void this.#answer(message);
  }

  /** Cancels all task log uploads, because the connection to the leader has ended. */
  close(): void {
    for (const answer of this.#open.values()) answer.abort();
  }

  async #answer(request: LogSessionMessage & { readonly kind: 'logs' }): Promise<void> {
    const { client, log } = this.#deps;
    const { requestId, taskId } = request;
    const fields = { taskId, requestId };
    const answer = new AbortController();
    const records = this.#read(request, answer.signal);
    try {
      if ('message' in records) {
        await client.call(PEER_ROUTES.LogRefuse, { id: requestId, body: records });
      } else {
        this.#open.set(requestId, answer);
        const lines = linesOf(records, (error) =>
          log.warn({ ...fields, error: String(error) }, 'log of a task cannot be read'),
        );
        await client.sendLog(requestId, lines, answer.signal);
      }
    } catch (error) {
      // The usual cause is that the reader of the log has disconnected.
      log.debug({ ...fields, error: String(error) }, 'log upload ended early');
    } finally {
      this.#open.delete(requestId);
      answer.abort(); // With `--follow`, the task's log stays open until the read is aborted.
    }
  }

  /** Opens a task's log. Returns a refusal if the log cannot be read. */
  #read(
    { taskId, follow, tail }: LogSessionMessage & { readonly kind: 'logs' },
    signal: AbortSignal,
  ): AsyncIterable<LogRecord> | LogRefusal {
    if (this.#open.size >= ANSWERS_MAX) return { message: `it sends ${ANSWERS_MAX} logs already` };
    const options = { follow, ...(tail === undefined ? {} : { tail }), signal };
    return this.#deps.taskLog(taskId, options) ?? { message: NO_SUCH_LOG, isAbsent: true };
  }
}

/** Yields a task's log lines. If reading fails, yields a final message with the reason. */
async function* linesOf(
  records: AsyncIterable<LogRecord>,
  onFailure: (error: unknown) => void,
): AsyncGenerator<LogRecord | LogRefusal, void> {
  try {
    for await (const { timestampMs, stream, line, partial, attributes } of records) {
      yield {
        timestampMs,
        stream,
        line,
        ...(partial && { partial }),
        ...(attributes && { attributes }),
      };
    }
  } catch (error) {
    onFailure(error);
    yield { message: unreadable(error) };
  }
}

/** Yields a log of the manager's own host. Fails with LOG_UNAVAILABLE, as for other nodes. */
export async function* ownRecords(
  records: AsyncIterable<LogRecord>,
  hostname: string,
): AsyncGenerator<LogRecord, void> {
  try {
    yield* records;
  } catch (cause) {
    throw logUnavailable(`node ${hostname} says: ${unreadable(cause)}`, { cause });
  }
}

function unreadable(error: unknown): string {
  const what = 'it cannot read the rest of the log of this task';
  const hasReason = error instanceof RuntimeError && error.detail.code === 'LOG_UNREADABLE';
  return hasReason ? `${what}: ${error.detail.reason}` : what;
}
