import type { Scope } from '../../../core/scope.ts';
import type { AssignmentCache } from '../../../node/files/assignment-cache.ts';
import type { ServiceTask } from '../../../node/tasks/draining.ts';
import { PROXY_DELAY_MS, proxyDelayBoundMs } from '../../../protocol/options/service-policies.ts';
import type { DirectClients } from './direct-clients.ts';

/** Time without a packet after which the clients have left. Ended connections are listed longer. */
const QUIET_MS = 5_000;
/** Interval between two looks at the service, which may be removed or get another delay. */
const LOOK_MS = 500;

export interface ProxyDelayDeps {
  readonly scope: Scope;
  readonly known: Pick<AssignmentCache, 'service'>;
  readonly clients: Pick<DirectClients, 'has' | 'idleMsOf'>;
}

/**
 * Waits until proxies have stopped using a task that has left the API's list and the names.
 *
 * Silence alone proves nothing, because a proxy with an outdated list may only lack a request. The
 * wait thus lasts the service's whole delay, and then until the task's direct connections are
 * quiet. Packets count, not only SYNs, because a proxy keeps its connections.
 *
 * @returns false if the service needs no delay
 */
export async function awaitProxies(deps: ProxyDelayDeps, task: ServiceTask): Promise<boolean> {
  const { scope, clients } = deps;
  const startMs = scope.clock.nowMs();
  let delayMs = delayMsOf(deps, task);
  if (delayMs === 0) return false;
  scope.log.info({ taskId: task.id, delayMs }, 'a stopping task waits for proxies');
  for (let quietAtMs = startMs; !scope.isClosed; delayMs = delayMsOf(deps, task)) {
    const nowMs = scope.clock.nowMs();
    if (nowMs - startMs >= proxyDelayBoundMs(delayMs)) break;
    if (nowMs - startMs >= delayMs && nowMs >= quietAtMs) {
      quietAtMs = nowMs + QUIET_MS - (await clients.idleMsOf(task.id));
      if (quietAtMs <= nowMs) break;
    }
    await scope.pause(LOOK_MS);
  }
  return true;
}

function delayMsOf({ known, clients }: ProxyDelayDeps, { serviceId }: ServiceTask): number {
  const service = known.service(serviceId);
  if (service === undefined) return 0;
  return service.balancing?.proxyDelayMs ?? (clients.has(serviceId) ? PROXY_DELAY_MS : 0);
}
