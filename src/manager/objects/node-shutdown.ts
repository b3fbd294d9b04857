// A shutdown is part of the node's own description, and not of its spec. The first report after the
// boot therefore ends it, under a leader of any version, and the operator's availability stays.

import type { NodeAvailability } from '../../protocol/docker/docker-api.ts';
import type { NodeRecord } from '../state/records.ts';

/** Checks whether a node's host is shutting down, or has not returned from that. */
export function isShuttingDown(node: NodeRecord | undefined): boolean {
  return node?.description.isShuttingDown === true;
}

/** Returns the availability in effect. A shutdown drains a node. */
export function availabilityOf(node: NodeRecord | undefined): NodeAvailability | undefined {
  return isShuttingDown(node) ? 'drain' : node?.availability;
}
