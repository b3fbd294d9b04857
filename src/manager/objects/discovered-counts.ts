import { preconditionFailed } from '../../protocol/http/manager-error.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { ServiceRecord } from '../state/records.ts';

/**
 * Numbers of discovered containers in one service: containers that joined the service by their
 * `weft.*` labels.
 */
export interface DiscoveredCount {
  /** Number of containers that nodes have reported with this service's `weft.service` label. */
  readonly all: number;
  /**
   * Number of the service's labeled containers that are on ready nodes and may receive new
   * connections.
   */
  readonly serving: number;
}

/**
 * Counts the containers that joined each service by their `weft.service` label, keyed by service
 * name.
 */
export function discoveredCounts(view: StateView): ReadonlyMap<string, DiscoveredCount> {
  const counts = new Map<string, DiscoveredCount>();
  for (const { id, containers } of view.all('labelled')) {
    const isReady = view.find('nodes', id)?.state === 'ready';
    for (const { service, serves } of containers) {
      const { all, serving } = counts.get(service) ?? { all: 0, serving: 0 };
      counts.set(service, { all: all + 1, serving: serving + Number(isReady && serves) });
    }
  }
  return counts;
}

/**
 * Guards against removing a service that weft created from container labels. The next
 * reconciliation would recreate the service with different addresses.
 *
 * @throws {ManagerError} PRECONDITION if containers with the service's label still exist
 */
export function refuseIfDiscovered(view: StateView, { labelled, spec }: ServiceRecord): void {
  const name = spec.Name ?? '';
  const count = labelled === undefined ? 0 : (discoveredCounts(view).get(name)?.all ?? 0);
  if (count === 0) return;
  throw preconditionFailed(
    `service ${name} exists for ${count} container(s) with the label weft.service=${name}: remove them, or their nodes, first`,
  );
}
