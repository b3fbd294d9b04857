import { preconditionFailed } from '../spec/manager-error.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { ServiceRecord } from '../state/records.ts';

/** How many containers labels join to a service. */
export interface DiscoveredCount {
  /** All that nodes have reported. */
  readonly all: number;
  /** Those that take flows, on nodes that are ready. */
  readonly serving: number;
}

/** How many containers labels join to each service, by its name. */
export function labelledCounts(view: StateView): ReadonlyMap<string, DiscoveredCount> {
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
 * A service that is there for containers cannot be removed while there are some: it would be made again
 * at once, with other addresses.
 *
 * @throws {ManagerError} PRECONDITION
 */
export function refuseIfLabelled(view: StateView, { labelled, spec }: ServiceRecord): void {
  const name = spec.Name ?? '';
  const count = labelled === undefined ? 0 : (labelledCounts(view).get(name)?.all ?? 0);
  if (count === 0) return;
  throw preconditionFailed(
    `service ${name} is there for ${count} container(s) with the label weft.service=${name}: remove them, or their nodes, first`,
  );
}
