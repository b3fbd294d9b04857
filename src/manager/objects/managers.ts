import { formatHostPort } from '../../core/net/ip.ts';
import type { ManagerStatus } from '../../protocol/messages/host-messages.ts';
import type { StateView } from '../state/cluster-state.ts';
import { subsetOf } from '../state/record-indexes.ts';
import type { NodeRecord } from '../state/records.ts';
import { absenceOf } from './node-absence.ts';

/** Host that is to become a manager: a node, or a joining host with the versions that it has sent. */
export type ManagerCandidate = { readonly hostname: string } & (
  | { readonly nodeId: string }
  | { readonly etcdVersions: readonly string[] | undefined }
);

/** Throws PRECONDITION if a candidate's etcd is known to be unfit for the cluster's store. */
export type RequireFitEtcd = (candidate: ManagerCandidate) => Promise<void>;

const MANAGERS = subsetOf('nodes', ({ role, hasLeft }) => role === 'manager' && hasLeft !== true);

/** Returns the `host:port` at which a node listens when it is a manager. */
export function managerAddress({ advertiseAddress, managerPort }: NodeRecord): string {
  return formatHostPort(advertiseAddress, managerPort);
}

/** Returns the cluster's managers, sorted by ID. */
export function managersOf(view: StateView): readonly NodeRecord[] {
  return [...view.select(MANAGERS)].sort((a, b) => (a.id < b.id ? -1 : 1));
}

/** Returns each manager's `host:port`: the leader first, those without an agent last. */
export function managerAddresses(view: StateView, leaderId: string | undefined): readonly string[] {
  const rank = (node: NodeRecord): number =>
    node.id === leaderId ? 0 : 1 + Number(lacksAgent(node));
  return managersOf(view)
    .toSorted((a, b) => rank(a) - rank(b))
    .map(managerAddress);
}

function lacksAgent(node: NodeRecord): boolean {
  return node.state === 'down' || absenceOf(node) !== undefined;
}

/** Derives a manager's status from the last report of its node. */
export function managerStatusOf(node: NodeRecord, leaderId: string | undefined): ManagerStatus {
  const { id, state, managerState } = node;
  if (leaderId === undefined) return 'unknown';
  if (id === leaderId) return 'leading';
  if (lacksAgent(node)) return 'unreachable';
  if (state === 'unknown' || managerState === 'none') return 'starting';
  return managerState ?? 'reachable';
}

/** A locked or starting manager cannot become the leader, so it counts as unreachable. */
export function reachabilityOf(status: ManagerStatus): 'reachable' | 'unreachable' | 'unknown' {
  if (status === 'unknown') return status;
  return status === 'leading' || status === 'reachable' ? 'reachable' : 'unreachable';
}
