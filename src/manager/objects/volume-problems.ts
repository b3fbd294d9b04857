import { releaseCommand } from '../../protocol/volume-advice.ts';
import type { StateView } from '../state/cluster-state.ts';
import { subsetOf } from '../state/record-indexes.ts';
import { isLive } from '../state/task-states.ts';
import type { VolumeCopy } from '../state/volume-records.ts';
import { nameOnNode } from './task-volumes.ts';

const DOUBTING_TASKS = subsetOf(
  'tasks',
  (task) => task.status.doubtsVolume === true && isLive(task),
);
const LEFT_VOLUMES = subsetOf('volumes', ({ copies }) => copies.some(({ leftBy }) => leftBy));

/** Names the services that wait for a decision about their data, or run without it. */
export function volumeProblems(view: StateView): string[] {
  const waits = [...view.select(DOUBTING_TASKS)].map(
    ({ serviceName, status }) => `A task of service ${serviceName} is pending: ${status.err}`,
  );
  const moves = leftCopies(view)
    .filter(({ isSuperseded }) => !isSuperseded)
    .map(
      ({ leftBy, name, hostname, release }) =>
        `Service ${leftBy} has moved without the data of volume ${name}, which stays on ${hostname}. Copy what you need, or move the service back. To accept that it stays: ${release}`,
    );
  return [...new Set(waits), ...moves];
}

/** Names the copies that their services had left before a restore. */
export function supersededCopies(view: StateView): string[] {
  return leftCopies(view)
    .filter(({ isSuperseded }) => isSuperseded)
    .map(
      ({ leftBy, name, hostname, release }) =>
        `Volume ${name} on ${hostname} is outdated: service ${leftBy} has since used another node's copy, and keeps that one. To forget the outdated copy: ${release}`,
    );
}

/** Lists the copies that a service has left, with their names in the engines. */
function leftCopies(view: StateView): (VolumeCopy & { readonly release: string })[] {
  return [...view.select(LEFT_VOLUMES)].flatMap(({ id, copies }) =>
    copies
      .filter(({ leftBy }) => leftBy)
      .map((copy) => {
        const name = nameOnNode(id, copy);
        return { ...copy, name, release: releaseCommand([name], copy, copies) };
      }),
  );
}
