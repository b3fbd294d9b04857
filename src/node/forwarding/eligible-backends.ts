import { hasWeight } from '../gossip/announcements.ts';
import type { Announced } from '../gossip/endpoint-index.ts';

/** Groups of endpoints, best first. If all other nodes seem lost, this node may be the isolated one. */
const CHOICES: readonly ((candidate: Announced) => boolean)[] = [
  isTrusted,
  (one) => isActive(one) && !one.by.isSilent,
  (one) => isReserve(one) && !one.by.isSilent,
  isActive,
];

/**
 * Returns a predicate that selects the endpoints of a service that may get new flows. Load
 * balancing and DNS both use this predicate.
 *
 * The first choice is active endpoints on nodes that gossip does not suspect. Active endpoints on
 * suspect nodes follow, then draining endpoints with the `reserve` flag. Endpoints of silent nodes
 * are the last resort. Endpoints with weight 0 do not influence the choice, and the caller must
 * exclude them separately.
 *
 * @param candidates - All reachable endpoints of the service.
 */
export function eligibleBackends(
  candidates: readonly Announced[],
): (candidate: Announced) => boolean {
  const able = candidates.filter(({ record }) => hasWeight(record));
  return CHOICES.find((isChosen) => able.some(isChosen)) ?? isReserve;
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
