import { invariant } from '../core/invariant.ts';

/**
 * Parameters of the gossip protocol. Names and defaults follow memberlist's `DefaultLANConfig`
 * (config.go) unless noted. All nodes of a cluster should use the same values.
 */
export interface GossipTuning {
  /**
   * Interval between SWIM probes. A shorter interval detects failures sooner and costs more
   * packets.
   */
  readonly probeIntervalMs: number;
  /**
   * Timeout for the ack to a direct SWIM ping. After the timeout, other members are asked to ping
   * indirectly.
   */
  readonly probeTimeoutMs: number;
  /** Number of members that are asked to send an indirect ping. */
  readonly indirectChecks: number;
  /**
   * Retransmit factor: each broadcast is sent `retransmitMult * ceil(log10(members + 1))` times.
   */
  readonly retransmitMult: number;
  /**
   * Suspicion factor: the minimum suspicion timeout is `suspicionMult * log10(members) *
   * probeIntervalMs`.
   */
  readonly suspicionMult: number;
  /**
   * Ratio of the maximum suspicion timeout to the minimum. The maximum applies until another member
   * confirms the suspicion (Lifeguard).
   */
  readonly suspicionMaxTimeoutMult: number;
  /**
   * True if a ping to a suspect carries the suspicion, so that the suspect can refute it
   * (Lifeguard's buddy system). Only weft has this option.
   */
  readonly buddySystem: boolean;
  /**
   * Exclusive upper bound of Lifeguard's local health score. A higher score means worse health and
   * longer probe timeouts.
   */
  readonly awarenessMaxMultiplier: number;
  /** Interval between push/pulls with a random member. Grows with log2(members / 32). */
  readonly pushPullIntervalMs: number;
  /** Number of members that receive queued broadcasts in each gossip interval. */
  readonly gossipNodes: number;
  readonly gossipIntervalMs: number;
  /**
   * Period in which a dead member still receives gossip and can refute. The member is then reaped.
   */
  readonly gossipToTheDeadMs: number;
  /** Delay before another address may take over a dead member's name. 0 means never. */
  readonly deadNodeReclaimMs: number;
  /** Maximum UDP payload size of an outgoing gossip packet (memberlist `UDPBufferSize`). */
  readonly packetBytesMax: number;
  /**
   * Timeout for a whole gossip exchange over TCP, such as a push/pull (memberlist `TCPTimeout`).
   */
  readonly streamTimeoutMs: number;
  /** True if a failed UDP ping falls back to TCP (the inverse of `DisableTcpPings`). */
  readonly streamPings: boolean;
  /** Interval between attempts to reach a failed member or a lost seed. serf uses 30 s. */
  readonly reconnectIntervalMs: number;
  /**
   * Period for which a failed member is remembered for reconnect attempts (serf
   * `ReconnectTimeout`).
   */
  readonly reconnectTimeoutMs: number;
  /**
   * Interval between join attempts to all seeds while no other member is known. Specific to weft.
   */
  readonly joinRetryMs: number;
  /** Timeout for broadcasting that this node leaves the cluster (serf `BroadcastTimeout`). */
  readonly leaveTimeoutMs: number;
  /**
   * Interval between anti-entropy rounds, which send the endpoint table's root hash to random
   * members. Specific to weft.
   */
  readonly summaryIntervalMs: number;
  /**
   * Retention time of a deleted endpoint's tombstone. A peer that lags further behind receives all
   * endpoints of the affected node again.
   */
  readonly tombstoneMs: number;
  /**
   * Retention time of the endpoints of a node that has left or was never a gossip member. Specific
   * to weft.
   */
  readonly departedRecordMs: number;
  /**
   * Maximum number of known members. Alive messages about further members are dropped. Specific to
   * weft.
   */
  readonly membersMax: number;
  /**
   * Maximum number of queued gossip broadcasts (serf `MaxQueueDepth`). A full queue drops the
   * broadcast with the most transmissions.
   */
  readonly queueMax: number;
}

/** Default gossip tuning for a LAN with up to a few thousand nodes. */
export const LAN_TUNING: GossipTuning = {
  probeIntervalMs: 1_000,
  probeTimeoutMs: 500,
  indirectChecks: 3,
  retransmitMult: 4,
  suspicionMult: 4,
  suspicionMaxTimeoutMult: 6,
  buddySystem: true,
  awarenessMaxMultiplier: 8,
  pushPullIntervalMs: 30_000,
  gossipNodes: 3,
  gossipIntervalMs: 200,
  gossipToTheDeadMs: 30_000,
  deadNodeReclaimMs: 0,
  packetBytesMax: 1_400,
  streamTimeoutMs: 10_000,
  streamPings: true,
  reconnectIntervalMs: 5_000,
  reconnectTimeoutMs: 24 * 3_600_000,
  joinRetryMs: 2_000,
  leaveTimeoutMs: 5_000,
  summaryIntervalMs: 1_000,
  tombstoneMs: 60_000,
  departedRecordMs: 60_000,
  membersMax: 4_096,
  queueMax: 4_096,
};

/**
 * Checks that the gossip intervals, timeouts and size limits are in range and consistent with each
 * other.
 *
 * @throws {Error} if a setting violates a constraint
 */
export function checkTuning(tuning: GossipTuning): void {
  const { probeIntervalMs, probeTimeoutMs, gossipIntervalMs } = tuning;
  for (const [name, value] of Object.entries(tuning)) {
    const valid = typeof value === 'boolean' || (Number.isFinite(value) && value >= 0);
    invariant(valid, `gossip tuning "${name}" is not a number of 0 or more`);
  }
  invariant(gossipIntervalMs > 0, 'the gossip interval is not above 0');
  invariant(probeTimeoutMs < probeIntervalMs, 'a direct ping ends before its probe does');
  invariant(gossipIntervalMs * 2 <= probeTimeoutMs, 'two gossip intervals fit in a ping timeout');
  invariant(tuning.suspicionMult >= 1, 'a suspect has a probe interval or more to refute');
  invariant(tuning.suspicionMaxTimeoutMult >= 1, 'the longest suspicion is not below the shortest');
  invariant(tuning.awarenessMaxMultiplier >= 1, 'the health score has room for 0');
  invariant(
    tuning.gossipNodes >= 1 && tuning.retransmitMult >= 1,
    'broadcasts are sent at least once',
  );
  invariant(
    tuning.packetBytesMax >= 1_000,
    'a packet holds an alive message with 512 bytes of meta',
  );
  invariant(tuning.packetBytesMax <= 65_507, 'a packet fits in a UDP datagram');
  invariant(tuning.membersMax >= 2 && tuning.queueMax >= 1, 'a peer and a broadcast have room');
}

/**
 * Returns the number of times to send each broadcast (memberlist `retransmitLimit`).
 *
 * @param members - Number of known members, including this node.
 */
export function retransmitLimit(retransmitMult: number, members: number): number {
  return retransmitMult * Math.ceil(Math.log10(members + 1));
}

/** Returns the push/pull interval for a cluster of `members` (memberlist `pushPullScale`). */
export function scaledPushPullMs(intervalMs: number, members: number): number {
  const SCALE_THRESHOLD = 32;
  if (members <= SCALE_THRESHOLD) return intervalMs;
  return (Math.ceil(Math.log2(members / SCALE_THRESHOLD)) + 1) * intervalMs;
}
