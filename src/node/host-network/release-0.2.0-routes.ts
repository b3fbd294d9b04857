// Finds the routing state that an agent of the release 0.2.0, or an earlier one, has left.

import { hostBitsOf } from '../../core/net/cidr.ts';
import type { Ip } from '../../core/net/ip.ts';
import { MAIN_TABLE } from '../../io/routing/route-changes.ts';
import type { RoutingState } from '../../io/routing/routing-state.ts';

/** Priority of the rules that select the table of the reachable networks. */
export const OLD_REACH_PRIORITY = 32_765;

/** Returns the routes and addresses that put the ingress network into the main table. */
export function ingressInMainTable(
  { routes, addresses }: RoutingState,
  device: string,
  nextHop6: Ip,
): Pick<RoutingState, 'routes' | 'addresses'> {
  return {
    routes: routes.filter(
      (one) => one.device === device && one.table === MAIN_TABLE && one.via === nextHop6,
    ),
    addresses: addresses.filter((one) => one.device === device && hostBitsOf(one.subnet) > 0),
  };
}
