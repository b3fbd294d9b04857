import type { Json } from '../core/store.ts';

/** Content of an entry: JSON text, or undefined for a deleted entry (tombstone). */
export type EntryContent = string | undefined;

/** Entry of a record, as sent in a delta. */
export interface DeltaEntry {
  readonly key: string;
  /** The record's version when this entry last changed. */
  readonly version: number;
  readonly content: EntryContent;
  /** Parsed form of `content`, if available. Records do not store the parsed form. */
  readonly value?: Json;
}

/**
 * Changes to one node's record in the version range (`since`, `version`]. A delta holds the latest
 * state of each entry whose version is in that range.
 */
export interface Delta {
  readonly node: string;
  readonly generation: number;
  readonly since: number;
  readonly version: number;
  /**
   * Time at which the owner wrote `version`, in epoch milliseconds on its own clock. 0 if unknown.
   */
  readonly atMs: number;
  /** True if tombstones may be missing. The receiver then deletes unlisted entries in the range. */
  readonly full: boolean;
  /** Entries, sorted by version. */
  readonly entries: readonly DeltaEntry[];
}

/** Estimates the memory that the delta's keys and contents use. */
export function deltaBytes(delta: Delta): number {
  return delta.entries.reduce(
    (sum, { key, content }) => sum + key.length + (content?.length ?? 0),
    0,
  );
}

/** Version of one node's record. Versions are ordered by `generation`, then by `version`. */
export interface RecordVersion {
  readonly node: string;
  readonly generation: number;
  readonly version: number;
}

/** Checks whether `a` is newer than `b`. Both versions must belong to the same node. */
export function isNewer(a: Omit<RecordVersion, 'node'>, b: Omit<RecordVersion, 'node'>): boolean {
  return a.generation > b.generation || (a.generation === b.generation && a.version > b.version);
}

/** Returns a snapshot of a record's current version. */
export function versionOf({ node, generation, version }: RecordVersion): RecordVersion {
  return { node, generation, version };
}
