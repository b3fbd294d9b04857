import { formatHostPort } from '../../core/ip.ts';
import { MANAGER_PORT, splitHostPort } from '../../io/manager-client.ts';
import type { NodeAssignment } from '../../manager/protocol/session-protocol.ts';

/** Facts that {@link locateManagers} compares the known addresses with. */
export interface ManagerLocation {
  /** The nodes as the managers described them last. */
  readonly nodes: readonly Pick<NodeAssignment, 'id' | 'address'>[];
  /** Returns the address that gossip has for a live node. */
  readonly addressOf: (nodeId: string) => string | undefined;
}

/**
 * Adds the present addresses of managers that have moved since they were last heard of. Gossip hears of a move without
 * a manager.
 *
 * @param managers - `host:port`, the likeliest first.
 */
export function locateManagers(
  managers: readonly string[],
  { nodes, addressOf }: ManagerLocation,
): readonly string[] {
  const located = managers.flatMap((manager) => {
    const { host, port } = splitHostPort(manager, MANAGER_PORT);
    const node = nodes.find(({ address }) => address === host);
    const address = node && addressOf(node.id);
    return address === undefined ? [manager] : [formatHostPort(address, port), manager];
  });
  return [...new Set(located)];
}
