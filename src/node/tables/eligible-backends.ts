import { hasWeight } from './announcements.ts';
import type { Announced } from './endpoint-index.ts';

/**
 * Which of a service's endpoints take new flows: those that may be relied on, or what comes closest to it.
 * The mesh balances over these, and names lead to them. One without weight is nobody's last resort: it counts
 * for none, and whoever asks looks at weights as well.
 *
 * @param candidates - All that can be reached.
 */
export function eligibleBackends(
  candidates: readonly Announced[],
): (candidate: Announced) => boolean {
  const able = candidates.filter(({ record }) => hasWeight(record));
  if (able.some(isTrusted)) return isTrusted;
  // When all are suspect it is rather this node that is cut off: then they are as good as ever.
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
