import type { MemberState } from './member.ts';
import { VERSIONS_BYTES } from './messages.ts';

export interface Versioned {
  readonly state: MemberState;
  /** Minimum, maximum and current version of memberlist, then serf. Old releases send fewer. */
  readonly versions: Uint8Array;
}

/** Offsets of the memberlist and serf (delegate) version triples in a member's `versions` bytes. */
const KINDS = [
  ['protocol', 0],
  ['delegate', 3],
] as const;

/** Protocol layer in which the versions are incompatible: memberlist, or its delegate serf. */
export type VersionConflict = (typeof KINDS)[number][0];

/**
 * Returns the layer in which the alive nodes of a push/pull (`remote`) and the known members,
 * including this node, are incompatible (memberlist state.go `verifyProtocol`).
 *
 * A remote node without versions counts as version 0. Unlike in memberlist, known members without
 * versions are skipped, because they would block every later push/pull.
 */
export function versionConflict(
  remote: readonly Versioned[],
  known: Iterable<Versioned>,
): VersionConflict | undefined {
  const versioned = [...known].filter(({ versions }) => versions.length >= VERSIONS_BYTES);
  const all = [...remote, ...versioned];
  for (const [kind, at] of KINDS) {
    let min = 0;
    let max = 0xff;
    for (const { state, versions } of all) {
      if (state !== 'alive' || versions.length < VERSIONS_BYTES - 1) continue;
      min = Math.max(min, versions[at] ?? 0);
      max = Math.min(max, versions[at + 1] ?? 0);
    }
    const conflict = all.some(({ versions }) => {
      const speaks = versions.length < VERSIONS_BYTES ? 0 : (versions[at + 2] ?? 0);
      return speaks < min || speaks > max;
    });
    if (conflict) return kind;
  }
  return undefined;
}
