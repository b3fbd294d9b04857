import { meetsPlacement } from '../../protocol/constraints.ts';
import { replicasOf } from '../../protocol/docker/service-spec.ts';
import { releaseCommand } from '../../protocol/volume-advice.ts';
import { isShuttingDown } from '../objects/node-shutdown.ts';
import { conditionsAgainst } from '../objects/sick-nodes.ts';
import {
  boundMountsOf,
  claimOf,
  isSameSlot,
  nameOnNode,
  unavailabilityOf,
  volumesOf,
  waitsForVolumes,
} from '../objects/task-volumes.ts';
import type { StateView } from '../state/cluster-state.ts';
import { taskName } from '../state/lookup.ts';
import type { Notice } from '../state/manager-context.ts';
import { CLUSTER_KEY } from '../state/record-keys.ts';
import type { TaskRecord } from '../state/records.ts';
import { isLive, occupiesNode } from '../state/task-states.ts';
import type { VolumeClaim, VolumeCopy } from '../state/volume-records.ts';
import type { Candidate } from './candidates.ts';
import { Refusals } from './node-filters.ts';
import type { VolumeLedger } from './volume-ledger.ts';

/** Copies of one volume, of which a task must use one. */
interface Home {
  readonly name: string;
  readonly copies: readonly VolumeCopy[];
}

/** Nodes among which the scheduler may choose, a task to await, or the reason for no node. */
export type VolumeChoice =
  | { readonly nodes: readonly Candidate[]; readonly notice?: Notice }
  | { readonly writer: TaskRecord }
  | { readonly err: string };

/** Narrows the `fitting` nodes of a task to those that have its local volumes. */
export function chooseByVolumes(
  view: StateView,
  ledger: VolumeLedger,
  task: TaskRecord,
  { fitting, all }: { fitting: readonly Candidate[]; all: ReadonlyMap<string, Candidate> },
): VolumeChoice {
  const homes = homesOf(ledger, task);
  if (homes.length === 0) return { nodes: fitting };
  const writer = stoppingWriterOf(view, ledger, task, [...all.values()].filter(hasAll(homes)));
  if (writer !== undefined) return { writer };
  const nodes = fitting.filter(hasAll(homes));
  if (nodes.length > 0) return { nodes };
  const reason = homes.map((home) => describe(view, task, home, all)).join('; ');
  if (task.isOneOff || awaitsReturn(view, task, homes) || waitsForVolumes(view.get(CLUSTER_KEY))) {
    return { err: `no suitable node (${reason}); ${releaseAdvice(view, task, homes)}` };
  }
  // Services that share a volume move to the same node.
  const isFitting = ({ nodeId }: VolumeCopy) => fitting.some(({ node }) => node.id === nodeId);
  const shared = fitting.filter(hasAll(homesOf(ledger, task, isFitting)));
  const message = 'a task moves without the data of its volume';
  const notice = { message, fields: { task: taskName(task), reason }, isWarning: true };
  return { nodes: shared.length > 0 ? shared : fitting, notice };
}

/** Finds a task on `nodes` that still has a volume of `task`, as after a partition or a removal. */
export function stoppingWriterOf(
  view: StateView,
  ledger: VolumeLedger,
  task: TaskRecord,
  nodes: readonly Candidate[],
): TaskRecord | undefined {
  const names = ledger.boundVolumesOf(task);
  if (names.length === 0) return undefined;
  return nodes
    .filter(({ node }) => unavailabilityOf(node) === undefined)
    .flatMap(({ node }) => [...view.tasksOfNode(node.id)])
    .filter((other) => !isLive(other) && occupiesNode(other))
    .filter((other) => other.desiredState === 'remove' || isSameSlot(claimOf(other), claimOf(task)))
    .find((other) => volumesOf(other).some(({ name }) => names.includes(name)));
}

/** Checks whether a shutdown or a condition keeps a task from its volumes. Nobody has chosen to leave them. */
function awaitsReturn(view: StateView, task: TaskRecord, homes: readonly Home[]): boolean {
  const isAway = ({ nodeId }: VolumeCopy): boolean => {
    const node = view.find('nodes', nodeId);
    return (
      isShuttingDown(node) ||
      (node?.availability === 'active' && conditionsAgainst(node, task).length > 0)
    );
  };
  return task.followsShutdown === true || homes.some(({ copies }) => copies.some(isAway));
}

function hasAll(homes: readonly Home[]): (candidate: Candidate) => boolean {
  return ({ node }) => homes.every(({ copies }) => copies.some(({ nodeId }) => nodeId === node.id));
}

function homesOf(
  ledger: VolumeLedger,
  task: TaskRecord,
  isUsable: (copy: VolumeCopy) => boolean = () => true,
): Home[] {
  return ledger.boundVolumesOf(task).flatMap((name) => {
    const copies = copiesFor(ledger, task, ledger.copiesOf(name).filter(isUsable));
    return copies.length === 0 ? [] : { name, copies };
  });
}

/**
 * Returns the copies of a volume that a task may use, or none if it may start a new copy.
 *
 * A job follows the services. A slot returns to its copy. A new slot takes a copy that no other slot
 * of its service has. Failing that, it starts a new copy, unless a service that shares the volume
 * has too few tasks to follow.
 */
function copiesFor(
  ledger: VolumeLedger,
  task: TaskRecord,
  all: readonly VolumeCopy[],
): readonly VolumeCopy[] {
  const own = claimOf(task);
  const isForeign = ({ service }: VolumeClaim): boolean => service !== own.service;
  const partnerOf = (claim: VolumeClaim) => {
    const other = isForeign(claim) ? ledger.serviceNamed(claim.service) : undefined;
    return other?.spec.Mode?.Replicated && boundMountsOf(other).length > 0 ? [other.spec] : [];
  };
  const current = all.filter(({ leftBy }) => leftBy === undefined);
  const pool = copiesInUse(ledger, current, (claim) => partnerOf(claim).length > 0);
  // A deployment may create the job before the service whose data it reads.
  if (task.jobIteration !== undefined) return copiesInUse(ledger, pool, isForeign);
  const claimed = all.filter(({ claims }) => claims.some((claim) => isSameSlot(claim, own)));
  if (claimed.length > 0) return claimed;
  if (task.isOneOff) return pool;
  const isSibling = (claim: VolumeClaim) => claim.service === own.service && ledger.hasSlot(claim);
  const free = pool.filter(({ claims }) => !claims.some(isSibling));
  if (free.length > 0) return copiesInUse(ledger, free, ({ slot }) => slot !== undefined);
  const partners = pool.flatMap(({ claims }) => claims.flatMap(partnerOf));
  return partners.every((spec) => replicasOf(spec) > pool.length) ? [] : pool;
}

/**
 * Returns the copies of the selected claims whose slots exist, or else those of the lowest slot.
 * The others are left over from a larger number of replicas. Without such a claim, returns all.
 */
function copiesInUse(
  ledger: VolumeLedger,
  copies: readonly VolumeCopy[],
  isSelected: (claim: VolumeClaim) => boolean,
): readonly VolumeCopy[] {
  const claims = copies.flatMap((copy) => copy.claims).filter(isSelected);
  const held = claims.filter((claim) => ledger.hasSlot(claim));
  const lowest = Math.min(...claims.map(({ slot = Number.POSITIVE_INFINITY }) => slot));
  const used = new Set(held.length > 0 ? held : claims.filter(({ slot }) => slot === lowest));
  if (used.size === 0) return copies;
  return copies.filter((copy) => copy.claims.some((claim) => used.has(claim)));
}

/** Returns a text such as `volume data is on node host1, which is down`. */
function describe(
  view: StateView,
  task: TaskRecord,
  { name, copies }: Home,
  all: ReadonlyMap<string, Candidate>,
): string {
  const places = copies.map((copy) => {
    const place = `volume ${nameOnNode(name, copy)} is on node ${copy.hostname}`;
    const candidate = all.get(copy.nodeId);
    const state = unavailabilityOf(candidate?.node);
    if (candidate === undefined || state !== undefined) {
      const isNamesake = ({ node }: Candidate): boolean =>
        node.id !== copy.nodeId &&
        node.state === 'ready' &&
        node.description.hostname === copy.hostname;
      const note = [...all.values()].some(isNamesake)
        ? ' (a new node has that name, but may lack the data)'
        : '';
      return `${place}, which is ${state}${note}`;
    }
    const refusals = new Refusals(view, task);
    return refusals.accepts(candidate) ? place : `${place}: ${refusals.reasons('that node')}`;
  });
  return places.length > 3 ? `${places.slice(0, 3).join('; ')}; …` : places.join('; ');
}

function releaseAdvice(view: StateView, task: TaskRecord, homes: readonly Home[]): string {
  const [copy] = homes.at(-1)?.copies ?? [];
  if (copy === undefined) return '';
  const names = homes
    .filter(({ copies }) => copies.some(({ nodeId }) => nodeId === copy.nodeId))
    .map(({ name }) => nameOnNode(name, copy));
  const node = view.find('nodes', copy.nodeId);
  const holders = homes.flatMap(({ name }) => view.find('volumes', name)?.copies ?? []);
  let remedy = 'make that node available';
  if (node === undefined || node.hasLeft) remedy = 'join that host to the cluster again';
  // A restored spec can still name the node of an outdated copy.
  else if (!meetsPlacement(node, task.spec.Placement)) remedy = "change the service's constraints";
  else if (isShuttingDown(node)) remedy = 'boot that host or restart its agent';
  return `${remedy}, or start without its data: ${releaseCommand(names, copy, holders)}`;
}
