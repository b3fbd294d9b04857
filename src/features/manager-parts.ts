import type { ManagerPart } from '../manager/manager-part.ts';
import { FLOATING } from './addresses/manager/floating-part.ts';
import { BALANCING, CANARIES } from './balancing/manager/balancing-parts.ts';
import { DISCOVERY } from './containers/manager/discovery-part.ts';
import { RUNS } from './exec/manager/runs-part.ts';
import { acmeOnThread } from './http/acme/acme-thread.ts';
import { acmePart, HTTP_PART } from './http/manager/http-part.ts';
import { ACCESS } from './rules/manager/access-part.ts';
import { AUTOSCALING, REBALANCING } from './scaling/manager/scaling-parts.ts';
import { VOLUMES } from './volumes/manager/volumes-part.ts';

/** Parts that need only the capabilities of the manager. Hooks run in this order. */
export const PARTS: readonly ManagerPart[] = [
  DISCOVERY,
  CANARIES,
  ACCESS,
  FLOATING,
  BALANCING,
  AUTOSCALING,
  REBALANCING,
  RUNS,
  HTTP_PART,
  VOLUMES,
];

/** Returns {@link PARTS}, and the parts that reach beyond the cluster. */
export function systemParts(): readonly ManagerPart[] {
  return [...PARTS, acmePart(acmeOnThread())];
}
