import type { Json } from '../../core/store.ts';

/** Value of an endpoint table entry: JSON text, or undefined for a deleted entry (tombstone). */
export type EntryContent = string | undefined;

/** One added, changed or deleted endpoint of a node, as gossip transmits it. */
export interface DeltaEntry {
  readonly key: string;
  /** Version that the node's endpoint record had when this endpoint last changed. */
  readonly version: number;
  readonly content: EntryContent;
  /** Parsed `content`, if available. The table stores only the text. */
  readonly value?: Json;
}

/**
 * Changes to one node's endpoint record in the version range (`since`, `version`]. A delta holds
 * the latest state of each endpoint that last changed in that range.
 */
export interface Delta {
  readonly node: string;
  readonly generation: number;
  readonly since: number;
  readonly version: number;
  /** Time of the newest change, in epoch milliseconds on its node's clock. 0 if unknown. */
  readonly atMs: number;
  /** True if deletions may be omitted: unlisted endpoints in the version range count as deleted. */
  readonly full: boolean;
  /**
   * Newest version of the record that the sender knows of. All parts of a split delta carry the
   * same head. Absent if the sender is an older agent, or has its copy from one.
   */
  readonly head?: number;
  /** Changed and deleted endpoints, sorted by version. */
  readonly entries: readonly DeltaEntry[];
}

/** Estimates the memory that the keys and values in a batch of endpoint changes use. */
export function deltaBytes(delta: Delta): number {
  return delta.entries.reduce(
    (sum, { key, content }) => sum + key.length + (content?.length ?? 0),
    0,
  );
}

/** Version of a record, ordered by `generation`, which grows with each restart, then `version`. */
export interface RecordVersion {
  readonly node: string;
  readonly generation: number;
  readonly version: number;
}

/** Checks whether `a` is newer than `b`. Both must belong to the same node. */
export function isNewer(a: Omit<RecordVersion, 'node'>, b: Omit<RecordVersion, 'node'>): boolean {
  return a.generation > b.generation || (a.generation === b.generation && a.version > b.version);
}

export function versionOf({ node, generation, version }: RecordVersion): RecordVersion {
  return { node, generation, version };
}
