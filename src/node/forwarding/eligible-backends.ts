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
 * Selects the endpoints that may get new flows, for load balancing and DNS. In order of choice:
 * active on an unsuspected node, active on a suspect node, draining as a `reserve`, on a silent
 * node. Weight 0 does not influence the choice; the caller must exclude such endpoints.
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
