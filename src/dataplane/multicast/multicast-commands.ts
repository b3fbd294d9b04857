import type { Ip } from '../../core/net/ip.ts';
import type { MemberPort } from './memberships.ts';

/** Command that changes the multicast tables of the packet threads. */
export type MulticastCommand =
  /** Enables multicast on a network, or disables it and forgets its groups if `limit` is absent. */
  | {
      readonly kind: 'setMulticast';
      readonly vni: number;
      readonly limit?: { readonly copiesPerSecond: number; readonly memory: SharedArrayBuffer };
    }
  /** Replaces the receivers of a group. Ignored on a network without multicast. */
  | {
      readonly kind: 'setGroup';
      readonly vni: number;
      readonly group: Ip;
      readonly portIds: readonly number[];
      readonly vteps: readonly Ip[];
    };

export function isMulticastCommand(command: {
  readonly kind: string;
}): command is MulticastCommand {
  return command.kind === 'setMulticast' || command.kind === 'setGroup';
}

/** Event from a packet thread about the groups of a switch port. */
export type MembershipEvent =
  /** An endpoint sent an IGMP or MLD message, which may be invalid. */
  | ({ readonly kind: 'membershipReport'; readonly frame: Uint8Array } & MemberPort)
  /** A port's memberships end. Every thread sends this event, after its last report of the port. */
  | { readonly kind: 'membershipsEnded'; readonly portId: number };
