import type { Json } from '../../core/store.ts';

/** Value of an endpoint table entry: JSON text, or undefined for a deleted entry (tombstone). */
export type EntryContent = string | undefined;

/** One added, changed or deleted endpoint of a node, as gossip transmits it. */
export interface DeltaEntry {
  readonly key: string;
  /** Version that the node's endpoint record had when this endpoint last changed. */
  readonly version: number;
  readonly content: EntryContent;
  /**
   * Parsed JSON of the endpoint's `content`, if available. The endpoint table stores only the text.
   */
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
  /**
   * Time at which the originating node made the newest of these endpoint changes, in epoch
   * milliseconds on its clock. 0 if unknown.
   */
  readonly atMs: number;
  /**
   * True if this batch of endpoint changes may omit deletions. The receiver then deletes each
   * stored endpoint that falls in the batch's version range but is not listed.
   */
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

/**
 * Version of one node's endpoint record. Versions are ordered by `generation`, which grows with
 * each restart, then by `version`.
 */
export interface RecordVersion {
  readonly node: string;
  readonly generation: number;
  readonly version: number;
}

/**
 * Checks whether endpoint record version `a` is newer than `b`. Both versions must belong to the
 * same node.
 */
export function isNewer(a: Omit<RecordVersion, 'node'>, b: Omit<RecordVersion, 'node'>): boolean {
  return a.generation > b.generation || (a.generation === b.generation && a.version > b.version);
}

/** Returns a copy of an endpoint record's node name, generation and version. */
export function versionOf({ node, generation, version }: RecordVersion): RecordVersion {
  return { node, generation, version };
}
