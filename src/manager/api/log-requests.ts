import type { Context, Hono } from 'hono';
import { errorText } from '../../core/coded-error.ts';
import type { TaskSpec } from '../../protocol/docker/service-spec.ts';
import {
  invalid,
  isLogUnavailable,
  logAbsent,
  logUnavailable,
  malformed,
} from '../../protocol/http/manager-error.ts';
import { serveRoutes } from '../../protocol/http/route-server.ts';
import { LOG_ROUTES } from '../../protocol/messages/service-messages.ts';
import type { LogRecord } from '../../protocol/session-protocol.ts';
import { LaterTasks } from '../session/later-tasks.ts';
import { OPEN_AHEAD_MAX } from '../session/log-merge.ts';
import {
  followWithMark,
  type LogRecords,
  type LogRequest,
  multiplexLogs,
  type TaskLogOptions,
} from '../session/log-stream.ts';
import { findService, taskName } from '../state/lookup.ts';
import type { TaskRecord } from '../state/records.ts';
import { isFinished, newestFirst, wasDispatched } from '../state/task-states.ts';
import type { ApiContext } from './api-context.ts';
import { taskFilterOf } from './release-0.2.0-jobs.ts';
import { isFlagSet, parseCount } from './request-query.ts';
import { hasVersion, isBefore } from './version-routing.ts';

/** Maximum number of reasons in one error. Each node can fail for a different one. */
const REASONS_MAX = 3;

/** Minimum API version in which a multiplexed stream has its own content type. */
const MULTIPLEXED_TYPE_SINCE = '1.42';
const RAW_TYPE = 'application/vnd.docker.raw-stream';
/** Pattern of Unix time in seconds, which Docker's client sends with a fraction. */
const SECONDS = /^(\d{1,15})(?:\.(\d{1,9}))?$/;

type Streams = Pick<LogRequest, 'stdout' | 'stderr'>;
type Output = Streams & Pick<LogRequest, 'isTerminal' | 'hasNanoseconds'>;

interface LogSources {
  readonly serviceIds?: readonly string[];
  readonly tasks?: readonly TaskRecord[];
}

export function logRoutes(app: Hono, api: ApiContext): void {
  const { state } = api;
  serveRoutes(app, LOG_ROUTES, {
    LogsMerged: ({ query }, c) => {
      const serviceIds = query.services?.split(',').map((one) => findService(state, one).id) ?? [];
      // The history may have dropped a task since the client listed it.
      const tasks = (query.tasks?.split(',') ?? []).flatMap((id) => state.find('tasks', id) ?? []);
      return streamLogs(c, api, { serviceIds, tasks }, { stdout: true, stderr: true });
    },
  });
}

/**
 * Answers Docker's request for the logs of a service or task. See {@link streamLogs}. A path without
 * a version always gets frames and milliseconds, which weft's clients of every release expect.
 */
export async function logsResponse(
  c: Context,
  api: ApiContext,
  sources: LogSources,
  { ContainerSpec }: TaskSpec,
): Promise<Response> {
  const isVersioned = hasVersion(c.req.path);
  const isTerminal = isVersioned && ContainerSpec.TTY === true;
  const output = { ...readStreams(c), isTerminal, hasNanoseconds: isVersioned };
  const isRaw = isTerminal || isBefore(c.req.path, MULTIPLEXED_TYPE_SINCE);
  const headers = { 'content-type': isRaw ? RAW_TYPE : LOG_ROUTES.LogsMerged.stream };
  return new Response(await streamLogs(c, api, sources, output), { headers });
}

/**
 * Streams logs from local files or their nodes, as soon as one is open. To follow a service includes
 * the tasks that start later.
 *
 * @throws {ManagerError} LOG_UNAVAILABLE if none can be read, INVALID or MALFORMED for a bad query
 */
async function streamLogs(
  c: Context,
  api: ApiContext,
  { serviceIds = [], tasks: named = [] }: LogSources,
  output: Output,
): Promise<ReadableStream<Uint8Array>> {
  const request = readLogRequest(c, output);
  const isListed = taskFilterOf(c, api.state);
  const abort = new AbortController();
  // The client may disconnect before the response stream exists.
  c.req.raw.signal.addEventListener('abort', () => abort.abort());
  const { signal } = abort;
  const later = request.follow ? new LaterTasks(api, serviceIds, signal) : undefined;
  const present = later?.take() ?? serviceIds.flatMap((id) => [...api.state.tasksOfService(id)]);
  const tasks = new Set([...present.filter(isListed), ...named]);
  const dispatched = [...tasks].filter(wasDispatched).sort((a, b) => newestFirst(b, a));
  const follows = (task: TaskRecord) => request.follow && !isFinished(task.status.state);
  const open = (task: TaskRecord): Promise<LogRecords> => {
    const { tail } = request;
    const options = { follow: follows(task), ...(tail === undefined ? {} : { tail }), signal };
    const read = (given: TaskLogOptions) => openLog(api, task, given);
    return options.follow && dispatched.length > 1 ? followWithMark(read, options) : read(options);
  };
  const early = dispatched.length > OPEN_AHEAD_MAX ? [] : dispatched.map(open);
  if (early.length > 0) {
    await requireOne(dispatched, early).catch((error: unknown) => {
      abort.abort();
      throw error;
    });
  }
  const logs = dispatched.map((task, at) => ({ task, open: () => early[at] ?? open(task) }));
  const laterLog = (task: TaskRecord) => ({
    task,
    open: () => openLog(api, task, { follow: follows(task), signal }),
  });
  return multiplexLogs(logs, request, abort, api.scope, {
    take: (wake) => later?.take(wake).map(laterLog) ?? [],
    isExpected: () => later?.isExpected() === true,
  });
}

/** Opens a task's log on this host, or on its node. Throws LOG_UNAVAILABLE. */
export async function openLog(
  { taskLogs, logRelay, state }: ApiContext,
  { id, nodeId = '' }: TaskRecord,
  options: TaskLogOptions,
): Promise<AsyncIterable<LogRecord>> {
  const records = taskLogs?.(id, options);
  if (records !== undefined) return records;
  const node = state.find('nodes', nodeId);
  if (node === undefined) throw logAbsent(`node ${nodeId} has been removed from the cluster`);
  return await logRelay().open(node, id, options);
}

/** Waits until at least one task's log is open. Throws if all task logs fail to open. */
async function requireOne(
  tasks: readonly TaskRecord[],
  logs: readonly Promise<unknown>[],
): Promise<void> {
  try {
    await Promise.any(logs);
  } catch (error) {
    const failures: readonly unknown[] = error instanceof AggregateError ? error.errors : [error];
    const bug = failures.find((failure) => !isLogUnavailable(failure));
    if (bug !== undefined) throw bug;
    const reasons = [...new Set(failures.map((failure) => errorText(failure)))];
    const more = reasons.length - REASONS_MAX;
    const shown = reasons.slice(0, REASONS_MAX).join('; ') + (more > 0 ? `; and ${more} more` : '');
    const what = tasks.map(taskName);
    throw logUnavailable(
      what.length === 1
        ? `Cannot read the log of task ${what[0]}: ${shown}`
        : `Cannot read any of the logs of ${what.length} tasks: ${shown}`,
      { cause: error },
    );
  }
}

function readStreams(c: Context): Streams {
  const stdout = isFlagSet(c.req.query('stdout'));
  const stderr = isFlagSet(c.req.query('stderr'));
  if (!stdout && !stderr) {
    throw invalid('Bad parameters: you must choose at least one stream: stdout=1 or stderr=1');
  }
  return { stdout, stderr };
}

function readLogRequest(c: Context, output: Output): LogRequest {
  const tailText = c.req.query('tail');
  const tail = tailText === 'all' ? undefined : parseCount(tailText, 'tail');
  return {
    follow: isFlagSet(c.req.query('follow')),
    ...(tail === undefined ? {} : { tail }),
    ...output,
    timestamps: isFlagSet(c.req.query('timestamps')),
    details: isFlagSet(c.req.query('details')),
    sinceMs: readSinceMs(c.req.query('since') || '0'),
  };
}

function readSinceMs(text: string): number {
  const [, seconds, fraction = ''] = SECONDS.exec(text) ?? [];
  if (seconds !== undefined) return Number(seconds) * 1_000 + Number(`${fraction}000`.slice(0, 3));
  throw malformed(
    `invalid since ${JSON.stringify(text)}: expected seconds since the Unix epoch`,
    'since',
  );
}
