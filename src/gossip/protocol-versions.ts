import type { MemberState } from './member.ts';
import { VERSIONS_BYTES } from './messages.ts';

/** State and protocol versions of a known member or of a node listed in a push/pull. */
export interface Versioned {
  readonly state: MemberState;
  /**
   * Minimum, maximum and current version of the memberlist protocol, then of the serf (delegate)
   * protocol. Old memberlist releases send fewer bytes or none.
   */
  readonly versions: Uint8Array;
}

/** Offsets of the memberlist and serf (delegate) version triples in a member's `versions` bytes. */
const KINDS = [
  ['protocol', 0],
  ['delegate', 3],
] as const;

/**
 * Protocol layer, memberlist or its delegate (serf), in which the nodes' versions are incompatible.
 */
export type VersionConflict = (typeof KINDS)[number][0];

/**
 * Checks that all alive nodes have compatible memberlist and serf protocol versions (memberlist
 * state.go `verifyProtocol`).
 *
 * A node that a push/pull lists without versions counts as version 0. Unlike memberlist, this
 * function skips already known members without versions, which would otherwise block every later
 * push/pull.
 *
 * @param remote - Nodes listed in a push/pull.
 * @param known - Known members, including this node.
 * @returns the protocol layer that conflicts, or undefined if all nodes are compatible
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
