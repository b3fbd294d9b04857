import type { Random } from '../core/capabilities.ts';
import type { RoundTripOf } from '../core/distance.ts';
import { utf8Bytes } from './bytes.ts';
import { type GossipTuning, LAN_TUNING } from './config.ts';
import type { EndpointRecord } from './endpoints/endpoint-record.ts';
import { NODE_NAME_BYTES_MAX } from './field-reader.ts';
import type { Member } from './member.ts';
import { addressBytes, type PeerAddress } from './peer-address.ts';
import type { GossipCipher } from './sealing.ts';

/**
 * Gossip protocol versions that weft nodes advertise. For memberlist's protocol, weft supports 1 to
 * 5 and speaks 2, like memberlist itself. For serf's (delegate) protocol, weft supports 2 to 5 and
 * speaks 5, which serf agents require.
 */
export const PROTOCOL_VERSIONS: Uint8Array = Uint8Array.of(1, 5, 2, 2, 5, 5);

export interface GossipConfig extends PeerAddress {
  /** Node name of 1 to 255 bytes of UTF-8, unique in the cluster. */
  readonly name: string;
  /** Number that increases with every restart, such as the start time since the epoch. */
  readonly generation: number;
  /** Serf tags to advertise in addition to `role=weft`. */
  readonly tags?: ReadonlyMap<string, string>;
  /** Cluster label of at most 255 bytes, empty by default. Packets with another are dropped. */
  readonly label?: string;
  /** True if outgoing gossip messages are compressed. Defaults to true, as in memberlist. */
  readonly compression?: boolean;
  readonly tuning?: Partial<GossipTuning>;
}

/**
 * Deduplicates equal member objects and endpoint records across the gossip instances of one
 * process. Saves memory in simulations, where thousands of nodes hold nearly the same state.
 */
export interface Sharing {
  /** Returns the member, or an equal object that other nodes already share. */
  member(member: Member): Member;
  /** Returns the record, or an equal shared object. The result must not be modified. */
  record(record: EndpointRecord): EndpointRecord;
}

/** Members and endpoint records that one node knows, to initialize other nodes. */
export interface GossipSnapshot {
  readonly members: readonly Member[];
  readonly records: readonly EndpointRecord[];
}

export interface GossipDeps {
  /** Source of randomness for peer selection, timing and nonces. */
  readonly random: Random;
  /** Cipher for gossip encryption. Without a cipher, setting gossip keys fails. */
  readonly cipher?: GossipCipher;
  /** Wall clock that measures the propagation delay of endpoint changes. Constant 0 by default. */
  readonly epochMs?: () => number;
  /** Round-trip time to a member, which lengthens the timeouts of its probes. 0 by default. */
  readonly roundTripOf?: RoundTripOf | undefined;
  readonly sharing?: Sharing;
}

/**
 * Gossip timing for distant nodes: memberlist's `DefaultWANConfig` (config.go), which serf uses
 * with `-profile=wan`. Intervals that memberlist lacks are lengthened similarly.
 */
export const WAN_TUNING: GossipTuning = {
  ...LAN_TUNING,
  streamTimeoutMs: 30_000,
  suspicionMult: 6,
  pushPullIntervalMs: 60_000,
  probeTimeoutMs: 3_000,
  probeIntervalMs: 5_000,
  gossipNodes: 4,
  gossipIntervalMs: 500,
  gossipToTheDeadMs: 60_000,
  reconnectIntervalMs: 15_000,
  joinRetryMs: 5_000,
  leaveTimeoutMs: 15_000,
  summaryIntervalMs: 2_500,
  tombstoneMs: 120_000,
  departedRecordMs: 120_000,
};

/** Timing on one host: memberlist's `DefaultLocalConfig`, or serf's `-profile=local`. */
export const LOCAL_TUNING: GossipTuning = {
  ...LAN_TUNING,
  streamTimeoutMs: 1_000,
  indirectChecks: 1,
  retransmitMult: 2,
  suspicionMult: 3,
  pushPullIntervalMs: 15_000,
  probeTimeoutMs: 200,
  probeIntervalMs: 1_000,
  gossipIntervalMs: 100,
  gossipToTheDeadMs: 15_000,
  joinRetryMs: 1_000,
};

/** Name of a gossip timing profile, as in serf's `-profile` option. */
export type ProfileName = 'lan' | 'wan' | 'local';

export const PROFILE_TUNINGS: Readonly<Record<ProfileName, GossipTuning>> = {
  lan: LAN_TUNING,
  wan: WAN_TUNING,
  local: LOCAL_TUNING,
};

export function checkConfig({ name, generation, ...peer }: GossipConfig): void {
  const nameBytes = utf8Bytes(name).length;
  if (nameBytes === 0 || nameBytes > NODE_NAME_BYTES_MAX) {
    throw new RangeError(
      `Cannot use a node name of ${nameBytes} bytes: expected 1 to ${NODE_NAME_BYTES_MAX}`,
    );
  }
  if (!Number.isSafeInteger(generation) || generation < 0) {
    throw new RangeError(`Cannot use generation ${generation}: expected an integer of 0 or more`);
  }
  checkAddress(peer);
}

export function checkAddress({ address, port }: PeerAddress): void {
  addressBytes(address);
  if (!Number.isInteger(port) || port < 1 || port > 0xffff) {
    throw new RangeError(`Cannot use port ${port}: expected an integer in [1, 65535]`);
  }
}
