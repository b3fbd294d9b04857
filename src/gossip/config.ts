import { invariant } from '../core/invariant.ts';

/**
 * Parameters of the gossip protocol. Names and defaults follow memberlist's `DefaultLANConfig`
 * (config.go) unless noted. All nodes of a cluster should use the same values.
 */
export interface GossipTuning {
  /** A shorter interval detects failures sooner and costs more packets. */
  readonly probeIntervalMs: number;
  /** Timeout of a direct ping, after which other members are asked to ping indirectly. */
  readonly probeTimeoutMs: number;
  readonly indirectChecks: number;
  /** Each broadcast is sent `retransmitMult * ceil(log10(members + 1))` times. */
  readonly retransmitMult: number;
  /** The minimum suspicion timeout is `suspicionMult * log10(members) * probeIntervalMs`. */
  readonly suspicionMult: number;
  /** Ratio of the timeout of an unconfirmed suspicion to the minimum timeout (Lifeguard). */
  readonly suspicionMaxTimeoutMult: number;
  /** True if a ping tells a suspect of the suspicion (Lifeguard). Only weft has this option. */
  readonly buddySystem: boolean;
  /** Exclusive upper bound of Lifeguard's health score, which lengthens probe timeouts. */
  readonly awarenessMaxMultiplier: number;
  /** Interval between push/pulls with a random member. Grows with log2(members / 32). */
  readonly pushPullIntervalMs: number;
  /** Number of members that receive queued broadcasts in each gossip interval. */
  readonly gossipNodes: number;
  readonly gossipIntervalMs: number;
  /** Period in which a dead member still receives gossip and can refute, before it is reaped. */
  readonly gossipToTheDeadMs: number;
  /** Delay before another address may take over a dead member's name. 0 means never. */
  readonly deadNodeReclaimMs: number;
  /**
   * Maximum UDP payload size of an outgoing gossip packet. The default fits IPv6's minimum MTU of
   * 1280, and so any tunnel. memberlist has 1400 (`UDPBufferSize`), and receives every size.
   */
  readonly packetBytesMax: number;
  /** Timeout for a whole exchange over TCP, such as a push/pull (memberlist `TCPTimeout`). */
  readonly streamTimeoutMs: number;
  /** True if a failed UDP ping falls back to TCP (the inverse of `DisableTcpPings`). */
  readonly streamPings: boolean;
  /** Interval between attempts to reach a failed member or a lost seed. serf uses 30 s. */
  readonly reconnectIntervalMs: number;
  /** Period for which a failed member is remembered for reconnects (serf `ReconnectTimeout`). */
  readonly reconnectTimeoutMs: number;
  /** Interval between attempts to join all seeds while no member is known. Specific to weft. */
  readonly joinRetryMs: number;
  /** Timeout for broadcasting that this node leaves the cluster (serf `BroadcastTimeout`). */
  readonly leaveTimeoutMs: number;
  /** Interval between anti-entropy rounds of the endpoint table. Specific to weft. */
  readonly summaryIntervalMs: number;
  /** Retention time of a tombstone. A peer that lags further receives the whole record again. */
  readonly tombstoneMs: number;
  /** Retention time of the endpoints of a node that left or never joined. Specific to weft. */
  readonly departedRecordMs: number;
  /** Alive messages about further members are dropped. Specific to weft. */
  readonly membersMax: number;
  /** Maximum number of queued broadcasts (serf `MaxQueueDepth`). */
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
  packetBytesMax: 1_232,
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

/** Throws unless the settings are in range and consistent with each other. */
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

/** Computes memberlist's `retransmitLimit`. `members` includes this node. */
export function retransmitLimit(retransmitMult: number, members: number): number {
  return retransmitMult * Math.ceil(Math.log10(members + 1));
}

/** Returns the push/pull interval for a cluster of `members` (memberlist `pushPullScale`). */
export function scaledPushPullMs(intervalMs: number, members: number): number {
  const SCALE_THRESHOLD = 32;
  if (members <= SCALE_THRESHOLD) return intervalMs;
  return (Math.ceil(Math.log2(members / SCALE_THRESHOLD)) + 1) * intervalMs;
}
