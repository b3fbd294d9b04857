import type { ManagerPart } from '../manager/manager-part.ts';
import type { HostedPart } from '../node/hosted-part.ts';
import { FLOATING } from './addresses/manager/floating-part.ts';
import { BALANCING, CANARIES } from './balancing/manager/balancing-parts.ts';
import { DISCOVERY } from './containers/manager/discovery-part.ts';
import { EXEC_API } from './exec/host/exec-api.ts';
import { EXEC_REQUESTS } from './exec/manager/exec-requests.ts';
import { RUNS } from './exec/manager/runs-part.ts';
import { acmeOnThread } from './http/acme/acme-thread.ts';
import { checkName } from './http/acme/name-check.ts';
import { acmePart } from './http/manager/acme-part.ts';
import { DNS_ORDERS } from './http/manager/dns-part.ts';
import { HTTP_PART } from './http/manager/http-part.ts';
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
  EXEC_REQUESTS,
  HTTP_PART,
  DNS_ORDERS,
  VOLUMES,
];

/** Returns {@link PARTS}, and the parts that do I/O. */
export function systemParts(): readonly HostedPart[] {
  return [...PARTS, acmePart(acmeOnThread(), checkName), EXEC_API];
}
