import type { StateView } from '../state/cluster-state.ts';
import type { NodeRecord } from '../state/records.ts';
import { causeOf } from './node-absence.ts';

export function isUnreachable(node: NodeRecord): boolean {
  return causeOf(node) === 'unreachable';
}

export function reachWarnings(view: StateView): string[] {
  const nodes = [...view.all('nodes')];
  const warnings = nodes
    .filter(isUnreachable)
    .map(
      ({ description, advertiseAddress }) =>
        `Node ${description.hostname} gets no new tasks, because its peers cannot reach it at ${advertiseAddress}. Open its ports, or give it another --advertise-addr. "weft doctor" tests the paths`,
    );
  if (!nodes.some((node) => causeOf(node) === 'unheard')) return warnings;
  return [
    ...warnings,
    `The leader's gossip reaches no other node that takes tasks, so the leader or its network may be at fault. All nodes still get tasks. "weft doctor" tests the paths`,
  ];
}
