import { INVENTORY_TABLES, type Inventory, type Recovery } from '../../protocol/recovery.ts';
import { clusterOf } from '../state/cluster.ts';
import type { ClusterState, StateView } from '../state/cluster-state.ts';
import { CLUSTER_KEY, type NamedTable, recordKey, type Tables } from '../state/record-keys.ts';
import { recoveriesOf } from './recover-cluster.ts';

/** Lists the cluster's recoveries, and the objects that predate the last one. */
export function inventoryOf(view: StateView): Inventory {
  const cluster = clusterOf(view);
  const objects = INVENTORY_TABLES.flatMap((table) =>
    Array.from(view.all(table))
      .filter(({ createdAtMs }) => createdAtMs < (cluster.recovery?.atMs ?? 0))
      .map((record) => ({
        table,
        id: record.id,
        name: nameOf(record),
        createdAtMs: record.createdAtMs,
      })),
  );
  return { recoveries: recoveriesOf(cluster), objects };
}

/** Lists the changes that a recovered cluster lacks, such as `removal of secrets: key`. */
export function lostChanges(state: ClusterState, recovered: Inventory): readonly string[] {
  const own = recoveriesOf(clusterOf(state));
  const theirs = without(recovered.recoveries, own);
  // The two clusters diverged at the earliest recovery that they do not share.
  const forks = [...theirs, ...without(own, recovered.recoveries)];
  const commonRevision = Math.min(...forks.map(({ revision }) => revision));
  const forkedAtMs = Math.min(...forks.map(({ atMs }) => atMs));
  const objects = INVENTORY_TABLES.flatMap((table) => {
    const changed = Array.from(state.all(table))
      .filter(({ id }) => state.revisionOf(recordKey(table, id)) > commonRevision)
      .map(nameOf);
    const removed = recovered.objects
      .filter((object) => object.table === table && object.createdAtMs < forkedAtMs)
      .filter(({ id }) => state.find(table, id) === undefined)
      .map(({ name }) => name);
    return [...listed(table, changed), ...listed(`removal of ${table}`, removed)];
  });
  const hasSettings = state.revisionOf(CLUSTER_KEY) > commonRevision;
  return hasSettings ? [...objects, 'cluster: settings or join tokens'] : objects;
}

function without(all: readonly Recovery[], others: readonly Recovery[]): readonly Recovery[] {
  return all.filter(({ id }) => !others.some((other) => other.id === id));
}

function listed(heading: string, names: readonly string[]): readonly string[] {
  return names.length === 0 ? [] : [`${heading}: ${names.toSorted().join(', ')}`];
}

function nameOf(record: Tables[NamedTable]): string {
  return 'name' in record ? record.name : (record.spec.Name ?? record.id);
}
