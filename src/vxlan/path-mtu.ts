import type { Random } from '../core/capabilities.ts';
import { outerHeaderBytes } from './overhead.ts';
import { PROBE_HEADER_BYTES } from './path-probe.ts';
import { PathQuality } from './path-quality.ts';

// Datagram packetization layer PMTU discovery (RFC 8899). All sizes are of outer IP packets.

/** Size after a black hole (BASE_PLPMTU). Every IPv6 path and nearly every IPv4 path carries it. */
const BASE_MTU_BYTES = 1280;
/** Minimum PMTU over IPv4 (RFC 1122), used when even 1280-byte probes are lost. */
const FLOOR_MTU_IPV4_BYTES = 576;
/** Maximum size of a PMTU probe's IP packet. */
const IP_PACKET_BYTES_MAX = 65_535;
/** Number of consecutive lost probes at which a size is too large, or a peer unresponsive. */
const MAX_PROBES = 3;
/**
 * Number of copies of a probe that repeats a lost confirmation. With single probes, 1 % of loss in
 * each direction would lower the PMTU of each path every eleven days.
 */
const RETRY_COPIES = 3;
/** Delay before sizes above the current PMTU are probed again (PMTU_RAISE_TIMER of RFC 8899). */
const RAISE_MS = 600_000;
/** Interval between probes during a search, and between the first probes to a silent peer. */
const SEARCH_INTERVAL_MS = 1_000;
/** Intervals between confirmations of the PMTU, and between probes to a silent peer. */
const CONFIRM_INTERVAL_MS = 7_500;
const SILENT_INTERVAL_MS = 10_000;
/** Relative jitter of all intervals, so that a thousand peers are not probed at once. */
const JITTER = 1 / 3;
/** Maximum number of minimum-size probes kept to match late replies. Covers a minute. */
const PULSES_KEPT = 12;
/** Maximum number of lost minimum-size probes that a new peer is forgiven: about 20 s. */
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

export interface ProbeOrder {
  readonly sequence: number;
  readonly nonce: bigint;
  /** UDP payload length of the PMTU probe, in bytes. */
  readonly sizeBytes: number;
}

export interface PathMtuOptions {
  /** MTU of the route to the peer, in bytes. */
  readonly linkMtuBytes: number;
  readonly ipv6: boolean;
}

/** PMTU probe that was sent, kept for matching its reply. */
interface Sent {
  readonly nonce: bigint;
  readonly sizeBytes: number;
  isAnswered: boolean;
  /** Serial number in the loss history of {@link PathQuality}. Only for minimum-size probes. */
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
  /** Numbers of failed probes at the current size, and of consecutive attempts without a reply. */
  #failures = 0;
  #silences = 0;
  #attempt: Attempt | undefined;
  #nextMs: number;
  #raiseMs = Number.POSITIVE_INFINITY;
  #sequence = 0;
  /** Recent minimum-size PMTU probes, newest first. The list is BOUNDED by {@link PULSES_KEPT}. */
  #pulses: readonly Sent[] = [];

  /** @param nowMs - Time on the clock of all methods. The first probe is due at once. */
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

  /** Evaluates the probes that have timed out, and returns those that are due. */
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

  /** Handles "packet too big" from the kernel or ICMP, with its MTU (RFC 8899 section 4.6.2). */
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
    const copies = this.#state === 'confirming' && this.#failures > 0 ? RETRY_COPIES : 1;
    const probes = [...Array.from({ length: copies }, () => target ?? []).flat(), pulse];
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
      // The later, small probe has been answered, so shorten the wait for the large one.
      const soon = attempt.startedMs + this.quality.timeoutMs;
      attempt.deadlineMs = Math.max(nowMs, Math.min(attempt.deadlineMs, soon));
    } else if (this.#state === 'unanswered') {
      this.#confirm(nowMs); // Even a late probe reply shows that the peer responds.
    }
  }

  /** Evaluates the attempt after all replies have arrived or its deadline has passed. */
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

  /** Handles an attempt in which the peer answered the small probe but not the large one. */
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

  /** Lowers the PMTU after a black hole (RFC 8899 section 4.3). */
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

  /** Handles an attempt in which even the small probe was lost, which proves nothing. */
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

/** Common link MTUs, ascending: from RFC 1191 section 7.1 and current tunnels and clouds. */
const COMMON_MTUS: readonly number[] = [
  576, 1006, 1200, 1280, 1320, 1360, 1380, 1400, 1420, 1440, 1450, 1460, 1472, 1480, 1492, 1500,
  2002, 4352, 8166, 8500, 8896, 8950, 9000, 9216, 16_384, 32_000, 65_535,
];
/** The search ends when the passing and failing sizes differ by at most this much. */
const GAP_BYTES = 8;

/** Bounds of a PMTU: `passes` reaches the peer, and `fails` does not or exceeds the link MTU. */
export interface MtuBracket {
  readonly passes: number;
  readonly fails: number;
}

/**
 * Returns the next size to probe, or undefined at the end. RFC 8899 section 5.3.1 leaves the
 * algorithm open. Tries the link MTU `maxBytes`, then bisects the common MTUs, then the rest.
 */
export function nextProbeBytes(bracket: MtuBracket, maxBytes: number): number | undefined {
  const { passes, fails } = bracket;
  if (passes >= maxBytes) return undefined;
  if (fails > maxBytes) return maxBytes;
  const common = COMMON_MTUS.filter((size) => size > passes && size < fails);
  if (common.length > 0) return common[common.length >> 1];
  return fails - passes <= GAP_BYTES ? undefined : (passes + fails) >> 1;
}
