import { LAN_TUNING } from '../../src/gossip/config.ts';
import { EndpointTable, type TableApplied } from '../../src/gossip/endpoints/endpoint-table.ts';

/** Encodes a value as endpoint records store it. */
export const content = (value: number | string): string => JSON.stringify(value);

/** Creates the empty endpoint table with which a node starts. */
export function newTable(node: string, generation = 1): EndpointTable {
  return new EndpointTable(node, generation, { tuning: LAN_TUNING }, 0);
}

/** Copies the entries of `node` that `to` lacks from `from`. */
export function copy(
  from: EndpointTable,
  to: EndpointTable,
  node: string,
): TableApplied | undefined {
  const delta = from.deltaFor(node, to.versionOf(node));
  return delta && to.apply(delta, 0);
}

/** Formats a table's visible entries as a sorted string for comparison. */
export function dumpTable(table: EndpointTable): string {
  return [...table.visible()]
    .map(({ node, key, value }) => `${node}/${key}=${value}`)
    .sort()
    .join(' ');
}
