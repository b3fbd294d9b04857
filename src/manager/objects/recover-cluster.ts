import { skipSpace } from '../../ipam/address-space.ts';
import { NO_VOLUMES } from '../../protocol/messages/volume-reports.ts';
import type { ClusterSide, Recovery } from '../../protocol/recovery.ts';
import { clusterOf, hasRuntime } from '../state/cluster.ts';
import type { StateView } from '../state/cluster-state.ts';
import { ADDRESS_SPACE_KEY, CLUSTER_KEY } from '../state/record-keys.ts';
import type { ClusterRecord, FormerNode, NodeRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { skipPoolAddresses } from './addresses.ts';
import { managerAddress, managersOf } from './managers.ts';
import { standingOf } from './removals.ts';

/** Timeout for a worker to return after a restore, which may need `weft join` on it. */
export const RETURN_TIMEOUT_MS = 600_000;
/** Maximum number of removed nodes that the cluster remembers from earlier recoveries. */
const REMOVED_NODES_MAX = 1_000;
/** Maximum number of earlier recoveries that the cluster remembers. */
const RECOVERIES_MAX = 64;

/** A `--force-new-cluster` or `--restore`, from the host that becomes the only manager. */
export interface RecoveryRequest extends Pick<Recovery, 'kind' | 'hostname' | 'revision'> {
  /** Node ID of the host that recovers the cluster. Absent if the host is not a node yet. */
  readonly nodeId?: string;
  /** Latest recovery of this cluster that the host knows of, even one by another host. */
  readonly known?: Recovery | undefined;
}

/**
 * Makes one node the cluster's only manager and records the recovery (`--force-new-cluster` or
 * `--restore`). The other managers may still run the original cluster, and allocate addresses until
 * they learn of the recovery. To avoid collisions, the two clusters allocate addresses, subnets and
 * VNIs from different parts of each range.
 */
export function recoverCluster(
  draft: Draft,
  { nodeId, known, ...facts }: RecoveryRequest,
  { nowMs, id }: { readonly nowMs: number; readonly id: string },
): Recovery {
  const managers = managersOf(draft);
  const cluster = clusterOf(draft);
  const atMs = Math.max(nowMs, (cluster.recovery?.atMs ?? 0) + 1, (known?.atMs ?? 0) + 1);
  const recovery = { ...facts, atMs, id };
  draft.put(CLUSTER_KEY, {
    ...cluster,
    recovery,
    earlierRecoveries: recoveriesOf(cluster).slice(-RECOVERIES_MAX),
    formerNodes: [
      ...removedNodes(draft).slice(-REMOVED_NODES_MAX),
      ...Array.from(draft.all('nodes'), formerNode),
    ],
    updatedAtMs: nowMs,
  });
  for (const node of [...draft.all('nodes')]) {
    if (node.id === nodeId) draft.save('nodes', { ...node, role: 'manager' });
    else if (node.hasLeft !== true) draft.save('nodes', awaitedNode(node, facts.kind, nowMs));
    // Tasks with volumes await the nodes that have this record, which an older backup lacks.
    if (facts.kind === 'restore' && hasRuntime(node, 'docker') && !draft.find('disks', node.id))
      draft.save('disks', { id: node.id, ...NO_VOLUMES });
  }
  // Split each address range into parts, so that the original cluster and its recovered copies
  // allocate different addresses. The original cluster uses the first part. A cluster recovered on
  // a former worker or a new host uses the last part.
  const index = managers.findIndex((node) => node.id === nodeId);
  skipAllAddresses(draft, ((index < 0 ? managers.length : index) + 1) / (managers.length + 2));
  return recovery;
}

/** Lists the recoveries that a cluster has undergone, oldest first. */
export function recoveriesOf({
  earlierRecoveries = [],
  recovery,
}: ClusterRecord): readonly Recovery[] {
  return recovery === undefined ? [] : [...earlierRecoveries, recovery];
}

/** Returns the managers and the last recovery for a node, which need not be a member. */
export function sideFor(view: StateView, nodeId: string, managers: readonly string[]): ClusterSide {
  const { recovery } = clusterOf(view);
  const standing = standingOf(view, nodeId);
  if (recovery === undefined) return { managers, standing };
  return { recovery, managers, standing, ...(standing === 'removed' && { isRemoved: true }) };
}

/**
 * Lists each `host:port` at which the original cluster may still be managed after a recovery: its
 * managers, then its workers, which it may have promoted.
 */
export function possibleRivals(view: StateView): readonly string[] {
  const removed = removedNodes(view).flatMap((node) => node.managerAddress ?? []);
  const nodes = [...view.all('nodes')];
  const awaitedAs = (role: NodeRecord['role']): readonly string[] =>
    nodes.filter(({ awaited }) => awaited?.role === role).map(managerAddress);
  const rivals = new Set([...awaitedAs('manager'), ...removed, ...awaitedAs('worker')]);
  for (const node of nodes) if (node.awaited === undefined) rivals.delete(managerAddress(node));
  return [...rivals];
}

function removedNodes(view: StateView): readonly FormerNode[] {
  const { formerNodes = [] } = clusterOf(view);
  return formerNodes.filter(({ id }) => view.find('nodes', id) === undefined);
}

function formerNode(node: NodeRecord): FormerNode {
  const wasManager = formerRole(node) === 'manager';
  return { id: node.id, ...(wasManager && { managerAddress: managerAddress(node) }) };
}

function formerRole({ awaited, role }: NodeRecord): NodeRecord['role'] {
  return awaited?.role ?? role;
}

/** Returns a node after a recovery: a worker that gets no new tasks until it reconnects. */
function awaitedNode(node: NodeRecord, kind: Recovery['kind'], nowMs: number): NodeRecord {
  const role = formerRole(node);
  if (node.state === 'down') return { ...node, role: 'worker', awaited: { role } };
  const keepsTasks = kind === 'restore' && role === 'worker';
  const awaited = { role, ...(keepsTasks && { untilMs: nowMs + RETURN_TIMEOUT_MS }) };
  return { ...node, role: 'worker', awaited, state: 'unknown', stateSinceMs: nowMs };
}

function skipAllAddresses(draft: Draft, share: number): void {
  const space = draft.get(ADDRESS_SPACE_KEY);
  if (space !== undefined) draft.put(ADDRESS_SPACE_KEY, skipSpace(space, share));
  for (const { id } of draft.all('networks')) skipPoolAddresses(draft, id, share);
}
