// Tokens of the leader's orders for hosts whose tasks get all other challenges. Any other host
// needs none, because the proxy answers all its challenges.

import type { StateView } from '../../../manager/state/cluster-state.ts';
import type { ManagerContext } from '../../../manager/state/manager-context.ts';
import { TOKENS_MAX } from '../../../protocol/messages/session-schemas.ts';
import { coversHost, isChallengeRoute } from '../../../protocol/options/http-routes.ts';
import { STRAGGLER_MS } from './acme-schedule.ts';
import { proxyNodes, ROUTED_SERVICES } from './host-certificates.ts';

const LOOK_INTERVAL_MS = 250;

export function sharesChallenges(view: StateView, host: string): boolean {
  return [...view.select(ROUTED_SERVICES)].some(({ routes }) =>
    routes?.some((route) => isChallengeRoute(route) && coversHost(route, { host })),
  );
}

/** Lists the tokens of the open orders. Those that have failed least come first, as their attempts do. */
export function openTokens(view: StateView): string[] {
  return [...view.all('certificates')]
    .filter(({ order }) => order?.token !== undefined)
    .sort((a, b) => (a.failure?.count ?? 0) - (b.failure?.count ?? 0))
    .flatMap(({ order }) => order?.token ?? [])
    .slice(0, TOKENS_MAX);
}

export async function untilProxiesKnow(
  { state, scope, clock }: ManagerContext,
  token: string,
): Promise<void> {
  const untilMs = clock.nowMs() + STRAGGLER_MS;
  const isKnown = (): boolean =>
    proxyNodes(state).every(({ description }) => description.acmeTokens?.includes(token));
  while (!isKnown() && clock.nowMs() < untilMs && !scope.isClosed)
    await scope.pause(LOOK_INTERVAL_MS);
}
