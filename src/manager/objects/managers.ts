import { formatHostPort } from '../../core/ip.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { NodeRecord } from '../state/records.ts';

/** Where a node listens as a manager: `host:port`. */
export function managerAddress({ advertiseAddress, managerPort }: NodeRecord): string {
  return formatHostPort(advertiseAddress, managerPort);
}

/** The cluster's managers, in the order of their ids. */
export function managersOf(view: StateView): readonly NodeRecord[] {
  return [...view.all('nodes')]
    .filter(({ role, hasLeft }) => role === 'manager' && hasLeft !== true)
    .sort((a, b) => (a.id < b.id ? -1 : 1));
}

/** Where nodes find managers: the one that leads comes first, and those that are down last. */
export function managerAddresses(view: StateView, leaderId: string | undefined): readonly string[] {
  const rank = ({ id, state }: NodeRecord): number =>
    Number(id !== leaderId) + 2 * Number(state === 'down');
  return managersOf(view)
    .toSorted((a, b) => rank(a) - rank(b))
    .map(managerAddress);
}

/** State of a manager as people see it. `unknown`: no manager leads, so the records may be out of date. */
export type ManagerStatus =
  | 'leading'
  | 'reachable'
  | 'locked'
  | 'starting'
  | 'unreachable'
  | 'unknown';

/** Derives the state of a manager from its node's last report. */
export function managerStatusOf(
  { id, state, managerState }: NodeRecord,
  leaderId: string | undefined,
): ManagerStatus {
  if (leaderId === undefined) return 'unknown';
  if (id === leaderId) return 'leading';
  if (state === 'down') return 'unreachable';
  if (state === 'unknown' || managerState === 'none') return 'starting';
  return managerState ?? 'reachable';
}

/** Maps a state to Docker's `Reachability`. A locked or starting manager cannot take over, so it is unreachable. */
export function reachabilityOf(status: ManagerStatus): 'reachable' | 'unreachable' | 'unknown' {
  if (status === 'unknown') return status;
  return status === 'leading' || status === 'reachable' ? 'reachable' : 'unreachable';
}
