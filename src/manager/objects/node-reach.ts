// As with an absence, only the status message records that gossip has lost a node with a session.

import type { StateView } from '../state/cluster-state.ts';
import type { NodeRecord } from '../state/records.ts';

/** Status message of a node that gets no new tasks. Stored data, which must not change. */
export const UNREACHABLE = 'its peers cannot reach it';
/** Status message of a node that still gets tasks, as the leader may be at fault. Stored data. */
export const UNHEARD = "the leader's gossip cannot reach it";

export function isUnreachable({ message }: NodeRecord): boolean {
  return message === UNREACHABLE;
}

export function reachWarnings(view: StateView): string[] {
  const nodes = [...view.all('nodes')];
  const warnings = nodes
    .filter(isUnreachable)
    .map(
      ({ description, advertiseAddress }) =>
        `Node ${description.hostname} gets no new tasks, because its peers cannot reach it at ${advertiseAddress}. Open its ports, or give it another --advertise-addr. "weft doctor" tests the paths`,
    );
  if (!nodes.some(({ message }) => message === UNHEARD)) return warnings;
  return [
    ...warnings,
    `The leader's gossip reaches no other node that takes tasks, so the leader or its network may be at fault. All nodes still get tasks. "weft doctor" tests the paths`,
  ];
}
