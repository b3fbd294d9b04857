// A leader forgets tasks by a restore, a rejoin or a long absence. Only the engine knows for sure
// which containers still write to a volume.

import { posix } from 'node:path';
import type { ListedRun, RunClient } from '../../io/docker/run-client.ts';
import type { TaskAssignment } from '../../protocol/session-protocol.ts';
import type { WriterWait } from '../task-runtime.ts';
import { TASK_LABEL } from './swarm-tasks.ts';

/** Tells a task's container from one that has only inherited the labels, by `docker commit`. */
export function isTaskContainer({ name, labels }: ListedRun): boolean {
  return name === labels['com.docker.swarm.task.name'];
}

/** Names an unwanted container that can still write to a mount of `task`, if there is one. */
export async function reasonToWait(
  client: Pick<RunClient, 'list' | 'inspect'>,
  task: TaskAssignment,
  desiredStateOf: WriterWait['desiredStateOf'],
): Promise<string | undefined> {
  for (const other of await client.list(TASK_LABEL)) {
    if (!other.isUp || !isTaskContainer(other)) continue;
    const mount = contestedMount(task, other, desiredStateOf(other.labels[TASK_LABEL] ?? ''));
    // The list can lag behind the event of an exit, and no further event would end the wait.
    if (mount !== undefined && (await client.inspect(other.id))?.pid) {
      return `waiting for container ${other.name} to stop, because it can write to ${mount}`;
    }
  }
  return undefined;
}

/**
 * A predecessor holds back its slot on any mount, and a removed task all tasks on its volumes. Other
 * tasks share their mounts on purpose, also while they are being replaced.
 */
function contestedMount(
  task: TaskAssignment,
  other: ListedRun,
  desiredState: TaskAssignment['desiredState'],
): string | undefined {
  if (desiredState === 'running') return undefined;
  // The name of a global task has the node's ID in place of the slot, and a rejoin changes that.
  const slot = task.slot === 0 ? '' : `${task.slot}.`;
  const isPredecessor = other.name.startsWith(`${task.serviceName}.${slot}`);
  for (const { Type, Source = '' } of task.container?.mounts ?? []) {
    if (Type === 'volume') {
      const counts = isPredecessor || desiredState === 'remove';
      if (counts && other.writable.includes(Source)) return `volume ${Source}`;
    } else if (isPredecessor && other.writable.some((path) => isSamePath(path, Source)))
      return Source;
  }
  return undefined;
}

function isSamePath(a: string, b: string): boolean {
  return posix.relative(a, b) === '';
}
