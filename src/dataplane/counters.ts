/** Reasons for a drop, with one counter each. The recorder keeps their indexes, so add only at the end. */
export const DROP_REASONS = [
  // Reasons for dropping a frame from a switch port or a VTEP.
  'runt',
  'bad-ipv4',
  'bad-ipv6',
  'bad-l4',
  'bad-offload',
  'multicast',
  'unsupported-ethertype',
  'arp-malformed',
  'arp-unknown',
  'nd-malformed',
  'nd-unknown',
  'neighbor-limited',
  'spoofed',
  'spoofed-vtep',
  'unknown-destination',
  'no-route',
  // Reasons for drops in the routing mesh.
  'no-backend',
  'backend-gone',
  'fragment-without-first',
  'unsupported-protocol',
  'no-flow',
  'no-port',
  // Reasons for dropping a datagram to or from the underlay.
  'unknown-vtep',
  'not-vxlan',
  'unknown-vni',
  'not-local',
  'send-failed',
  'too-big',
  // Reasons for dropping traffic of encrypted networks.
  'no-session',
  'queue-full',
  'not-encrypted',
  'unknown-session',
  'bad-auth',
  'replay',
  'handshake-flood',
  // Reasons for a failed write to a switch port.
  'port-down',
  'port-write-failed',
  // Reasons for drops by traffic rules.
  'rule',
  'rule-pending',
  // Reasons for drops on networks with multicast.
  'no-members',
  'multicast-limited',
  'report-limited',
  // Reason for dropping a SYN instead of holding it.
  'hold-limited',
  // Reason for dropping a SYN that has waited in a queue too long, or with its retransmissions.
  'stale-syn',
  // Reason for dropping a packet that needs NAT while open connections fill the table.
  'table-full',
  // Reason for dropping the pieces of an encrypted message that lacks one.
  'incomplete-message',
  // Reasons for dropping the surplus of a flood of DNS queries or SYNs.
  'query-limited',
  'syn-limited',
] as const;
export type DropReason = (typeof DROP_REASONS)[number];

/**
 * Names of the data plane's traffic counters. A superframe counts as one frame, except on the fast
 * path. Datagrams are counted as they appear on the wire.
 */
export const TRAFFIC_COUNTERS = [
  'port-frames-in',
  'port-bytes-in',
  'port-frames-out',
  'port-bytes-out',
  'underlay-datagrams-in',
  'underlay-bytes-in',
  'underlay-datagrams-out',
  'underlay-bytes-out',
  'underlay-receives',
  'underlay-sends',
  'arp-replies',
  'nd-replies',
  'echo-replies',
  'tcp-resets',
  'too-big-answers',
  'unreachable-answers',
  'taken-ports',
  'retried-syns',
  'connection-probes',
  'flows-evicted',
  'untracked-packets',
  'wakeups',
  'fast-path-packets',
  'fast-path-bytes',
  'fast-path-misses',
  'fast-path-full',
  'multicast-port-copies',
  'multicast-peer-copies',
] as const;
export type TrafficCounter = (typeof TRAFFIC_COUNTERS)[number];

const COUNTERS = TRAFFIC_COUNTERS.length + DROP_REASONS.length;
/** Number of counters per thread, rounded up to whole cache lines to avoid false sharing. */
const STRIDE = Math.ceil(COUNTERS / 8) * 8;

export function makeCounterMemory(threads: number): SharedArrayBuffer {
  return new SharedArrayBuffer(threads * STRIDE * 8);
}

/** Returns a reason's counter index, so that the packet loop handles only small integers. */
export function dropIndex(reason: DropReason): number {
  return DROP_REASONS.indexOf(reason);
}

export function trafficIndex(counter: TrafficCounter): number {
  return TRAFFIC_COUNTERS.indexOf(counter);
}

/**
 * Data plane counters in shared memory, written by packet threads and read by the control thread.
 * Doubles hold integers exactly up to 2^53 and are written without tearing. Each thread has its own
 * counters, so no atomics are needed.
 */
export class Counters {
  /** Traffic and drop counters of this packet thread. */
  readonly #own: Float64Array;
  /** Traffic and drop counters of all packet threads. */
  readonly #all: Float64Array;

  /** Updates the counters of `thread`, in memory from {@link makeCounterMemory}. */
  constructor(memory: SharedArrayBuffer = makeCounterMemory(1), thread = 0) {
    this.#all = new Float64Array(memory);
    this.#own = this.#all.subarray(thread * STRIDE, (thread + 1) * STRIDE);
  }

  /** Adds `amount` to a traffic counter. `index` comes from {@link trafficIndex}. */
  add(index: number, amount: number): void {
    this.#own[index] = (this.#own[index] ?? 0) + amount;
  }

  /** Sets a traffic counter to an absolute value instead of incrementing it. */
  set(index: number, value: number): void {
    this.#own[index] = value;
  }

  /** Counts one dropped packet. `index` identifies the reason and comes from {@link dropIndex}. */
  drop(index: number): void {
    this.add(TRAFFIC_COUNTERS.length + index, 1);
  }

  dropMany(index: number, drops: number): void {
    this.add(TRAFFIC_COUNTERS.length + index, drops);
  }

  /** Returns all traffic counters by name, summed over all threads. */
  traffic(): Record<TrafficCounter, number> {
    return this.#sums(TRAFFIC_COUNTERS, 0);
  }

  /** Returns all drop counters by reason, summed over all threads. */
  drops(): Record<DropReason, number> {
    return this.#sums(DROP_REASONS, TRAFFIC_COUNTERS.length);
  }

  /** Returns each thread's value of one traffic counter. */
  byThread(counter: TrafficCounter): readonly number[] {
    const rows: number[] = [];
    for (let at = trafficIndex(counter); at < this.#all.length; at += STRIDE) {
      rows.push(this.#all[at] ?? 0);
    }
    return rows;
  }

  #sums<Name extends string>(names: readonly Name[], offset: number): Record<Name, number> {
    const sums = Object.fromEntries(names.map((name) => [name, 0])) as Record<Name, number>;
    for (let row = 0; row < this.#all.length; row += STRIDE) {
      for (const [index, name] of names.entries()) {
        sums[name] += this.#all[row + offset + index] ?? 0;
      }
    }
    return sums;
  }
}
