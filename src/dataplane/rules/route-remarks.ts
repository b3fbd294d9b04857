// Sentences of `weft rules check` about HTTP routes, which are a second way into a service.

import { ipCidrContains, parseCidrOrIp } from '../../core/net/cidr.ts';
import { type RouteAssignment, routesOf } from '../../protocol/http-protocol.ts';
import { routeName } from '../../protocol/options/http-routes.ts';
import type { RuleBook } from './rule-book.ts';
import { matchesTraffic, outcomesOf, type RuleClient, type RulePair } from './rule-outcomes.ts';

/** Maximum number of routes that get a sentence. */
const ROUTES_MAX = 10;

/** Describes the routes to the pair's ports. A client in the cluster hears only of a detour. */
export function routeRemarksOf(book: RuleBook, pair: RulePair): string[] {
  if (pair.client.isProxy) return [];
  const routes = routesOf(pair.server.http).filter(({ redirect }) => redirect === undefined);
  return [...Map.groupBy(routes, ({ port }) => port)].flatMap(([port, all]) => {
    const traffic = { protocol: 'tcp', ports: [port, port] } as const;
    if (!matchesTraffic(pair.traffic, traffic)) return [];
    const isAllowed = (changes: Partial<RulePair>): boolean => {
      const outcomes = outcomesOf(book, { ...pair, traffic, ...changes });
      return outcomes.length > 0 && outcomes.every((one) => one.isAllowed);
    };
    const isOutside = pair.client.kind === 'outside';
    const direct = isAllowed({});
    const routed = isAllowed({
      client: { kind: 'outside', isProxy: true },
      ...(!isOutside && { networks: book.networksOf(pair.server).slice(0, 1) }),
    });
    if (!isOutside && (direct || !routed)) return [];
    const difference = `Requests through an HTTP route to port ${port} are ${routed ? 'allowed' : 'refused'}: rules see the proxy as "outside", and not its clients.`;
    return [
      ...(routed ? all.slice(0, ROUTES_MAX).map((one) => describe(one, pair.client)) : []),
      ...(routed && all.length > ROUTES_MAX ? ['"weft http ls" lists the other routes.'] : []),
      ...(routed === direct ? [] : [difference]),
    ];
  });
}

/** The proxy sees a task or a host with another address than that of its overlay. */
function describe(route: RouteAssignment, { kind, addresses }: RuleClient): string {
  const { from, auth, authId } = route;
  const subject = `Route ${routeName(route)}`;
  if (auth && !authId) return `${subject} admits nobody: it needs the proxy and secret ${auth}.`;
  const password = auth === undefined ? '' : `, with a password of secret ${auth}`;
  if (from === undefined) return `${subject} admits every client${password}.`;
  const only = `admits only ${from.join(', ')}`;
  if (kind !== 'outside' || addresses === undefined) return `${subject} ${only}${password}.`;
  const isListed = addresses.every(({ address }) =>
    from.some((subnet) => ipCidrContains(parseCidrOrIp(subnet), address)),
  );
  return isListed
    ? `${subject} admits this address${password}.`
    : `${subject} refuses this address: it ${only}.`;
}
