import type { Lookup } from './interpolation.ts';
import type { Referrer, SourceFiles } from './source-files.ts';
import type { MapNode } from './tree.ts';

/** Context for loading Compose files: file access, base directories and variables. */
export interface LoadScope {
  readonly files: SourceFiles;
  /** Absolute base directory for relative paths. */
  readonly projectDirectory: string;
  readonly home: string | undefined;
  readonly lookup: Lookup;
  /**
   * Absolute paths of the files that include the current file, outermost first. BOUNDED by
   * INCLUDES_MAX.
   */
  readonly including: readonly string[];
}

/**
 * Function that loads one or more files into a tree. Errors about a missing file point at
 * `referrer`.
 */
export type Load<Paths> = (paths: Paths, referrer: Referrer, scope: LoadScope) => Promise<MapNode>;
