import type { Clock } from '../../core/capabilities.ts';
import { timestamp } from '../../protocol/http/docker-json.ts';
import { isLogUnavailable } from '../../protocol/http/manager-error.ts';
import type { LogRecord } from '../../protocol/session-protocol.ts';
import { taskName } from '../state/lookup.ts';
import type { TaskRecord } from '../state/records.ts';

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
  /** True to prefix each log line with the IDs of its node, service and task. */
  readonly details: boolean;
  /** Earliest Unix time of the lines to include. 0 includes all. */
  readonly sinceMs: number;
}

/** A task's log, which may still be opening. Opening or reading throws LOG_UNAVAILABLE. */
export interface TaskLog {
  readonly task: TaskRecord;
  readonly records: AsyncIterable<LogRecord> | Promise<AsyncIterable<LogRecord>>;
}

/**
 * Merges task logs into one stream in Docker's multiplexed format (Engine API, "attach"), in order
 * of arrival. The client sets the pace: only one line of each log is read ahead. An unreadable log
 * yields a line with the reason on stderr, even if stderr was not requested.
 *
 * @param abort - Ends the readers of `logs` when the stream is canceled or fails.
 */
export function multiplexLogs(
  logs: readonly TaskLog[],
  request: LogRequest,
  abort: AbortController,
  clock: Clock,
): ReadableStream<Uint8Array> {
  const frames = merge(logs.map((log) => framesOf(log, request, clock)));
  return new ReadableStream({
    async pull(controller) {
      try {
        const next = await frames.next();
        if (next.done === true) controller.close();
        else controller.enqueue(next.value);
      } catch (error) {
        abort.abort();
        throw error;
      }
    },
    cancel() {
      abort.abort();
    },
  });
}

async function* framesOf(
  { task, records }: TaskLog,
  request: LogRequest,
  clock: Clock,
): AsyncGenerator<Uint8Array, void> {
  try {
    for await (const record of await records) {
      if (record.timestampMs < request.sinceMs || !request[record.stream]) continue;
      yield frameOf(record, task, request);
    }
  } catch (error) {
    if (!isLogUnavailable(error)) throw error;
    const line = `Cannot read the log of task ${taskName(task)}: ${error.message}`;
    yield frameOf({ timestampMs: clock.epochMs(), stream: 'stderr', line }, task, request);
  }
}

function frameOf(record: LogRecord, task: TaskRecord, request: LogRequest): Uint8Array {
  const time = request.timestamps ? `${timestamp(record.timestampMs)} ` : '';
  const details = request.details ? `${detailsOf(task)} ` : '';
  return encodeFrame(record.stream, `${time}${details}${record.line}\n`);
}

/** Formats Docker's log attributes, which the docker CLI shows as `service.slot.id@node`. */
function detailsOf(task: TaskRecord): string {
  const attributes = {
    'com.docker.swarm.node.id': task.nodeId ?? '',
    'com.docker.swarm.service.id': task.serviceId,
    'com.docker.swarm.task.id': task.id,
  };
  return Object.entries(attributes)
    .map(([key, value]) => `${key}=${value}`)
    .join(',');
}

/** Encodes Docker's `[stream type, 0, 0, 0, 32-bit big-endian length]`, then the text. */
function encodeFrame(stream: 'stdout' | 'stderr', text: string): Uint8Array {
  const payload = new TextEncoder().encode(text);
  const frame = new Uint8Array(8 + payload.length);
  const view = new DataView(frame.buffer);
  view.setUint8(0, stream === 'stdout' ? 1 : 2);
  view.setUint32(4, payload.length);
  frame.set(payload, 8);
  return frame;
}

type Arrival<T> =
  | { readonly source: AsyncIterator<T>; readonly result: IteratorResult<T> }
  | { readonly error: unknown };

/**
 * Merges several async iterators, yielding their values in order of arrival. Avoids `Promise.race`,
 * which would leak a callback on an idle iterator for every value of the other iterators.
 */
async function* merge<T>(sources: readonly AsyncIterator<T>[]): AsyncGenerator<T, void> {
  /** Values that are not yielded yet. BOUNDED by one value per iterator. */
  const arrived: Arrival<T>[] = [];
  let wake = (): void => {};
  const readNext = (source: AsyncIterator<T>): void => {
    source
      .next()
      .then(
        (result) => arrived.push({ source, result }),
        (error: unknown) => arrived.push({ error }),
      )
      .finally(() => wake());
  };
  for (const source of sources) readNext(source);
  for (let open = sources.length; open > 0; ) {
    const arrival = arrived.shift();
    if (arrival === undefined) {
      await new Promise<void>((resolve) => {
        wake = resolve;
      });
    } else if ('error' in arrival) {
      throw arrival.error;
    } else if (arrival.result.done === true) {
      open -= 1;
    } else {
      readNext(arrival.source);
      yield arrival.result.value;
    }
  }
}
