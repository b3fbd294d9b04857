import { setImmediate } from 'node:timers/promises';
import { AddressMap } from '../../../core/net/address-map.ts';
import type { AssignmentCache } from '../../../node/files/assignment-cache.ts';
import type { EndpointIndex } from '../../../node/gossip/endpoint-index.ts';
import { toTicks } from '../../../routing-mesh/connections/ticks.ts';
import type { FlowReader } from '../../../routing-mesh/flow-reader.ts';
import type { BackendUsage } from '../../../routing-mesh/flow-usage.ts';

/** Maximum number of connection table slots to scan in one turn of the event loop. */
const SLOTS_PER_TURN = 32_768;

export interface LoadMeterDeps {
  readonly view: Pick<EndpointIndex, 'ofService'>;
  readonly known: Pick<AssignmentCache, 'network'>;
  readonly connectionTable: () => Pick<FlowReader, 'capacity' | 'addUsage'>;
}

/**
 * Measures by service and task ID the connections that this node has balanced, in a `period` of
 * the `TableClock` that ends now. Reads the connection table, so the packet threads count nothing.
 */
export async function measureLoad(
  { view, known, connectionTable }: LoadMeterDeps,
  serviceIds: readonly string[],
  period: { readonly endMs: number; readonly lengthMs: number },
): Promise<ReadonlyMap<string, ReadonlyMap<string, BackendUsage>>> {
  const services = new Map<string, Map<string, BackendUsage>>();
  const byVni = new Map<number, AddressMap<BackendUsage>>();
  for (const serviceId of serviceIds) {
    const tasks = new Map<string, BackendUsage>();
    services.set(serviceId, tasks);
    for (const { record } of view.ofService(serviceId)) {
      const vni = known.network(record.networkId)?.vni;
      if (vni === undefined) continue;
      const usage = tasks.get(record.taskId) ?? { average: 0, open: 0, isUsed: false };
      tasks.set(record.taskId, usage);
      const addresses = byVni.get(vni) ?? new AddressMap();
      byVni.set(vni, addresses);
      addresses.set(record.address, usage);
      if (record.address6 !== undefined) addresses.set(record.address6, usage);
    }
  }
  if (byVni.size === 0) return services;
  const table = connectionTable();
  const periodTicks = Math.max(1, toTicks(period.lengthMs));
  for (let first = 0; first < table.capacity; first += SLOTS_PER_TURN) {
    table.addUsage(first, first + SLOTS_PER_TURN, period.endMs, {
      periodTicks,
      usageOf: (scope, address) => byVni.get(scope)?.find(address),
    });
    await setImmediate();
  }
  return services;
}
