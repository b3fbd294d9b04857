// Words what has happened to tasks, and folds the failures of a crash loop into one.
import { shortDuration } from '../../../core/durations.ts';
import { isFinished } from '../../../manager/state/task-states.ts';
import type { TaskRow } from '../../../protocol/dashboard-types.ts';
import type {
  DashboardEvent,
  ReportedTask,
} from '../../../protocol/messages/dashboard-messages.ts';
import { EVENTS_MAX } from './node-journal.ts';

/** Time without a failure after which a crash loop counts as ended. */
export const LOOP_END_MS = 60_000;

const TASK_VERBS: Readonly<Partial<Record<TaskRow['state'], string>>> = {
  running: 'started',
  complete: 'completed',
  failed: 'failed',
  rejected: 'was rejected',
};

/** Task with the marks that the dashboard adds. */
export type KnownTask = ReportedTask & Pick<TaskRow, 'failures' | 'isCanary'>;

export function hasFailed({ state }: TaskRow): boolean {
  return state === 'failed' || state === 'rejected';
}

/** Keeps one task of each slot, which counts the others. `failed` has the newest task first. */
export function lastFailures(failed: readonly KnownTask[]): KnownTask[] {
  return [...Map.groupBy(failed, ({ name }) => name).values()].flatMap(folded);
}

function folded(failed: readonly KnownTask[]): KnownTask[] {
  const [newest, oldest] = [failed[0], failed.at(-1)];
  if (newest === undefined || oldest === undefined || newest === oldest) return [...failed];
  return [{ ...newest, failures: { count: failed.length, sinceMs: oldest.changedAtMs } }];
}

/**
 * Lists the starts and ends of tasks, which come newest first. The slots of a service that have
 * failed repeatedly share one event, and their restarts have none while the loop lasts.
 */
export function taskEvents(
  tasks: readonly KnownTask[],
  nodeNames: ReadonlyMap<string, string>,
  nowMs: number,
): DashboardEvent[] {
  const failed = tasks.filter(hasFailed);
  const loops = new Map(
    lastFailures(failed).flatMap((task) => (task.failures ? [[task.name, task]] : [])),
  );
  const repeated = failed.filter(({ name }) => loops.has(name));
  const isSingle = (task: KnownTask): boolean => {
    const loop = loops.get(task.name);
    if (task.state !== 'running') return isFinished(task.state) && !(loop && hasFailed(task));
    return loop === undefined || nowMs - loop.changedAtMs >= LOOP_END_MS;
  };
  return [
    ...[...Map.groupBy(repeated, ({ service }) => service).values()].flatMap(folded),
    ...tasks.filter(isSingle).slice(0, EVENTS_MAX),
  ].map((task) => taskEvent(task, nodeNames.get(task.nodeId ?? '')));
}

function taskEvent(task: KnownTask, node: string | undefined): DashboardEvent {
  const { name, service, state, error, changedAtMs, failures, isCanary } = task;
  const place = node === undefined ? '' : ` on ${node}`;
  const change = failures
    ? `Service ${service} failed ${failures.count} times in ${shortDuration(changedAtMs - failures.sinceMs)}${place && `, last${place}`}`
    : `${isCanary ? 'Canary' : 'Task'} ${name} ${TASK_VERBS[state] ?? 'stopped'}${place}`;
  return {
    atMs: changedAtMs,
    severity: hasFailed(task) ? 'fault' : 'info',
    text: error ? `${change}: ${errorReason(error)}` : change,
    service,
    ...(node !== undefined && { node }),
  };
}

/** Removes Docker's prefix from a task's error, for a sentence that already names the task. */
export function errorReason(error = ''): string {
  return error.replace(/^task: /, '');
}
