import type { Json } from '../../../src/core/store.ts';
import {
  readEndpointRecord,
  readVtepRecord,
  VTEP_KEY,
  type VtepRecord,
} from '../../../src/node/gossip/announcements.ts';
import type { PlacedEndpoint } from './tables.ts';

/** Currently visible entry of the endpoint table. */
export interface VisibleEntry {
  readonly node: string;
  readonly key: string;
  readonly value: Json;
}

/** VTEP, with the id of the node that owns it. */
export type PlacedVtep = VtepRecord & { readonly node: string };

/** Returns the VTEPs that the peers announce. */
export function vtepRecords(entries: readonly VisibleEntry[], self: string): PlacedVtep[] {
  return [...vteps(entries)].flatMap(([node, vtep]) => (node === self ? [] : [{ node, ...vtep }]));
}

/**
 * Returns all reachable endpoints. Each endpoint of a peer includes that peer's VTEP.
 *
 * @param suspects - Ids of the nodes that gossip suspects.
 */
export function placedEndpoints(
  entries: readonly VisibleEntry[],
  self: string,
  suspects: ReadonlySet<string>,
): PlacedEndpoint[] {
  const vtepOf = vteps(entries);
  return entries.flatMap(({ node, key, value }): PlacedEndpoint[] => {
    if (key === VTEP_KEY) return [];
    const record = readEndpointRecord(value);
    if (record === undefined) return [];
    if (node === self) return [{ record }];
    const vtep = vtepOf.get(node);
    return vtep === undefined ? [] : [{ record, vtep, suspect: suspects.has(node) }];
  });
}

function vteps(entries: readonly VisibleEntry[]): Map<string, VtepRecord> {
  const known = new Map<string, VtepRecord>();
  for (const { node, key, value } of entries) {
    const record = key === VTEP_KEY ? readVtepRecord(value) : undefined;
    if (record !== undefined) known.set(node, record);
  }
  return known;
}
