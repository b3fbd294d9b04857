import type { Scope } from '../../core/scope.ts';
import { encodeFrame, STDERR, STDOUT } from '../../protocol/docker/docker-frames.ts';
import { timestamp } from '../../protocol/http/docker-json.ts';
import { isLogUnavailable } from '../../protocol/http/manager-error.ts';
import type { LogRecord } from '../../protocol/session-protocol.ts';
import { taskName } from '../state/lookup.ts';
import type { TaskRecord } from '../state/records.ts';
import { isFinished, isLive } from '../state/task-states.ts';
import { CAUGHT_UP, type Later, LogMerge, STALL_MS } from './log-merge.ts';

/** Number of last lines by which the end of a followed log's past is recognized. */
const LAST_LINES = 100;
/** Size of the pieces into which the engine and the agent cut a long line. */
const PIECE_BYTES = 16 * 1024;
const ENCODER = new TextEncoder();
const LATE = `is more than ${STALL_MS / 1_000} seconds late: its lines may be out of order`;

export interface TaskLogOptions {
  /** True to keep streaming new output until the task exits or `signal` aborts. */
  readonly follow: boolean;
  /** Number of the task's most recent log lines to start with. The default is the whole log. */
  readonly tail?: number;
  readonly signal: AbortSignal;
}

/** Reads a task's log from this host's files. Returns undefined if the host lacks it. */
export type TaskLogs = (
  taskId: string,
  options: TaskLogOptions,
) => AsyncIterable<LogRecord> | undefined;

export interface LogRequest {
  readonly follow: boolean;
  readonly tail?: number;
  readonly stdout: boolean;
  readonly stderr: boolean;
  readonly timestamps: boolean;
  /** True to prefix each log line with its attributes and the IDs of its node, service and task. */
  readonly details: boolean;
  /** Earliest Unix time of the lines to include. 0 includes all. */
  readonly sinceMs: number;
  /** True for a terminal's format: no frames, and a carriage return before each newline. */
  readonly isTerminal?: boolean;
  /** True to pad timestamps to Docker's fixed width, which some clients cut off. */
  readonly hasNanoseconds?: boolean;
}

/** Lines of a task's log. Reading throws LOG_UNAVAILABLE. */
export type LogRecords = AsyncIterable<LogRecord | typeof CAUGHT_UP>;

export interface TaskLog {
  readonly task: TaskRecord;
  /** @throws {ManagerError} LOG_UNAVAILABLE */
  readonly open: () => Promise<LogRecords>;
}

interface TaskLine extends LogRecord {
  readonly task: TaskRecord;
  /** True for a line of the manager about the log, which no filter removes. */
  readonly isNotice?: true;
}

/**
 * Merges task logs by time into one stream in Docker's multiplexed format (Engine API, "attach").
 * The client sets the pace: only one line of each log is read ahead. An unreadable or late log
 * yields a line with the reason on stderr, even if stderr was not requested.
 *
 * @param logs - Logs in the order in which their tasks were created.
 * @param abort - Ends the readers of `logs` when the stream ends.
 */
export function multiplexLogs(
  logs: readonly TaskLog[],
  request: LogRequest,
  abort: AbortController,
  scope: Scope,
  later?: Later<TaskLog>,
): ReadableStream<Uint8Array> {
  const reasons = new Set<string>(); // The set is BOUNDED by the request's tasks.
  const sourceOf = (log: TaskLog) => ({
    startMs: log.task.createdAtMs,
    lines: linesOf(log, reasons, scope),
    lateNotice: () => noticeOf(log.task, `The log of task ${taskName(log.task)} ${LATE}`, scope),
  });
  const lines = new LogMerge(logs.map(sourceOf), scope).lines(
    later && { ...later, take: (wake) => later.take(wake).map(sourceOf) },
  );
  const isWanted = ({ isNotice, timestampMs, stream }: TaskLine): boolean =>
    isNotice === true || (timestampMs >= request.sinceMs && request[stream]);
  return new ReadableStream({
    async pull(controller) {
      try {
        let next = await lines.next();
        while (next.done !== true && !isWanted(next.value)) next = await lines.next();
        if (next.done !== true) return controller.enqueue(encodeLine(next.value, request));
        controller.close();
        abort.abort();
      } catch (error) {
        abort.abort();
        throw error;
      }
    },
    cancel() {
      abort.abort();
      void lines.return();
    },
  });
}

/**
 * Opens a log to follow, with {@link CAUGHT_UP} after its past lines. An engine does not mark that
 * place, so a first read fetches the last lines. The second read alone delivers lines, so none is
 * lost or repeated.
 */
export async function followWithMark(
  open: (options: TaskLogOptions) => Promise<AsyncIterable<LogRecord>>,
  options: TaskLogOptions,
): Promise<LogRecords> {
  const tail = Math.min(options.tail ?? LAST_LINES, LAST_LINES);
  const records = await open({ ...options, follow: false, tail });
  const recent: LogRecord[] = []; // BOUNDED by `tail`.
  try {
    for await (const record of records) recent.push(record);
  } catch (error) {
    // The second read delivers what is readable, and reports the failure.
    if (!isLogUnavailable(error)) throw error;
  }
  return markedAfter(await open(options), recent);
}

async function* markedAfter(
  records: AsyncIterable<LogRecord>,
  recent: readonly LogRecord[],
): AsyncGenerator<LogRecord | typeof CAUGHT_UP, void> {
  const { timestampMs: lastMs = 0, line: lastLine } = recent.at(-1) ?? {};
  const isLikeLast = ({ timestampMs, line }: LogRecord) =>
    timestampMs === lastMs && line === lastLine;
  let left = recent.filter(isLikeLast).length;
  if (left === 0) yield CAUGHT_UP;
  for await (const record of records) {
    yield record;
    if (left === 0) continue;
    if (record.timestampMs > lastMs) left = 0;
    else if (isLikeLast(record)) left -= 1;
    if (left === 0) yield CAUGHT_UP;
  }
}

/** @param reasons - Reasons for unreadable logs that the request has given. */
async function* linesOf(
  { task, open }: TaskLog,
  reasons: Set<string>,
  scope: Scope,
): AsyncGenerator<TaskLine | typeof CAUGHT_UP, void> {
  try {
    for await (const record of await open()) {
      yield record === CAUGHT_UP ? record : { ...record, task };
    }
  } catch (error) {
    if (!isLogUnavailable(error)) throw error;
    const isHistory = !isLive(task) || isFinished(task.status.state);
    // A task of the history may well have no log, and one line suffices for all on a lost node.
    if (isHistory && ('isAbsent' in error.detail || reasons.has(error.message))) return;
    reasons.add(error.message);
    yield noticeOf(task, `Cannot read the log of task ${taskName(task)}: ${error.message}`, scope);
  }
}

/** Gives a line about a log the current time, so that it follows the past lines. */
function noticeOf(task: TaskRecord, line: string, { clock }: Scope): TaskLine {
  return { timestampMs: clock.epochMs(), stream: 'stderr', line, task, isNotice: true };
}

function encodeLine(record: TaskLine, request: LogRequest): Uint8Array {
  const zone = request.hasNanoseconds ? '000000Z' : 'Z';
  const time = request.timestamps ? `${timestamp(record.timestampMs).replace('Z', zone)} ` : '';
  const details = request.details ? `${detailsOf(record)} ` : '';
  const newline = request.isTerminal ? '\r\n' : '\n';
  // A shorter piece is a task's last output, which the next task's line must not continue.
  const isContinued = record.partial && ENCODER.encode(record.line).length >= PIECE_BYTES;
  const text = `${time}${details}${record.line}${isContinued ? '' : newline}`;
  if (request.isTerminal) return ENCODER.encode(text);
  return encodeFrame(record.stream === 'stdout' ? STDOUT : STDERR, text);
}

/**
 * Formats Docker's log attributes, sorted by name. The docker CLI shows the IDs as
 * `service.slot.id@node`, so no attribute of the task replaces them.
 */
function detailsOf({ task, attributes }: TaskLine): string {
  const pairs = [
    ...(attributes?.split(',') ?? []),
    `com.docker.swarm.node.id=${task.nodeId ?? ''}`,
    `com.docker.swarm.service.id=${task.serviceId}`,
    `com.docker.swarm.task.id=${task.id}`,
  ];
  const byName = new Map(pairs.map((pair) => [pair.split('=', 1)[0], pair]));
  return [...byName.keys()]
    .sort()
    .map((name) => byName.get(name))
    .join(',');
}
