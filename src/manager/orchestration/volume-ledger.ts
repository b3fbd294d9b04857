import {
  type BoundVolume,
  UNKNOWN_TIME,
  type VolumeUse,
} from '../../protocol/messages/volume-reports.ts';
import { keepsVolumes } from '../../protocol/options/volume-labels.ts';
import {
  claimOf,
  expectedTimeOf,
  isGuarded,
  isSameSlot,
  nameOnNode,
  reportedVolume,
  TASKS_BY_VOLUME,
  volumesOf,
} from '../objects/task-volumes.ts';
import { allTasksOfService } from '../state/cluster-state.ts';
import { SERVICES_BY_NAME } from '../state/record-indexes.ts';
import type { NodeRecord, ServiceRecord, TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isLive, newestFirst, occupiesNode, slotKeyOf, stateOrder } from '../state/task-states.ts';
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
/** Time of creation that no volume has. */
const NO_TIME = -1;

/** Records of the local volumes during one pass. They follow from tasks and reports. */
export class VolumeLedger {
  readonly #draft: Draft;
  readonly #nodes: ReadonlyMap<string, NodeRecord>;
  readonly #nowMs: number;
  /** Cache of the occupied slots by service name. BOUNDED by the services. */
  readonly #slots = new Map<string, ReadonlySet<number | undefined>>();

  constructor(draft: Draft, nodes: ReadonlyMap<string, NodeRecord>, nowMs: number) {
    this.#draft = draft;
    this.#nodes = nodes;
    this.#nowMs = nowMs;
  }

  copiesOf(name: string): readonly VolumeCopy[] {
    return this.#draft.peek('volumes', name)?.copies ?? [];
  }

  copyOn(name: string, nodeId: string | undefined): VolumeCopy | undefined {
    return this.copiesOf(name).find((copy) => copy.nodeId === nodeId);
  }

  serviceNamed(name: string): ServiceRecord | undefined {
    const [service] = this.#draft.select(SERVICES_BY_NAME, name);
    return service;
  }

  /** Lists the names of the volumes that tie a task to a node. */
  boundVolumesOf(task: TaskRecord): string[] {
    if (volumesOf(task).length === 0) return [];
    const labels = this.serviceNamed(task.serviceName)?.spec.Labels ?? task.serviceLabels;
    const volumes = keepsVolumes(labels) ? volumesOf(task) : [];
    return volumes.filter(({ isLocal }) => isLocal).map(({ name }) => name);
  }

  /** Checks whether a service has a task in a slot, or has given up restarting it. */
  hasSlot({ service, slot }: VolumeClaim): boolean {
    let slots = this.#slots.get(service);
    if (slots === undefined) {
      const tasks = [...this.#draft.tasksOfService(this.serviceNamed(service)?.id ?? '')];
      const held = tasks.filter((task) => isLive(task) || task.isFinal);
      slots = new Set(held.map((task) => claimOf(task).slot));
      this.#slots.set(service, slots);
    }
    return slots.has(slot);
  }

  /**
   * Updates the records of some volumes from the nodes and tasks, also from tasks that an older
   * leader placed.
   */
  update(names: ReadonlySet<string>): void {
    if (names.size === 0) return;
    for (const id of [...names].sort()) {
      const copies = this.copiesOf(id);
      for (const { nodeId, claims } of copies) {
        for (const claim of claims) if (claim.firstTaskId) this.#settle(id, nodeId, claim);
      }
      for (const copy of this.copiesOf(id)) this.#followNode(id, copy);
      for (const copy of this.copiesOf(id)) this.#abandonOld(id, copy);
      for (const copy of this.copiesOf(id)) this.#forgetDeleted(id, copy);
    }
    const users = [...names].flatMap((name) => [...this.#draft.select(TASKS_BY_VOLUME, name)]);
    const placed = [...new Set(users.map(({ serviceId }) => serviceId))]
      .flatMap((serviceId) => allTasksOfService(this.#draft, serviceId))
      .filter((task) => volumesOf(task).length > 0 && usesVolumes(task))
      .sort((a, b) => a.createdAtMs - b.createdAtMs || a.slot - b.slot || (a.id < b.id ? -1 : 1));
    for (const task of placed) this.#dropRemote(task);
    const owners = placed.filter(({ isOneOff }) => !isOneOff);
    for (const task of owners) this.#reclaim(task);
    for (const tasks of Map.groupBy(owners, (t) => `${t.serviceId} ${slotKeyOf(t)}`).values()) {
      const [newest] = tasks.sort(newestFirst);
      if (newest !== undefined)
        this.#claim(newest, newest.binding?.boundAtMs ?? newest.createdAtMs);
    }
    this.#forgetOldest();
    this.#slots.clear(); // Planning changes the slots before the scheduler asks for them.
  }

  /** Claims the volumes of a newly assigned task, and records what its node must find. */
  bind(task: TaskRecord): void {
    const names = this.boundVolumesOf(task);
    if (names.length === 0) return;
    const { uses = [] } = this.#draft.find('disks', task.nodeId ?? '') ?? {};
    const boundAtMs = [
      ...names
        .flatMap((name) => this.copiesOf(name))
        .flatMap(({ claims }) => claims.map(boundAtOf)),
      ...uses.filter(({ id }) => names.includes(id)).map(boundAtOf),
      // No node may have reported these bindings yet.
      ...names.map((name) => this.#lastBindingMs(name)),
    ].reduce((atMs, earlierMs) => Math.max(atMs, earlierMs + 1), this.#nowMs);
    this.#claim(task, boundAtMs);
    const volumes = volumesOf(task)
      .filter(({ isLocal }) => isLocal)
      .map(({ name, target }) => this.#boundVolume(task, name, target));
    this.#draft.save('tasks', { ...task, binding: { boundAtMs, volumes } });
  }

  #lastBindingMs(name: string): number {
    let lastMs = 0;
    for (const { binding } of this.#draft.select(TASKS_BY_VOLUME, name)) {
      if (binding?.volumes.some(({ id }) => id === name))
        lastMs = Math.max(lastMs, binding.boundAtMs);
    }
    return lastMs;
  }

  #isRemote(name: string, node: NodeRecord): boolean {
    return [...this.#draft.select(TASKS_BY_VOLUME, name)].some(
      (task) =>
        task.nodeId === node.id && occupiesNode(task) && task.status.remoteVolumes?.includes(name),
    );
  }

  #boundVolume(task: TaskRecord, id: string, target: string): BoundVolume {
    const copy = this.copyOn(id, task.nodeId);
    if (copy === undefined) return { id, target };
    const own = claimOf(task);
    const isOwner = !task.isOneOff && copy.claims.some((claim) => isSameSlot(claim, own));
    const isSole = this.copiesOf(id).every((one) => one === copy || one.claims.length === 0);
    // A global task can reach a host that has joined again before the copy of its former node does.
    const former = this.copiesOf(id).find(
      (one) => one !== copy && isSameHost(one, copy) && this.#isSameDisk(id, one, copy),
    );
    const known = copy.createdAtMs === undefined ? (former ?? copy) : copy;
    const createdAtMs = isGuarded(this.#draft, known) ? expectedTimeOf(known) : undefined;
    return {
      id,
      target,
      ...(copy.name !== undefined && { name: copy.name }),
      ...(createdAtMs !== undefined && { createdAtMs }),
      ...(isOwner && { claim: { ...own, ...(isSole && { isSole }) } }),
    };
  }

  /**
   * Records a use that a node reports for the first time, of the volume that its engine calls
   * `name`. Of two copies, a slot gets the one to which it was bound last.
   */
  observe(node: NodeRecord, use: VolumeUse, name: string): void {
    const { id, taskId, createdAtMs, ...slot } = use;
    const task = this.#draft.find('tasks', taskId);
    const claim: VolumeClaim = { ...slot, ...(task === undefined && { isRecovered: true }) };
    const known = this.copyOn(id, node.id);
    const others = this.copiesOf(id).filter((copy) => copy !== known);
    const base: VolumeCopy = known ?? { ...placeOf(node), claims: [] };
    const { isAccepted: _accepted, name: _name, isAbandoned, ...rest } = base;
    // The report of a use can arrive after the removal of its service.
    const isLate = task !== undefined && this.#draft.find('services', task.serviceId) === undefined;
    const copy = {
      ...rest,
      createdAtMs,
      ...(name !== nameOnNode(id, rest) && { name }),
      ...(isLate && isAbandoned && { isAbandoned }),
    };
    const own = copy.claims.find((other) => isSameSlot(other, claim));
    const rival = others.flatMap(({ claims }) => claims).find((other) => outdates(other, claim));
    if (rival !== undefined) {
      // Equal times mean a clone of the disk. A leader that knows the task has left it knowingly.
      const isLeft = !task && !own && rival.boundAtMs !== claim.boundAtMs;
      const isTwin = others.some(
        (one) => one.claims.includes(rival) && this.#isSameDisk(id, one, copy),
      );
      if (isLeft && !isTwin) this.#save(id, [...others, leftFor(rival, known ?? copy)]);
      return;
    }
    this.#save(id, [...others, copy]);
    const older = others.filter(({ claims }) =>
      claims.every((one) => boundAtOf(one) < use.boundAtMs),
    );
    for (const other of own === undefined ? older.flatMap(({ claims }) => claims) : []) {
      const { firstTaskId: _first, isSole: _sole, ...follower } = other;
      if (!outdates(claim, other)) continue;
      this.#confirm(id, node.id, { ...follower, boundAtMs: use.boundAtMs, isRecovered: true });
    }
    if (own?.firstTaskId !== undefined) this.#takeOver(id, node.id, claim);
    this.#confirm(id, node.id, claim);
  }

  /** Ensures that no later volume passes for a missing one whose age was unknown. */
  observeLoss(name: string, nodeId: string): void {
    const copy = this.copyOn(name, nodeId);
    if (copy === undefined || expectedTimeOf(copy) !== UNKNOWN_TIME) return;
    this.#edit(name, nodeId, () => ({ ...copy, createdAtMs: NO_TIME }));
  }

  /** Ties the slot of an assigned task to the task's node. */
  #claim(task: TaskRecord, boundAtMs: number): void {
    const node = this.#nodes.get(task.nodeId ?? '');
    if (node === undefined) return;
    const claim = { ...claimOf(task), boundAtMs };
    for (const name of this.boundVolumesOf(task)) {
      const copy = this.copyOn(name, node.id);
      const { claims = [] } = copy ?? {};
      // Jobs and one-off tasks only claim a copy that they start, and can write to.
      const isWriter = volumesOf(task).some((one) => one.name === name && !one.isReadOnly);
      const isVisit = task.jobIteration !== undefined || task.isOneOff;
      const isGuest = isVisit && (claims.length > 0 || !isWriter);
      if (isGuest || claims.some((other) => isSameSlot(other, claim))) continue;
      if (this.#isRemote(name, node)) continue;
      const added = [...claims, { ...claim, firstTaskId: task.id }];
      const others = this.copiesOf(name).filter((other) => other !== copy);
      // A restored task counts as running until its node reports, even if its slot has moved on.
      if (others.some((other) => other.claims.some((later) => outdates(later, claim)))) continue;
      this.#save(name, [...others, { ...copy, ...placeOf(node), claims: added }]);
    }
  }

  /** Forgets that data has stayed behind, once its node reports the deletion. */
  #forgetDeleted(name: string, copy: VolumeCopy): void {
    const found = copy.leftBy && reportedVolume(this.#draft, name, copy.nodeId);
    if (!found || found.createdAtMs !== undefined) return;
    this.#edit(name, copy.nodeId, () => (copy.claims.length > 0 ? withoutMove(copy) : undefined));
  }

  /** Marks a copy whose services were removed under an older version, which marks none. */
  #abandonOld(name: string, copy: VolumeCopy): void {
    if (copy.isAbandoned || copy.createdAtMs !== undefined || copy.claims.length === 0) return;
    if (copy.claims.some((claim) => claim.boundAtMs || this.serviceNamed(claim.service))) return;
    this.#edit(name, copy.nodeId, () => ({ ...copy, isAbandoned: true }));
  }

  /** Protects the abandoned copies of a running service, even if its agent reports no use. */
  #reclaim(task: TaskRecord): void {
    if (task.status.state !== 'running' || task.jobIteration !== undefined) return;
    for (const name of this.boundVolumesOf(task)) {
      const copy = this.copyOn(name, task.nodeId);
      if (copy?.isAbandoned) this.#edit(name, copy.nodeId, ({ isAbandoned: _, ...rest }) => rest);
    }
  }

  /** Forgets the volumes that a task's node has found on remote storage, whoever claims them. */
  #dropRemote(task: TaskRecord): void {
    const { nodeId = '', status } = task;
    for (const name of status.remoteVolumes ?? []) this.#edit(name, nodeId, () => undefined);
  }

  /** Confirms a new claim once its task may have written, or ends it if the task never will. */
  #settle(name: string, nodeId: string, { firstTaskId = '', ...claim }: VolumeClaim): void {
    const task = this.#draft.find('tasks', firstTaskId);
    if (task !== undefined && stateOrder(task.status.state) < stateOrder('starting')) return;
    const isLocal = task && volumesOf(task).some((one) => one.name === name && one.isLocal);
    if (isLocal && mayHaveRun(task)) {
      this.#takeOver(name, nodeId, claim);
      this.#confirm(name, nodeId, claim);
    } else {
      this.#edit(name, nodeId, (copy) => {
        const claims = copy.claims.filter((other) => !isSameSlot(other, claim));
        return claims.length === 0 && copy.leftBy === undefined ? undefined : { ...copy, claims };
      });
    }
  }

  /** Ends the claims of jobs on a copy, and those of the service's slots that no longer exist. */
  #takeOver(name: string, nodeId: string, { service }: VolumeClaim): void {
    const stays = (other: VolumeClaim): boolean =>
      other.service === service
        ? this.hasSlot(other)
        : this.serviceNamed(other.service)?.job === undefined;
    this.#edit(name, nodeId, (copy) => ({ ...copy, claims: copy.claims.filter(stays) }));
  }

  #confirm(name: string, nodeId: string, claim: VolumeClaim): void {
    const isOwn = ({ service }: VolumeClaim): boolean => service === claim.service;
    const target = this.copyOn(name, nodeId);
    const copies = this.copiesOf(name).flatMap((copy): VolumeCopy | [] => {
      const rest = copy.claims.filter((other) => !isSameSlot(other, claim));
      if (copy.nodeId === nodeId) {
        return { ...withoutMove(copy), claims: this.#bounded([...rest, claim]) };
      }
      if (claim.slot === undefined || rest.length === copy.claims.length) return copy;
      if (target && this.#isSameDisk(name, copy, target))
        return rest.length === 0 ? [] : { ...copy, claims: rest };
      return { ...(rest.some(isOwn) ? copy : leftFor(claim, copy)), claims: rest };
    });
    this.#save(name, copies);
  }

  /** Checks whether two records describe one volume, whose host has a new node ID. */
  #isSameDisk(name: string, old: VolumeCopy, copy: VolumeCopy): boolean {
    if (old.engineId && copy.engineId && old.engineId !== copy.engineId) return false;
    if (nameOnNode(name, old) !== nameOnNode(name, copy)) return false;
    if (old.address === copy.address) return true;
    // Cloned hosts share an engine's ID, but run side by side.
    const isGone = this.#draft.find('nodes', old.nodeId)?.state !== 'ready';
    return isGone && Boolean(old.createdAtMs) && old.createdAtMs === copy.createdAtMs;
  }

  #bounded(claims: readonly VolumeClaim[]): VolumeClaim[] {
    const names = [...new Set(claims.map(({ service }) => service))];
    const oldest = names.filter((one) => !this.serviceNamed(one)).slice(0, -REMOVED_SERVICES_MAX);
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
    // A new node's own report of the volume is more recent than its predecessor's.
    const latest = same.find((one) => one !== copy && one.createdAtMs && !one.leftBy) ?? copy;
    const before = nameOnNode(name, latest);
    const isRenamed = before !== nameOnNode(name, place) && !before.includes('{{');
    this.#save(name, [
      ...others,
      { ...latest, ...place, ...(isRenamed && { name: before }), claims },
    ]);
  }

  /** Finds a newer node of a copy's host. A host with a new disk has another engine. */
  #successorOf(name: string, copy: VolumeCopy, lost?: NodeRecord): NodeRecord | undefined {
    return [...this.#nodes.values()].find((node) => {
      if (node.state !== 'ready' || node.createdAtMs < (lost?.createdAtMs ?? 0)) return false;
      const place = placeOf(node);
      const isSame = isSameHost(place, { ...place, ...copy });
      return isSame && nameOnNode(name, { ...copy, ...place }) === nameOnNode(name, copy);
    });
  }

  #forgetOldest(): void {
    const volumes = [...this.#draft.all('volumes')];
    const surplus = volumes.length - VOLUMES_MAX;
    if (surplus <= 0) return;
    const hasService = ({ claims }: VolumeCopy): boolean =>
      claims.some(({ service }) => this.serviceNamed(service) !== undefined);
    const rank = ({ copies }: VolumeRecord): number => Number(copies.some(hasService));
    const unused = volumes.filter(
      ({ id }) => [...this.#draft.select(TASKS_BY_VOLUME, id)].length === 0,
    );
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
    if (copies.length === 0) this.#draft.drop('volumes', id);
    else this.#draft.save('volumes', { id, updatedAtMs: this.#nowMs, copies });
  }
}

/** Checks whether a task is meant to run on its node, and has or will get its volumes there. */
export function usesVolumes(task: TaskRecord): boolean {
  const order = stateOrder(task.status.state);
  return isLive(task) && order >= stateOrder('assigned') && order <= stateOrder('running');
}

/** Marks a copy whose slot has gone to the copy of `claim`. */
function leftFor({ service, isRecovered }: VolumeClaim, copy: VolumeCopy): VolumeCopy {
  return { ...withoutMove(copy), leftBy: service, ...(isRecovered && { isSuperseded: true }) };
}

function withoutMove({ leftBy: _by, isSuperseded: _superseded, ...copy }: VolumeCopy): VolumeCopy {
  return copy;
}

function boundAtOf({ boundAtMs = 0 }: VolumeClaim): number {
  return boundAtMs;
}

/** Checks whether a claim proves that the slot of a claim on another node has left that node. */
function outdates(later: VolumeClaim, claim: VolumeClaim): boolean {
  if (claim.slot === undefined || boundAtOf(later) < boundAtOf(claim)) return false;
  return later.isSole === true || isSameSlot(later, claim);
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
