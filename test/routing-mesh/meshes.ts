import { ConnectionReviews } from '../../src/routing-mesh/connections/connection-reviews.ts';
import { isMapped } from '../../src/routing-mesh/connections/connection-status.ts';
import type { FlowRecord } from '../../src/routing-mesh/flow-listing.ts';
import { FlowReader } from '../../src/routing-mesh/flow-reader.ts';
import type { Mesh } from '../../src/routing-mesh/mesh.ts';

/** Lists the connections that have a mapping. */
export function flowsOf({ table }: Pick<Mesh, 'table'>, nowMs: number): FlowRecord[] {
  const flows = new FlowReader(table).select(0, table.capacity, nowMs, ({ status }) =>
    isMapped(status),
  );
  return [...flows];
}

/** Ends and removes the connections that have timed out, as a packet thread does every second. */
export function sweep({ table, tracker }: Mesh, nowMs: number): void {
  table.setTime(nowMs);
  new ConnectionReviews(tracker).sweep();
}
