import type { Hono } from 'hono';
import type { ApiContext } from '../../../manager/api/api-context.ts';
import { rejoinedAs } from '../../../manager/objects/node-absence.ts';
import {
  faultOf,
  nameOnNode,
  reportedVolume,
  unavailabilityOf,
  volumesOf,
} from '../../../manager/objects/task-volumes.ts';
import { usesVolumes } from '../../../manager/orchestration/volume-ledger.ts';
import { membersOf } from '../../../manager/state/cluster.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import type { Draft } from '../../../manager/state/state-writer.ts';
import { isLive } from '../../../manager/state/task-states.ts';
import type { VolumeCopy, VolumeRecord } from '../../../manager/state/volume-records.ts';
import { invalid, notFound, preconditionFailed } from '../../../protocol/http/manager-error.ts';
import { serveRoutes } from '../../../protocol/http/route-server.ts';
import { VOLUME_ROUTES } from '../../../protocol/messages/volume-messages.ts';
import { isStopping, listVolumes } from './volume-list.ts';

export function volumeRoutes(app: Hono, { state, writer }: ApiContext): void {
  serveRoutes(app, VOLUME_ROUTES, {
    NodeVolumeList: () => listVolumes(state),
    NodeVolumeReleaseCheck: ({ id, query }) => ({
      Warnings: releaseWarnings(state, id, query.node),
    }),
    NodeVolumeRelease: ({ id, query }) => writer.write((draft) => release(draft, id, query.node)),
  });
}

function findCopy(
  view: StateView,
  name: string,
  node: string | undefined,
): { readonly volume: VolumeRecord; readonly copy: VolumeCopy } {
  const all = [...view.all('volumes')].flatMap((volume) =>
    volume.copies
      .filter((copy) => nameOnNode(volume.id, copy) === name)
      .map((copy) => ({ volume, copy })),
  );
  if (all.length === 0) throw notFound('volume', name);
  const [match, other] = all.filter(
    ({ copy }) => node === undefined || node === copy.hostname || node === copy.nodeId,
  );
  if (match === undefined || other !== undefined) {
    const nodes = all.map(({ copy }) => `${copy.hostname} (${copy.nodeId})`).sort();
    throw invalid(
      `Cannot release volume ${name}${node === undefined ? '' : ` on node ${node}`}: expected --node with one of ${nodes.join(', ')}`,
      'node',
    );
  }
  return match;
}

/** Names the nodes where a released task would find other data. Only the reports have released copies. */
function releaseWarnings(view: StateView, name: string, node: string | undefined): string[] {
  const { volume, copy } = findCopy(view, name, node);
  const freesSlot = copy.claims.some(({ slot }) => slot !== undefined);
  if (!freesSlot || awaitsDecision(view, volume.id, copy)) return [];
  const shared: string[] = [];
  const outdated: string[] = [];
  for (const member of membersOf(view)) {
    const { id, description } = member;
    const other = volume.copies.find(({ nodeId }) => nodeId === id);
    const isOnDisk = reportedVolume(view, volume.id, id)?.createdAtMs !== undefined;
    if (other === copy || !(other || isOnDisk) || rejoinedAs(view.all('nodes'), member)) continue;
    (other?.claims.length ? shared : outdated).push(description.hostname);
  }
  const warn = (hosts: readonly string[], what: string): string[] =>
    hosts.length === 0
      ? []
      : [
          `a task that starts on ${hosts.toSorted().join(' or ')} gets the copy of volume ${name} there, which ${what}`,
        ];
  return [...warn(shared, 'belongs to another slot'), ...warn(outdated, 'may be outdated')];
}

/** Accepts or forgets one copy. Refuses a copy in use, which its task would claim again. */
function release(draft: Draft, name: string, node: string | undefined): void {
  const { volume, copy } = findCopy(draft, name, node);
  if (awaitsDecision(draft, volume.id, copy)) {
    // The slot stays on its node, where the operator may just have restored the data.
    const copies = volume.copies.with(volume.copies.indexOf(copy), { ...copy, isAccepted: true });
    draft.save('volumes', { ...volume, copies });
    return;
  }
  const tasks = [...draft.tasksOfNode(copy.nodeId)].filter((task) =>
    volumesOf(task).some((one) => one.name === volume.id),
  );
  const user = tasks.find(usesVolumes);
  if (user !== undefined) {
    throw preconditionFailed(
      `Cannot release volume ${name}: service ${user.serviceName} uses it on node ${copy.hostname}; drain the node or stop the service first`,
    );
  }
  const stopping = tasks.find((task) => isStopping(draft, task));
  if (stopping !== undefined) {
    throw preconditionFailed(
      `Cannot release volume ${name}: a task of service ${stopping.serviceName} is still stopping on node ${copy.hostname}, and may write; copy the data only after it has stopped`,
    );
  }
  const copies = volume.copies.filter((one) => one !== copy);
  if (copies.length === 0) draft.drop('volumes', volume.id);
  else draft.save('volumes', { ...volume, copies });
}

/** Checks whether an available node has a replaced volume, or lacks one for which a task waits. */
function awaitsDecision(view: StateView, name: string, copy: VolumeCopy): boolean {
  if (unavailabilityOf(view.find('nodes', copy.nodeId)) !== undefined) return false;
  const fault = faultOf(view, name, copy);
  if (fault !== 'missing') return fault === 'replaced';
  return [...view.all('tasks')]
    .filter((task) => isLive(task) && task.status.state === 'pending')
    .some((task) => volumesOf(task).some((one) => one.name === name));
}
