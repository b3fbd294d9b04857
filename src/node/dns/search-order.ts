import type { NetworkAssignment, TaskAssignment } from '../../protocol/session-protocol.ts';

type Network = Pick<NetworkAssignment, 'id' | 'name'>;

/**
 * Returns the comparison that orders a client's networks for lookups. A task's assigned networks come
 * first, in their order, and all others by name, as in Docker. The engine joins them in a random order.
 */
export function searchOrder(
  task: Pick<TaskAssignment, 'attachments'> | undefined,
): (a: Network, b: Network) => number {
  const assigned = (task?.attachments ?? []).map(({ networkId }) => networkId);
  const rankOf = ({ id }: Network): number =>
    assigned.includes(id) ? assigned.indexOf(id) : assigned.length;
  return (a, b) => rankOf(a) - rankOf(b) || (a.name < b.name ? -1 : 1);
}
