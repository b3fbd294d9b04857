import { hasWeight } from './announcements.ts';
import type { Announced } from './endpoint-index.ts';

/**
 * Returns a predicate that selects the endpoints of a service that may get new flows. Load
 * balancing and DNS both use this predicate.
 *
 * The first choice is active endpoints on nodes that gossip does not suspect. The second choice is
 * any active endpoints. The last resort is draining endpoints with the `reserve` flag. Endpoints
 * with weight 0 do not influence the choice, and the caller must exclude them separately.
 *
 * @param candidates - All reachable endpoints of the service.
 */
export function eligibleBackends(
  candidates: readonly Announced[],
): (candidate: Announced) => boolean {
  const able = candidates.filter(({ record }) => hasWeight(record));
  if (able.some(isTrusted)) return isTrusted;
  // If gossip suspects the nodes of all active backends, this node itself is probably isolated.
  // Keep using those backends.
  return able.some(isActive) ? isActive : isReserve;
}

function isActive({ record }: Announced): boolean {
  return record.state === 'active';
}

function isReserve({ record }: Announced): boolean {
  return record.state === 'draining' && record.reserve === true;
}

function isTrusted({ by, record }: Announced): boolean {
  return record.state === 'active' && !by.isSuspect;
}
