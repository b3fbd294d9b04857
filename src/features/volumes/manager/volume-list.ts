import { compareNames } from '../../../core/natural-order.ts';
import {
  claimOf,
  faultOf,
  nameOnNode,
  reportedVolume,
  unavailabilityOf,
  volumesOf,
  waitsForVolumes,
} from '../../../manager/objects/task-volumes.ts';
import { usesVolumes } from '../../../manager/orchestration/volume-ledger.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import { CLUSTER_KEY } from '../../../manager/state/record-keys.ts';
import type { TaskRecord } from '../../../manager/state/records.ts';
import {
  isLive,
  occupiesNode,
  slotKeyOf,
  wasDispatched,
} from '../../../manager/state/task-states.ts';
import type { VolumeClaim, VolumeCopy } from '../../../manager/state/volume-records.ts';
import type { NodeVolume } from '../../../protocol/messages/volume-messages.ts';
import { keepsVolumes } from '../../../protocol/options/volume-labels.ts';

type User = NodeVolume['Users'][number];
/** A volume on a node, with its users by {@link slotName}. */
type Entry = Omit<NodeVolume, 'Users'> & { readonly users: Map<string, User> };

/** Lists the recorded volumes, the other named ones that tasks use now, and those of images. */
export function listVolumes(view: StateView): NodeVolume[] {
  const all = [...view.all('tasks')].filter((task) => !task.isOneOff);
  const tasks = all.filter(isLive);
  const waiting = new Set(
    tasks
      .filter(({ nodeId, status }) => nodeId === undefined || status.state === 'pending')
      .flatMap((task) =>
        volumesOf(task).map(({ name }) => `${name} ${task.serviceName} ${slotKeyOf(task)}`),
      ),
  );
  const caches = new Set(
    Array.from(view.all('services'), ({ spec }) => (keepsVolumes(spec.Labels) ? '' : spec.Name)),
  );
  const binding = waitsForVolumes(view.get(CLUSTER_KEY)) ? 'wait' : 'move';
  const entries = new Map<string, Entry>();
  for (const { id, copies } of view.all('volumes')) {
    for (const copy of copies) {
      const isCache = copy.claims.every(({ service }) => caches.has(service));
      const entry = {
        ...entryOf(view, id, copy, isCache ? 'none' : binding),
        ...diskFacts(view, id, copy),
      };
      entries.set(`${id} ${copy.nodeId}`, entry);
      for (const claim of copy.claims) {
        const isWaiting = waiting.has(`${id} ${claim.service} ${claim.slot ?? copy.nodeId}`);
        addUser(entry, claim, isWaiting ? 'waiting' : 'stopped');
      }
    }
  }
  const stopping = all.filter((task) => isStopping(view, task));
  for (const task of [...stopping, ...tasks.filter(usesVolumes)]) {
    const { nodeId = '' } = task;
    const hostname = view.find('nodes', nodeId)?.description.hostname ?? '';
    for (const { name } of volumesOf(task)) {
      const key = `${name} ${nodeId}`;
      const entry = entries.get(key) ?? entryOf(view, name, { nodeId, hostname }, 'none');
      entries.set(key, entry);
      addUser(entry, claimOf(task), isLive(task) ? 'active' : 'stopping');
    }
  }
  return [...entries.values(), ...imageEntries(view)]
    .map(({ users, ...volume }) => ({
      ...volume,
      Users: [...users].sort(([a], [b]) => compareNames(a, b)).map(([, user]) => user),
    }))
    .sort((a, b) => compareNames(a.Name, b.Name) || compareNames(a.Node.Hostname, b.Node.Hostname));
}

function diskFacts(
  view: StateView,
  name: string,
  copy: VolumeCopy,
): Pick<NodeVolume, 'CreatedAt' | 'LastUsedAt' | 'Fault'> {
  const found = reportedVolume(view, name, copy.nodeId);
  const Fault = faultOf(view, name, copy);
  return {
    ...(found?.createdAtMs ? { CreatedAt: new Date(found.createdAtMs).toISOString() } : {}),
    ...(found?.usedAtMs ? { LastUsedAt: new Date(found.usedAtMs).toISOString() } : {}),
    ...(Fault && { Fault }),
  };
}

function imageEntries(view: StateView): Entry[] {
  return [...view.all('disks')].flatMap(({ id: nodeId, images }) => {
    const hostname = view.find('nodes', nodeId)?.description.hostname ?? '';
    return images.map((volume) => {
      const { name, path, taskId, createdAtMs, expiresAtMs } = volume;
      const task = view.find('tasks', taskId);
      const entry = entryOf(view, name, { nodeId, hostname }, 'none');
      const ended = task && isStopping(view, task) ? 'stopping' : 'stopped';
      addUser(entry, volume, task && usesVolumes(task) ? 'active' : ended);
      return {
        ...entry,
        CreatedAt: new Date(createdAtMs).toISOString(),
        ImagePath: path,
        ...(expiresAtMs !== undefined && { KeptUntil: new Date(expiresAtMs).toISOString() }),
      };
    });
  });
}

/** Checks whether a task that must end may still write. No report comes from a node that is down. */
export function isStopping(view: StateView, task: TaskRecord): boolean {
  if (isLive(task) || !occupiesNode(task) || !wasDispatched(task)) return false;
  return (view.find('nodes', task.nodeId ?? '')?.state ?? 'down') !== 'down';
}

/** Selects the named volumes that a service uses or returns to. */
export function volumesOfService(all: readonly NodeVolume[], serviceName: string): NodeVolume[] {
  return all.filter(
    ({ Users, ImagePath }) => !ImagePath && Users.some(({ Service }) => Service === serviceName),
  );
}

function entryOf(
  view: StateView,
  name: string,
  copy: Pick<VolumeCopy, 'nodeId' | 'hostname' | 'name' | 'leftBy'>,
  Binding: NodeVolume['Binding'],
): Entry {
  const Unavailable = unavailabilityOf(view.find('nodes', copy.nodeId));
  return {
    Name: nameOnNode(name, copy),
    Node: { ID: copy.nodeId, Hostname: copy.hostname, ...(Unavailable && { Unavailable }) },
    Binding,
    ...(copy.leftBy !== undefined && { LeftBy: copy.leftBy }),
    users: new Map(),
  };
}

function addUser({ users }: Entry, claim: VolumeClaim, State: User['State']): void {
  const { service: Service, slot: Slot } = claim;
  const known = users.get(slotName(claim));
  const HasSuccessor = State === 'stopping' && (known?.State === 'waiting' || known?.HasSuccessor);
  users.set(slotName(claim), {
    Service,
    ...(Slot !== undefined && { Slot }),
    State,
    ...(HasSuccessor && { HasSuccessor }),
  });
}

function slotName({ service, slot }: VolumeClaim): string {
  return `${service}.${slot ?? ''}`;
}
