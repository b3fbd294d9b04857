import { errorText } from '../../../core/coded-error.ts';
import { stateOrder } from '../../../manager/state/task-states.ts';
import type { DashboardState, LogMessage, TaskRow } from '../../../protocol/dashboard-types.ts';
import { logRecords } from '../../../runtime/docker/docker-log.ts';
import type { LogRecord } from '../../../runtime/task-runtime.ts';
import type { DashboardHost } from './dashboard-host.ts';

/** Number of earlier lines with which each task's log begins. */
const TAIL_LINES = 50;
/** Maximum number of task logs that one page follows at a time. */
export const FOLLOWED_MAX = 32;

export interface LogSource {
  /** Yields the dashboard's states, which reveal new tasks. */
  readonly states: (signal: AbortSignal) => AsyncIterable<Pick<DashboardState, 'tasks' | 'viewer'>>;
  /** Follows the log of a task until the task ends. Throws if the log is unavailable. */
  readonly follow: (taskId: string, signal: AbortSignal) => AsyncIterable<LogRecord>;
}

/** Follows a task's log from this node's files, or through this host's manager. */
export async function* followTaskLog(
  { node, manager }: DashboardHost['membership'],
  taskId: string,
  signal: AbortSignal,
): AsyncGenerator<LogRecord> {
  const local = node?.taskLogs(taskId, { follow: true, tail: TAIL_LINES, signal });
  if (local !== undefined) return yield* local;
  if (manager === undefined) throw new Error('this node does not have the log');
  const query = `follow=1&stdout=1&stderr=1&timestamps=1&details=1&tail=${TAIL_LINES}`;
  const url = `http://localhost/tasks/${encodeURIComponent(taskId)}/logs?${query}`;
  const response = await manager.api(new Request(url, { signal }));
  if (!response.ok || response.body === null) {
    throw new Error(((await response.json()) as { readonly message: string }).message);
  }
  yield* logRecords(response.body.pipeThrough(new TransformStream(), { signal }), { tty: false });
}

/**
 * Merges the logs of a service's tasks, including tasks that start later, until `signal` aborts. The
 * reader sets the pace: each log is read one line ahead.
 */
export function serviceLogs(
  source: LogSource,
  service: string,
  signal: AbortSignal,
): AsyncIterable<LogMessage> {
  const { readable, writable } = new TransformStream<LogMessage, LogMessage>();
  const writer = writable.getWriter();
  // Writes fail only after the reader has left.
  const send = (message: LogMessage): Promise<void> => writer.write(message).catch(() => {});
  void followTasks(source, service, signal, send).finally(() => writer.close().catch(() => {}));
  return readable;
}

async function followTasks(
  source: LogSource,
  service: string,
  signal: AbortSignal,
  send: (message: LogMessage) => Promise<void>,
): Promise<void> {
  /** IDs of the tasks whose logs were opened. The set is BOUNDED by the service's shown tasks. */
  let opened = new Set<string>();
  let following = 0;
  let canaries: readonly TaskRow[] = [];
  /** Notices that were sent. The set is BOUNDED by the two notices below. */
  const told = new Set<string>();
  const tell = async (text: string): Promise<void> => {
    if (!told.has(text)) await send({ kind: 'notice', text });
    told.add(text);
  };
  const copy = async ({ id, name: task }: TaskRow): Promise<void> => {
    following += 1;
    try {
      for await (const { timestampMs: atMs, stream, line: text } of source.follow(id, signal)) {
        if (signal.aborted) break;
        const isCanary = canaries.some((canary) => canary.id === id);
        await send({ kind: 'line', atMs, task, stream, text, ...(isCanary && { isCanary }) });
      }
    } catch (error) {
      const reason = errorText(error);
      if (!signal.aborted)
        await send({ kind: 'notice', text: `The log of ${task} has ended: ${reason}` });
    } finally {
      following -= 1;
    }
  };
  for await (const { tasks, viewer } of source.states(signal)) {
    const isManager = viewer.role === 'manager';
    if (!isManager) {
      await tell(
        `This worker shows only the tasks on ${viewer.hostname}. A manager's dashboard shows all tasks.`,
      );
    }
    const readable = tasks.filter(
      (task) =>
        task.service === service && hasLog(task) && (isManager || task.nodeId === viewer.nodeId),
    );
    canaries = readable.filter(({ isCanary }) => isCanary);
    opened = new Set(readable.map(({ id }) => id).filter((id) => opened.has(id)));
    for (const task of readable.filter(({ id }) => !opened.has(id))) {
      if (following >= FOLLOWED_MAX) {
        await tell(
          `This page follows ${FOLLOWED_MAX} tasks. "weft service logs --follow ${service}" shows all.`,
        );
        break;
      }
      opened.add(task.id);
      void copy(task);
    }
  }
}

/** Checks whether a task has started. Containers that weft did not start have no `changedAtMs`. */
function hasLog({ state, changedAtMs }: TaskRow): boolean {
  return (
    changedAtMs !== undefined && state !== 'rejected' && stateOrder(state) >= stateOrder('running')
  );
}
