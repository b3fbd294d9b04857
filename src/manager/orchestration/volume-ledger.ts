import { keepsVolumes } from '../../core/options/volume-labels.ts';
import { claimOf, isSameSlot, nameOnNode, volumesOf } from '../objects/task-volumes.ts';
import type { NodeRecord, ServiceRecord, TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isLive, newestFirst, slotKeyOf, stateOrder } from '../state/task-states.ts';
import type {
  VolumeClaim,
  VolumeCopy,
  VolumePlace,
  VolumeRecord,
} from '../state/volume-records.ts';

/** Number of volumes above which the oldest ones without a service are forgotten. */
export const VOLUMES_MAX = 10_000;
/** Maximum number of removed services whose claims a copy keeps. */
const REMOVED_SERVICES_MAX = 32;

/** Records of the local volumes during one pass. They follow from the tasks, and outlive them. */
export class VolumeLedger {
  readonly #draft: Draft;
  readonly #nodes: ReadonlyMap<string, NodeRecord>;
  readonly #nowMs: number;
  readonly #volumes: Map<string, VolumeRecord>;
  /** Volumes, as `NAME NODE-ID`, that a node reports as remote. BOUNDED by the tasks' mounts. */
  readonly #remote = new Set<string>();
  /** Cache of the occupied slots by service name. BOUNDED by the services. */
  readonly #slots = new Map<string, ReadonlySet<number | undefined>>();
  readonly #services: ReadonlyMap<string, ServiceRecord>;

  constructor(draft: Draft, nodes: ReadonlyMap<string, NodeRecord>, nowMs: number) {
    this.#draft = draft;
    this.#nodes = nodes;
    this.#nowMs = nowMs;
    this.#volumes = new Map(Array.from(draft.all('volumes'), (volume) => [volume.id, volume]));
    this.#services = new Map(
      Array.from(draft.all('services'), (one) => [one.spec.Name ?? '', one]),
    );
  }

  copiesOf(name: string): readonly VolumeCopy[] {
    return this.#volumes.get(name)?.copies ?? [];
  }

  serviceNamed(name: string): ServiceRecord | undefined {
    return this.#services.get(name);
  }

  /** Lists the names of the volumes that tie a task to a node. */
  boundVolumesOf(task: TaskRecord): string[] {
    const labels = this.#services.get(task.serviceName)?.spec.Labels ?? task.serviceLabels;
    const volumes = keepsVolumes(labels) ? volumesOf(task) : [];
    return volumes.filter(({ isLocal }) => isLocal).map(({ name }) => name);
  }

  /** Checks whether a service has a task in a slot, or has given up restarting it. */
  hasSlot({ service, slot }: VolumeClaim): boolean {
    let slots = this.#slots.get(service);
    if (slots === undefined) {
      const tasks = [...this.#draft.tasksOfService(this.#services.get(service)?.id ?? '')];
      const held = tasks.filter((task) => isLive(task) || task.isFinal);
      slots = new Set(held.map((task) => claimOf(task).slot));
      this.#slots.set(service, slots);
    }
    return slots.has(slot);
  }

  /** Updates the records from the nodes and tasks, also from tasks that an older leader placed. */
  update(): void {
    for (const { id, copies } of [...this.#volumes.values()]) {
      for (const { nodeId, claims } of copies) {
        for (const claim of claims) if (claim.firstTaskId) this.#settle(id, nodeId, claim);
      }
      for (const copy of this.copiesOf(id)) this.#followNode(id, copy);
    }
    const placed = [...this.#draft.all('tasks')].filter(
      (task) => volumesOf(task).length > 0 && usesVolumes(task),
    );
    for (const task of placed) this.#dropRemote(task);
    const owners = placed.filter(({ isOneOff }) => !isOneOff);
    for (const tasks of Map.groupBy(owners, (t) => `${t.serviceId} ${slotKeyOf(t)}`).values()) {
      const [newest] = tasks.sort(newestFirst);
      if (newest !== undefined) this.claim(newest);
    }
    this.#forgetOldest();
    this.#slots.clear(); // Planning changes the slots before the scheduler asks for them.
  }

  /** Ties the slot of an assigned task to the task's node. */
  claim(task: TaskRecord): void {
    const node = this.#nodes.get(task.nodeId ?? '');
    if (node === undefined) return;
    const claim = claimOf(task);
    for (const name of this.boundVolumesOf(task)) {
      if (this.#remote.has(`${name} ${node.id}`)) continue;
      const copy = this.copiesOf(name).find(({ nodeId }) => nodeId === node.id);
      const { claims = [] } = copy ?? {};
      // Jobs and one-off tasks only claim a copy that they start, and can write to.
      const isWriter = volumesOf(task).some((one) => one.name === name && !one.isReadOnly);
      const isVisit = task.jobIteration !== undefined || task.isOneOff;
      const isGuest = isVisit && (claims.length > 0 || !isWriter);
      if (isGuest || claims.some((other) => isSameSlot(other, claim))) continue;
      const added = [...claims, { ...claim, firstTaskId: task.id }];
      const others = this.copiesOf(name).filter((other) => other !== copy);
      this.#save(name, [...others, { ...copy, ...placeOf(node), claims: added }]);
    }
  }

  /** Forgets the volumes that a task's node has found on remote storage, whoever claims them. */
  #dropRemote(task: TaskRecord): void {
    const { nodeId = '', status } = task;
    for (const name of status.remoteVolumes ?? []) {
      this.#remote.add(`${name} ${nodeId}`);
      this.#edit(name, nodeId, () => undefined);
    }
  }

  /** Confirms a new claim once its task may have written, or ends it if the task never will. */
  #settle(name: string, nodeId: string, { firstTaskId = '', ...claim }: VolumeClaim): void {
    const task = this.#draft.find('tasks', firstTaskId);
    if (task !== undefined && stateOrder(task.status.state) < stateOrder('starting')) return;
    const isLocal = task && volumesOf(task).some((one) => one.name === name && one.isLocal);
    if (isLocal && mayHaveRun(task)) this.#confirm(name, nodeId, claim);
    else {
      this.#edit(name, nodeId, (copy) => {
        const claims = copy.claims.filter((other) => !isSameSlot(other, claim));
        return claims.length === 0 && copy.leftBy === undefined ? undefined : { ...copy, claims };
      });
    }
  }

  #confirm(name: string, nodeId: string, claim: VolumeClaim): void {
    const isOwn = ({ service }: VolumeClaim): boolean => service === claim.service;
    const copies = this.copiesOf(name).map((copy): VolumeCopy => {
      const rest = copy.claims.filter((other) => !isSameSlot(other, claim));
      if (copy.nodeId === nodeId) {
        // The slot takes the copy over from jobs, and from slots that no longer exist.
        const kept = rest.filter((other) =>
          isOwn(other) ? this.hasSlot(other) : this.#services.get(other.service)?.job === undefined,
        );
        const { leftBy: _, ...place } = copy;
        return { ...place, claims: this.#bounded([...kept, claim]) };
      }
      if (claim.slot === undefined || rest.length === copy.claims.length) return copy;
      return { ...copy, claims: rest, ...(!rest.some(isOwn) && { leftBy: claim.service }) };
    });
    this.#save(name, copies);
  }

  #bounded(claims: readonly VolumeClaim[]): VolumeClaim[] {
    const names = [...new Set(claims.map(({ service }) => service))];
    const oldest = names.filter((one) => !this.#services.has(one)).slice(0, -REMOVED_SERVICES_MAX);
    return claims.filter(({ service }) => !oldest.includes(service));
  }

  /** Passes a copy to the new node of a host that has joined again, or drops a useless copy. */
  #followNode(name: string, copy: VolumeCopy): void {
    const known = this.#nodes.get(copy.nodeId);
    const isLost = known === undefined || known.state === 'down';
    const node = (isLost ? this.#successorOf(name, copy, known) : undefined) ?? known;
    if (node === undefined) {
      const isAwaited = copy.claims.some(({ slot }) => slot !== undefined);
      if (!isAwaited) this.#edit(name, copy.nodeId, () => undefined);
      return;
    }
    const place = placeOf(node, copy);
    if (node === known && isSameHost(place, copy)) return;
    const all = this.copiesOf(name);
    const same = all.filter(({ nodeId }) => nodeId === copy.nodeId || nodeId === node.id);
    const claims = same
      .flatMap((one) => one.claims)
      .filter((claim, at, list) => list.findIndex((one) => isSameSlot(one, claim)) === at);
    const others = all.filter((one) => !same.includes(one));
    this.#save(name, [...others, { ...copy, ...place, claims }]);
  }

  /** Finds a newer node of a copy's host. A host with a new disk has another engine. */
  #successorOf(name: string, copy: VolumeCopy, lost?: NodeRecord): NodeRecord | undefined {
    return [...this.#nodes.values()].find((node) => {
      if (node.state !== 'ready' || node.createdAtMs < (lost?.createdAtMs ?? 0)) return false;
      const place = placeOf(node);
      const isSame = isSameHost(place, { ...place, ...copy });
      return isSame && nameOnNode(name, place) === nameOnNode(name, copy);
    });
  }

  #forgetOldest(): void {
    const surplus = this.#volumes.size - VOLUMES_MAX;
    if (surplus <= 0) return;
    const tasks = [...this.#draft.all('tasks')];
    const mounted = new Set(tasks.flatMap(volumesOf).map(({ name }) => name));
    const hasService = ({ claims }: VolumeCopy): boolean =>
      claims.some(({ service }) => this.#services.has(service));
    const rank = ({ copies }: VolumeRecord): number => Number(copies.some(hasService));
    const unused = [...this.#volumes.values()].filter(({ id }) => !mounted.has(id));
    unused.sort((a, b) => rank(a) - rank(b) || a.updatedAtMs - b.updatedAtMs);
    for (const { id } of unused.slice(0, surplus)) this.#save(id, []);
  }

  /** Changes the copy on a node, if there is one. An undefined result removes it. */
  #edit(name: string, nodeId: string, change: (copy: VolumeCopy) => VolumeCopy | undefined): void {
    const copies = this.copiesOf(name);
    if (!copies.some((copy) => copy.nodeId === nodeId)) return;
    this.#save(
      name,
      copies.flatMap((copy) => (copy.nodeId === nodeId ? (change(copy) ?? []) : copy)),
    );
  }

  #save(id: string, copies: readonly VolumeCopy[]): void {
    if (copies.length === 0) {
      this.#volumes.delete(id);
      this.#draft.drop('volumes', id);
      return;
    }
    const volume = { id, updatedAtMs: this.#nowMs, copies };
    this.#volumes.set(id, volume);
    this.#draft.save('volumes', volume);
  }
}

/** Checks whether a task is meant to run on its node, and has or will get its volumes there. */
export function usesVolumes(task: TaskRecord): boolean {
  const order = stateOrder(task.status.state);
  return isLive(task) && order >= stateOrder('assigned') && order <= stateOrder('running');
}

/** Checks a task that has passed its preparation. An orphan may have run without a report. */
function mayHaveRun({ status: { state, containerId } }: TaskRecord): boolean {
  return state !== 'rejected' && (state !== 'shutdown' || containerId !== undefined);
}

/** Describes a node. An engine that is unreachable keeps the ID that it has in `known`. */
function placeOf(
  { id, description, advertiseAddress }: NodeRecord,
  known?: VolumePlace,
): VolumePlace {
  const { hostname, engine } = description;
  const engineId = engine?.id ?? known?.engineId;
  return { nodeId: id, hostname, address: advertiseAddress, ...(engineId && { engineId }) };
}

function isSameHost(a: VolumePlace, b: VolumePlace): boolean {
  return a.hostname === b.hostname && a.address === b.address && a.engineId === b.engineId;
}
