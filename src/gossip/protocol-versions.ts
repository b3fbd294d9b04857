import type { MemberState } from './member.ts';
import { VERSIONS_BYTES } from './messages.ts';

/** State and protocol versions of a known member or of a node listed in a push/pull. */
export interface Versioned {
  readonly state: MemberState;
  /**
   * Minimum, maximum and current version of the protocol, then of the delegate. Empty or shorter
   * for old nodes.
   */
  readonly versions: Uint8Array;
}

/**
 * Kinds of version, each with the offset of its minimum, maximum and current value in `versions`.
 */
const KINDS = [
  ['protocol', 0],
  ['delegate', 3],
] as const;

/** Kind of version on which the nodes are incompatible. */
export type VersionConflict = (typeof KINDS)[number][0];

/**
 * Checks that each node's current protocol and delegate versions are supported by all alive nodes
 * (memberlist state.go `verifyProtocol`). A remote node without versions counts as version 0.
 * Unlike memberlist, the check skips known members without versions. Otherwise one such alive
 * message would block every later push/pull.
 *
 * @param remote - Nodes listed in a push/pull.
 * @param known - Known members, including this node.
 * @returns the kind of version that conflicts, or undefined if all nodes are compatible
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
