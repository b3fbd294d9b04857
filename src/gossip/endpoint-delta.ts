import type { Json } from '../core/store.ts';

/** What an entry says: JSON text, or nothing for a deletion ("tombstone"). */
export type EntryContent = string | undefined;

/** One entry as it travels. */
export interface DeltaEntry {
  readonly key: string;
  /** The record's version when this entry last changed. */
  readonly version: number;
  readonly content: EntryContent;
  /** What `content` says, if it has been parsed already. Records do not keep it. */
  readonly value?: Json;
}

/**
 * The changes of one node's record after version `since`, up to `version`: every entry whose
 * version is in that range, and its latest state only.
 */
export interface Delta {
  readonly node: string;
  readonly generation: number;
  readonly since: number;
  readonly version: number;
  /** When the owner changed it to `version`, by its own clock: milliseconds since the epoch; 0 is unknown. */
  readonly atMs: number;
  /** Deletions in the range may be missing: what is not listed in the range does not exist. */
  readonly full: boolean;
  /** In the order of versions. */
  readonly entries: readonly DeltaEntry[];
}

/** Memory of the entries' text, roughly. */
export function deltaBytes(delta: Delta): number {
  return delta.entries.reduce(
    (sum, { key, content }) => sum + key.length + (content?.length ?? 0),
    0,
  );
}

/** What a node has of one record. A higher generation, then a higher version, is newer. */
export interface RecordVersion {
  readonly node: string;
  readonly generation: number;
  readonly version: number;
}

/** Whether `a` is newer than `b`, both of one node. */
export function isNewer(a: Omit<RecordVersion, 'node'>, b: Omit<RecordVersion, 'node'>): boolean {
  return a.generation > b.generation || (a.generation === b.generation && a.version > b.version);
}

/** The version that a record, or a copy of it, has now. */
export function versionOf({ node, generation, version }: RecordVersion): RecordVersion {
  return { node, generation, version };
}
