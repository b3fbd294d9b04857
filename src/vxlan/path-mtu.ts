import type { Random } from '../core/capabilities.ts';
import { outerHeaderBytes } from './overhead.ts';
import { PROBE_HEADER_BYTES } from './path-probe.ts';
import { PathQuality } from './path-quality.ts';

// Datagram packetization layer path MTU discovery (RFC 8899). All sizes are outer IP packet sizes
// in bytes.

/**
 * Base PMTU, used after a black hole is detected (BASE_PLPMTU of RFC 8899). Every IPv6 path and
 * nearly every IPv4 path carries this size.
 */
const BASE_MTU_BYTES = 1280;
/**
 * Minimum PMTU over IPv4 (RFC 1122), used when even 1280-byte probes are lost. The IPv6 PMTU never
 * goes below 1280.
 */
const FLOOR_MTU_IPV4_BYTES = 576;
/** Maximum size of a PMTU probe's IP packet. */
const IP_PACKET_BYTES_MAX = 65_535;
/**
 * Maximum consecutive lost PMTU probes before a packet size counts as too large, or a peer as
 * unresponsive.
 */
const MAX_PROBES = 3;
/** Delay before sizes above the current PMTU are probed again (PMTU_RAISE_TIMER of RFC 8899). */
const RAISE_MS = 600_000;
/**
 * Interval between probes during a PMTU search, and between the first probes to an unresponsive
 * peer.
 */
const SEARCH_INTERVAL_MS = 1_000;
/**
 * Intervals between confirmations of the current PMTU, and between probes to an unresponsive peer.
 */
const CONFIRM_INTERVAL_MS = 7_500;
const SILENT_INTERVAL_MS = 10_000;
/**
 * Relative jitter of all PMTU probe intervals, so that a thousand peers are not probed
 * simultaneously.
 */
const JITTER = 1 / 3;
/**
 * Maximum number of minimum-size PMTU probes remembered for matching late replies. Covers a minute
 * without replies.
 */
const PULSES_KEPT = 12;
/**
 * Maximum number of unanswered minimum-size PMTU probes to a new peer that do not count as packet
 * loss. This grace period lasts about 20 s.
 */
const GRACE_PULSES = 4;

/**
 * State of path MTU discovery for one peer:
 * - `unanswered`: the peer has not replied recently, or cannot reply (an old agent or a kernel
 *   VTEP)
 * - `confirming`: probing the current PMTU in quick succession
 * - `searching`: probing larger sizes
 * - `complete`: no larger size passes; the PMTU is confirmed periodically
 * - `error`: even the base size does not pass (IPv4 only)
 */
export type PathState = 'unanswered' | 'confirming' | 'searching' | 'complete' | 'error';

/** PMTU probe that the caller must send. */
export interface ProbeOrder {
  readonly sequence: number;
  readonly nonce: bigint;
  /** UDP payload length of the PMTU probe, in bytes. */
  readonly sizeBytes: number;
}

export interface PathMtuOptions {
  /** MTU of the route to the peer, in bytes. */
  readonly linkMtuBytes: number;
  /** True if the underlay is IPv6. */
  readonly ipv6: boolean;
}

/** PMTU probe that was sent, kept for matching its reply. */
interface Sent {
  readonly nonce: bigint;
  readonly sizeBytes: number;
  isAnswered: boolean;
  /**
   * Serial number of this probe's entry in the loss history of {@link PathQuality}. Set only for
   * minimum-size probes.
   */
  outcome?: number;
}

/**
 * One PMTU probing attempt: a probe of the size under test (`target`), directly followed by a
 * minimum-size probe (`pulse`). If the small probe is lost too, the attempt proves nothing about
 * the size.
 */
interface Attempt {
  readonly startedMs: number;
  deadlineMs: number;
  readonly pulse: Sent;
  readonly target: Sent | undefined;
}

/**
 * State machine that discovers and monitors the PMTU to one peer without relying on ICMP (RFC
 * 8899). It performs no I/O: {@link PathMtu.tick} returns the probes to send.
 *
 * Until the peer replies, the PMTU is assumed to equal the link MTU.
 */
export class PathMtu {
  readonly quality: PathQuality = new PathQuality();
  readonly #random: Random;
  readonly #maxBytes: number;
  readonly #baseBytes: number;
  readonly #floorBytes: number;
  readonly #headerBytes: number;
  #state: PathState = 'unanswered';
  #mtuBytes: number;
  /** Smallest size known to exceed the PMTU. */
  #failsBytes: number;
  /** Packet size that the PMTU search is currently probing. */
  #candidateBytes = 0;
  /**
   * Number of failed PMTU probes at the current size, and number of consecutive probing attempts
   * without any reply.
   */
  #failures = 0;
  #silences = 0;
  #attempt: Attempt | undefined;
  #nextMs: number;
  #raiseMs = Number.POSITIVE_INFINITY;
  #sequence = 0;
  /** Recent minimum-size PMTU probes, newest first. The list is BOUNDED by {@link PULSES_KEPT}. */
  #pulses: readonly Sent[] = [];

  /**
   * @param nowMs - Current time, on the same clock as the `nowMs` of all methods. The first PMTU
   *   probe is due immediately.
   */
  constructor(random: Random, options: PathMtuOptions, nowMs: number) {
    this.#random = random;
    this.#maxBytes = Math.min(options.linkMtuBytes, IP_PACKET_BYTES_MAX);
    this.#baseBytes = Math.min(BASE_MTU_BYTES, this.#maxBytes);
    this.#floorBytes = options.ipv6
      ? this.#baseBytes
      : Math.min(FLOOR_MTU_IPV4_BYTES, this.#maxBytes);
    this.#headerBytes = outerHeaderBytes(options.ipv6);
    this.#mtuBytes = this.#maxBytes;
    this.#failsBytes = this.#maxBytes + 1;
    this.#nextMs = nowMs;
  }

  /** Current PMTU: the maximum size of an outer packet to the peer. */
  get mtuBytes(): number {
    return this.#mtuBytes;
  }

  get state(): PathState {
    return this.#state;
  }

  /** Time at which {@link PathMtu.tick} must be called next. */
  get dueMs(): number {
    return this.#attempt?.deadlineMs ?? this.#nextMs;
  }

  /** True if the PMTU search is complete and the next probe only reconfirms the current PMTU. */
  get isSettled(): boolean {
    return this.#state === 'complete' && this.#attempt === undefined && this.#silences === 0;
  }

  /**
   * Evaluates PMTU probes that have timed out, and returns the next probes to send if they are due.
   */
  tick(nowMs: number): ProbeOrder[] {
    if (this.#attempt !== undefined && nowMs >= this.#attempt.deadlineMs) this.#evaluate(nowMs);
    if (this.#attempt !== undefined || nowMs < this.#nextMs) return [];
    return this.#begin(nowMs);
  }

  /**
   * Processes a probe reply from the peer. Ignores replies that match no outstanding probe.
   *
   * @param sizeBytes - UDP payload length that the peer reports having received.
   * @param rttUs - Round-trip time in microseconds.
   */
  answered(nonce: bigint, sizeBytes: number, rttUs: number, nowMs: number): void {
    const pulse = this.#pulses.find((sent) => sent.nonce === nonce && !sent.isAnswered);
    if (pulse !== undefined) this.#pulseAnswered(pulse, rttUs, nowMs);
    const target = this.#attempt?.target;
    if (target?.nonce === nonce && target.sizeBytes === sizeBytes) target.isAnswered = true;
    const { target: targetProbe, pulse: pulseProbe } = this.#attempt ?? {};
    if (pulseProbe?.isAnswered && (targetProbe === undefined || targetProbe.isAnswered))
      this.#evaluate(nowMs);
  }

  /**
   * Processes a "packet too big" signal from the kernel or from ICMP (RFC 8899 section 4.6.2).
   *
   * @param limitBytes - Reported MTU, if any.
   */
  tooBig(limitBytes: number | undefined, nowMs: number): void {
    const isLower = limitBytes !== undefined && limitBytes < this.#mtuBytes;
    if (isLower) {
      this.#mtuBytes = Math.max(limitBytes, this.#floorBytes);
      this.#failsBytes = this.#mtuBytes + 1;
      this.#raiseMs = nowMs + RAISE_MS;
    }
    if (this.#state === 'unanswered') return;
    if (isLower || this.#state !== 'confirming') this.#confirm(nowMs);
  }

  #begin(nowMs: number): ProbeOrder[] {
    if (nowMs >= this.#raiseMs) this.#raise(nowMs);
    const size = this.#state === 'searching' ? this.#candidateBytes : this.#mtuBytes;
    const target =
      this.#state === 'unanswered' ? undefined : this.#makeProbe(size - this.#headerBytes);
    const pulse = this.#makeProbe(PROBE_HEADER_BYTES);
    this.#pulses = [pulse, ...this.#pulses].slice(0, PULSES_KEPT);
    const deadlineMs = nowMs + this.quality.timeoutMs;
    this.#attempt = { startedMs: nowMs, deadlineMs, pulse, target };
    const probes = target === undefined ? [pulse] : [target, pulse];
    return probes.map(({ nonce, sizeBytes }) => {
      this.#sequence = (this.#sequence + 1) >>> 0;
      return { sequence: this.#sequence, nonce, sizeBytes };
    });
  }

  #makeProbe(sizeBytes: number): Sent {
    const bytes = this.#random.bytes(8);
    const nonce = new DataView(bytes.buffer, bytes.byteOffset).getBigUint64(0);
    return { nonce, sizeBytes, isAnswered: false };
  }

  #pulseAnswered(pulse: Sent, rttUs: number, nowMs: number): void {
    pulse.isAnswered = true;
    this.quality.measured(rttUs);
    if (pulse.outcome !== undefined) this.quality.arrivedLate(pulse.outcome);
    const attempt = this.#attempt;
    if (attempt?.pulse === pulse) {
      // Shorten the wait for the large PMTU probe's reply. The small probe that was sent after it
      // has already been answered.
      const soon = attempt.startedMs + this.quality.timeoutMs;
      attempt.deadlineMs = Math.max(nowMs, Math.min(attempt.deadlineMs, soon));
    } else if (this.#state === 'unanswered') {
      this.#confirm(nowMs); // Even a late probe reply shows that the peer responds.
    }
  }

  /**
   * Evaluates the current PMTU probing attempt after all replies have arrived or its deadline has
   * passed.
   */
  #evaluate(nowMs: number): void {
    const attempt = this.#attempt;
    if (attempt === undefined) return;
    this.#attempt = undefined;
    const { pulse, target } = attempt;
    const isNewPeer = this.quality.roundTrips === undefined && this.#silences < GRACE_PULSES;
    if (!isNewPeer) pulse.outcome = this.quality.decided(!pulse.isAnswered);
    if (target?.isAnswered) this.#passed(nowMs, attempt.startedMs);
    else if (!pulse.isAnswered) this.#noReply(nowMs, attempt.startedMs);
    else if (target === undefined) this.#confirm(nowMs);
    else this.#failed(nowMs, attempt.startedMs);
  }

  #passed(nowMs: number, startedMs: number): void {
    this.#silences = 0;
    this.#failures = 0;
    if (this.#state === 'searching') this.#mtuBytes = this.#candidateBytes;
    if (this.#state === 'complete') this.#nextMs = startedMs + this.#jittered(CONFIRM_INTERVAL_MS);
    else this.#search(nowMs, startedMs);
  }

  /** Schedules the next packet size to probe, or completes the PMTU search. */
  #search(nowMs: number, startedMs: number): void {
    const bracket = { passes: this.#mtuBytes, fails: this.#failsBytes };
    const next = nextProbeBytes(bracket, this.#maxBytes);
    if (next !== undefined) {
      const wait = this.#state === 'searching' ? this.#jittered(SEARCH_INTERVAL_MS) : 0;
      this.#state = 'searching';
      this.#candidateBytes = next;
      this.#nextMs = startedMs + wait;
      return;
    }
    this.#state = 'complete';
    this.#raiseMs = this.#mtuBytes < this.#maxBytes ? nowMs + RAISE_MS : Number.POSITIVE_INFINITY;
    this.#nextMs = startedMs + this.#jittered(CONFIRM_INTERVAL_MS);
  }

  /**
   * Handles a PMTU probing attempt in which the peer answered the minimum-size probe but not the
   * large probe.
   */
  #failed(nowMs: number, startedMs: number): void {
    this.#silences = 0;
    this.#failures += 1;
    if (this.#state === 'searching') {
      this.#nextMs = startedMs + this.#jittered(SEARCH_INTERVAL_MS);
      if (this.#failures < MAX_PROBES) return;
      this.#failures = 0;
      this.#failsBytes = this.#candidateBytes;
      this.#search(nowMs, startedMs);
      return;
    }
    this.#nextMs = nowMs;
    if (this.#state === 'complete') this.#state = 'confirming';
    if (this.#failures < MAX_PROBES) return;
    this.#failures = 0;
    this.#shrink(startedMs);
  }

  /**
   * Lowers the PMTU after the current size stopped passing: a black hole (RFC 8899 section 4.3).
   */
  #shrink(startedMs: number): void {
    this.#failsBytes = this.#mtuBytes;
    if (this.#mtuBytes > this.#baseBytes) {
      this.#mtuBytes = this.#baseBytes;
      return;
    }
    if (this.#mtuBytes === this.#floorBytes) {
      this.#nextMs = startedMs + this.#jittered(CONFIRM_INTERVAL_MS);
    }
    this.#mtuBytes = this.#floorBytes;
    this.#state = 'error';
  }

  /**
   * Handles a probing attempt in which even the minimum-size probe got no reply, which proves
   * nothing about the PMTU.
   */
  #noReply(nowMs: number, startedMs: number): void {
    this.#silences += 1;
    const isSilent = this.#silences >= MAX_PROBES;
    if (isSilent) this.#state = 'unanswered';
    if (this.#state === 'confirming' || this.#state === 'complete') this.#nextMs = nowMs;
    else {
      const interval = isSilent ? SILENT_INTERVAL_MS : SEARCH_INTERVAL_MS;
      this.#nextMs = startedMs + this.#jittered(interval);
    }
  }

  /** Schedules an immediate probe of the current PMTU. */
  #confirm(nowMs: number): void {
    this.#state = 'confirming';
    this.#attempt = undefined;
    this.#failures = 0;
    this.#silences = 0;
    this.#nextMs = nowMs;
  }

  /** Allows sizes above the current PMTU to be probed again, because routes change. */
  #raise(nowMs: number): void {
    this.#raiseMs = Number.POSITIVE_INFINITY;
    this.#failsBytes = this.#maxBytes + 1;
    // Without probe replies, only the link MTU and ICMP errors can limit the PMTU.
    if (this.#state === 'unanswered') this.#mtuBytes = this.#maxBytes;
    else if (this.#state === 'complete') this.#search(nowMs, nowMs);
  }

  #jittered(intervalMs: number): number {
    return intervalMs * (1 + JITTER * (2 * this.#random.next() - 1));
  }
}

/**
 * Common link MTUs in ascending order, from RFC 1191 section 7.1 and from current tunnels and
 * clouds.
 */
const COMMON_MTUS: readonly number[] = [
  576, 1006, 1200, 1280, 1320, 1360, 1380, 1400, 1420, 1440, 1450, 1460, 1472, 1480, 1492, 1500,
  2002, 4352, 8166, 8500, 8896, 8950, 9000, 9216, 16_384, 32_000, 65_535,
];
/**
 * Resolution of the PMTU search. It ends when the passing and failing sizes differ by at most this
 * many bytes.
 */
const GAP_BYTES = 8;

/**
 * Known bounds of a PMTU. Size `passes` reaches the peer. Size `fails` does not, or exceeds the
 * link MTU.
 */
export interface MtuBracket {
  readonly passes: number;
  readonly fails: number;
}

/**
 * Returns the next packet size for the PMTU search; RFC 8899 section 5.3.1 leaves the algorithm
 * open. Tries the link MTU first, then bisects the common MTUs, then bisects the remaining range.
 *
 * @param bracket - Known bounds, as outer IP packet sizes in bytes.
 * @param maxBytes - Link MTU.
 * @returns undefined if the search is complete
 */
export function nextProbeBytes(bracket: MtuBracket, maxBytes: number): number | undefined {
  const { passes, fails } = bracket;
  if (passes >= maxBytes) return undefined;
  if (fails > maxBytes) return maxBytes;
  const common = COMMON_MTUS.filter((size) => size > passes && size < fails);
  if (common.length > 0) return common[common.length >> 1];
  return fails - passes <= GAP_BYTES ? undefined : (passes + fails) >> 1;
}
