import { REMOVALS_MAX } from '../../protocol/gossip-protocol.ts';
import type { Standing } from '../../protocol/recovery.ts';
import { clusterOf } from '../state/cluster.ts';
import type { StateView } from '../state/cluster-state.ts';
import { REMOVALS_KEY } from '../state/record-keys.ts';
import type { Draft } from '../state/state-writer.ts';

export function recordRemoval(draft: Draft, nodeId: string): void {
  const { nodeIds = [] } = draft.get(REMOVALS_KEY) ?? {};
  draft.put(REMOVALS_KEY, { nodeIds: [...nodeIds, nodeId].slice(-REMOVALS_MAX) });
}

/** Tells a removed node from one that the state lacks, as that of a backup or a snapshot may. */
export function standingOf(view: StateView, nodeId: string): Standing {
  const node = view.find('nodes', nodeId);
  if (node !== undefined) return node.hasLeft === true ? 'removed' : 'member';
  const wasMember =
    view.get(REMOVALS_KEY)?.nodeIds.includes(nodeId) ||
    clusterOf(view).formerNodes?.some(({ id }) => id === nodeId);
  return wasMember ? 'removed' : 'unknown';
}
