import type { Alive } from './messages.ts';
import type { PeerAddress } from './peer-address.ts';
import type { Suspicion } from './suspicion.ts';

/** Member states, indexed by their wire value (memberlist `NodeStateType`). */
export const MEMBER_STATES = ['alive', 'suspect', 'dead', 'left'] as const;
/** State of a member. 'suspect' counts as live, 'dead' means failed, and 'left' is graceful. */
export type MemberState = (typeof MEMBER_STATES)[number];

/** Public view of a member, as reported to the agent. */
export interface MemberView extends PeerAddress {
  readonly name: string;
  readonly state: MemberState;
  readonly incarnation: number;
  readonly meta: Uint8Array;
  /** Minimum, maximum and current version of memberlist's protocol, then of serf's. */
  readonly versions: Uint8Array;
}

/** Internal state of a member. It is immutable, so that simulated nodes can share it. */
export interface Member extends MemberView {
  /** Time at which the member became suspect, dead or left. 0 for an alive member. */
  readonly stateChangedMs: number;
  /** Suspicion timer, defined only while `state` is 'suspect'. */
  readonly suspicion: Suspicion | undefined;
}

export function isLive(member: { readonly state: MemberState }): boolean {
  return member.state === 'alive' || member.state === 'suspect';
}

/** Returns a copy of the public fields of `member`. */
export function viewMember(member: Member): MemberView {
  const { name, address, port, state, incarnation, meta, versions } = member;
  return { name, address, port, state, incarnation, meta, versions };
}

export function newMember(alive: Omit<Alive, 'kind'>): Member {
  const { node: name, address, port, incarnation, meta, versions } = alive;
  return {
    name,
    address,
    port,
    incarnation,
    meta,
    versions,
    state: 'alive',
    stateChangedMs: 0,
    suspicion: undefined,
  };
}

/** Returns the alive message for the current incarnation of `member`. */
export function aliveOf(member: Member): Alive {
  const { name: node, address, port, incarnation, meta, versions } = member;
  return { kind: 'alive', node, address, port, incarnation, meta, versions };
}
