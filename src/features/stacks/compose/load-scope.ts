import type { Lookup } from './interpolation.ts';
import type { Referrer, SourceFiles } from './source-files.ts';
import type { MapNode } from './tree.ts';

/** Context for loading Compose files: file access, base directories and variables. */
export interface LoadScope {
  readonly files: SourceFiles;
  /** Absolute base directory for relative paths in Compose files. */
  readonly projectDirectory: string;
  readonly home: string | undefined;
  readonly lookup: Lookup;
  /** Receives each variable that a Compose file interpolates. */
  readonly onVariable?: ((name: string, value: string) => void) | undefined;
  /** True to keep references to variables as text. */
  readonly skipInterpolation: boolean;
  /** Absolute paths of the including files, outermost first. BOUNDED by INCLUDES_MAX. */
  readonly including: readonly string[];
}

/** Loads and merges Compose files. An error about a missing one cites the line that named it. */
export type Load<Paths> = (paths: Paths, referrer: Referrer, scope: LoadScope) => Promise<MapNode>;
