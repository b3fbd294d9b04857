// Reasons why a wait fails for a service, and their reports.

import { frameText, readFrames } from '../../protocol/docker/docker-frames.ts';
import { type AgentClient, isNotFound } from '../common/agent-client.ts';
import { isExpected } from '../common/cli-error.ts';
import type { Service, Task } from '../common/docker-types.ts';
import { hasCanary } from './canary-progress.ts';
import { type Convergence, latestExit } from './convergence.ts';
import { failedTaskInMessage, lacksEngineByError } from './release-0.3.0-statuses.ts';
import { parseLogLine } from './service-logs.ts';
import type { Stall } from './stall-detector.ts';

/** Number of lines to show of a failed task's log. A short stack trace fits. */
const LOG_LINES = 10;
const LINE_LENGTH_MAX = 500;

export interface Failure {
  /** Words that follow the service's name, such as `was rolled back`. */
  readonly outcome: string;
  readonly reason: string;
  /** Task whose log may explain the failure. */
  readonly task?: Task | undefined;
  readonly advice?: readonly string[];
}

/** Checks whether a task is pending only because no node has an engine. */
export function lacksEngine(task: Task | undefined): boolean {
  return task !== undefined && (task.Status?.LacksEngine ?? lacksEngineByError(task));
}

/** @param limit - Cause of the wait's end, if the manager has not given up. */
export function notConverged({ reason, task, current }: Stall, limit?: string): Failure {
  const advice = [];
  if (lacksEngine(current)) {
    advice.push("No node has Docker; 'weft service create --runtime process' needs none");
  }
  if (limit !== undefined) advice.push(`Stopped waiting ${limit}; the cluster keeps trying`);
  return { outcome: 'did not converge', reason, task, advice };
}

/** Describes a paused or reverted update by the manager's message and the update's last exit. */
export function updateFailure(outcome: string, service: Service, tasks: readonly Task[]): Failure {
  const { Message = '', StartedAt = '', FailedTaskID } = service.UpdateStatus ?? {};
  const failedId = FailedTaskID ?? failedTaskInMessage(Message);
  const task =
    tasks.find(({ ID }) => ID !== undefined && ID === failedId) ??
    latestExit(
      tasks.filter(({ CreatedAt = '' }) => !(Date.parse(CreatedAt) < Date.parse(StartedAt))),
    );
  return { outcome, reason: [Message, task?.Status?.Err].filter(Boolean).join(': '), task };
}

/** Detects a paused update or rollback (docker/cli `progress.go`). A canary also pauses to wait. */
export function pausedFailure(
  service: Service,
  tasks: readonly Task[],
  progress: Convergence,
): Failure | undefined {
  const state = service.UpdateStatus?.State;
  if (state !== 'paused' && state !== 'rollback_paused') return undefined;
  if (hasCanary(service)) return failedCanary(service, progress);
  return updateFailure(state === 'paused' ? 'update paused' : 'rollback paused', service, tasks);
}

/** Returns a failure if a canary task has exited, and no replacement runs. */
function failedCanary({ Spec }: Service, { slots }: Convergence): Failure | undefined {
  const failed = slots.find(({ isDone, ended }) => !isDone && ended.length > 0);
  if (!failed?.isCanary) return undefined;
  return {
    outcome: 'update paused',
    reason: `Task ${Spec?.Name}.${failed.name} has failed: ${failed.error || 'it has exited'}`,
    task: failed.lastEnded,
    advice: [
      `The old tasks keep running; update the service again, or run 'weft service rollback ${Spec?.Name}'`,
    ],
  };
}

/** Formats a failure with the last lines of its task, and the commands that show more. */
export async function reportFailure(
  client: AgentClient,
  name: string,
  { outcome, reason, task, advice = [] }: Failure,
  isListed: boolean,
): Promise<string> {
  return [
    `Service ${isListed ? `${name} ` : ''}${outcome}: ${reason}`,
    ...(await lastLines(client, task)),
    ...advice,
    `See 'weft service ps --no-trunc ${name}' and 'weft service logs ${name}'`,
  ].join('\n');
}

async function lastLines(client: AgentClient, task: Task | undefined): Promise<string[]> {
  if (task?.ID === undefined || task.Status?.State === 'rejected') return [];
  const query = { follow: false, timestamps: false, tail: String(LOG_LINES) };
  const lines: string[] = []; // The list is BOUNDED by the query's tail.
  try {
    for await (const frame of readFrames(await client.logs('tasks', task.ID, query))) {
      const text = frameText(frame);
      const line = (parseLogLine(text, false)?.message ?? text).trimEnd();
      lines.push(`  | ${line.slice(0, LINE_LENGTH_MAX)}`);
    }
  } catch (error) {
    if (!isExpected(error)) throw error;
    // The manager may have deleted the task from its history.
    return isNotFound(error) ? [] : [error.message];
  }
  return lines.length === 0 ? [] : ['Last lines of the task:', ...lines.slice(-LOG_LINES)];
}
