import type { Random } from '../../../core/capabilities.ts';
import { drawSourcePorts, TUNNEL_OFFLOADS, type TunnelOffload } from './probe-frame.ts';

/** Interval between the rounds to a peer whose port is open or not yet tested. */
const ROUND_INTERVAL_MS = 1_000;
/** Interval between the rounds to a blocked port. */
const BLOCKED_INTERVAL_MS = 4_000;
/** Number of consecutive missed rounds after which a port counts as blocked. */
const MISSES_MAX = 3;
/** Number of `program` probes per round. Routers and bonds choose a path by the source port. */
const SOURCE_PORTS_PER_ROUND = 4;
/** Number of copies of each lost fast probe after a miss. Random loss rarely takes all copies. */
const RETRY_COPIES = 4;
/**
 * Number of rounds without any reply that follow each other even without traffic. A peer ignores
 * probes until gossip has told the peer about this node.
 */
const EAGER_SILENCES = 5;

/**
 * State of a peer's fast path port:
 * - `probing`: the first test has no result yet
 * - `open`: the port receives this node's packets
 * - `blocked`: the peer receives packets only on its data path port
 */
export type PortState = 'probing' | 'open' | 'blocked';

/**
 * Likely place where the packets to a blocked port are lost:
 * - `output`: this host's output firewall, because only the probe from a socket is lost
 * - `program`: this host's BPF program or network card, because only the program's probes are lost
 * - `path`: the underlay or the peer, because all fast probes are lost
 * - `some-paths`: one of several equal paths, because only some source ports are lost
 */
export type BlockedAt = 'output' | 'program' | 'path' | 'some-paths';

/**
 * Route of a probe. A `program` probe takes the path of the flows, through the BPF program. A
 * `socket` probe passes this host's output firewall, which the program bypasses. Both are *fast
 * probes* to the fast path port. A `pulse` goes to the data path port.
 */
export type ProbeRoute = 'program' | 'socket' | 'pulse';

/** Probe that the caller must send. */
export interface PortProbe {
  readonly route: ProbeRoute;
  readonly nonce: bigint;
  /** Outer source port of a `program` probe. */
  readonly sourcePort?: number | undefined;
  /** Offload of the network card that a `program` probe needs, as the tasks' TCP does. */
  readonly offload?: TunnelOffload;
  /** True if the probe must have the size of the path MTU. Other probes have the minimum size. */
  readonly isFullSize: boolean;
}

type UnsentProbe = Omit<PortProbe, 'nonce'>;

interface Round {
  readonly startedMs: number;
  /** Time that the round waits for the fast probes after the pulse has returned. */
  readonly timeoutMs: number;
  /** Unanswered probes by nonce. The map is BOUNDED by the probes of one round. */
  readonly pending: Map<bigint, PortProbe>;
  readonly pulseNonce: bigint;
}

/**
 * State machine that tests one peer's fast path port. The caller sends the probes.
 *
 * A round passes if all fast probes are answered. A round is a miss only if its pulse returns. A
 * peer without a running agent thus keeps its state, because the peer's kernel still forwards.
 */
export class PortProber {
  readonly #random: Random;
  #state: PortState = 'probing';
  #blockedAt: BlockedAt | undefined;
  #offload: TunnelOffload | undefined;
  #round: Round | undefined;
  /** Source ports of the latest round that was no retry. */
  #sourcePorts: readonly number[] = [];
  #dueMs: number;
  #misses = 0;
  /** Number of rounds that began since the last round with a result. */
  #silences = 0;

  /** @param nowMs - Current time. The first round is due immediately. */
  constructor(random: Random, nowMs: number) {
    this.#random = random;
    this.#dueMs = nowMs;
  }

  get state(): PortState {
    return this.#state;
  }

  /** Likely place of the loss. Undefined unless the port is blocked. */
  get blockedAt(): BlockedAt | undefined {
    return this.#blockedAt;
  }

  /** Offload that fails. Undefined unless the port is blocked for that reason alone. */
  get offload(): TunnelOffload | undefined {
    return this.#offload;
  }

  /** Earliest time of the next call of {@link PortProber.tick}. */
  get dueMs(): number {
    return this.#dueMs;
  }

  /** True if the next tick may wait until the peer has traffic. */
  get canWait(): boolean {
    if (this.#isMissing) return false;
    const isUndecided = this.#state === 'probing' || this.#misses > 0;
    return !isUndecided || this.#silences >= EAGER_SILENCES;
  }

  /** True if the next tick continues a test that has begun to fail. */
  get isUrgent(): boolean {
    return this.#isMissing && this.#state !== 'blocked';
  }

  /**
   * Ends the current round, and returns the probes of the next round if that round is due.
   *
   * @param timeoutMs - Time within which the peer normally replies.
   * @param testsOffloads - True if the peer answers the probes of offloads.
   */
  tick(nowMs: number, timeoutMs: number, testsOffloads: boolean): PortProbe[] {
    if (nowMs < this.#dueMs) return [];
    if (this.#round !== undefined && this.#isMissing) this.#missed(this.#round);
    return nowMs < this.#dueMs ? [] : this.#begin(nowMs, timeoutMs, testsOffloads);
  }

  /** Processes a reply. Returns false if the current round does not wait for it. */
  answered(nonce: bigint, nowMs: number): boolean {
    const round = this.#round;
    if (!round?.pending.delete(nonce)) return false;
    if ([...round.pending.keys()].every((other) => other === round.pulseNonce))
      this.#end(round, 'open');
    else if (nonce === round.pulseNonce) this.#dueMs = nowMs + round.timeoutMs;
    return true;
  }

  /** True if the current round's pulse has returned, but a fast probe has not. */
  get #isMissing(): boolean {
    return this.#round?.pending.has(this.#round.pulseNonce) === false;
  }

  #begin(nowMs: number, timeoutMs: number, testsOffloads: boolean): PortProbe[] {
    const isRetry = this.#misses > 0;
    // A retry repeats the lost probes. Another source port would test another path.
    const lost = isRetry ? this.#round?.pending.values() : undefined;
    const fast = Array.from(lost ?? this.#firstProbes(), (probe) => this.#withNonce(probe)).filter(
      ({ route, offload }) => route !== 'pulse' && (testsOffloads || offload === undefined),
    );
    // A path MTU black hole also swallows a full-size pulse, and so does not count as a blocked port.
    const pulse = this.#withNonce({ route: 'pulse', isFullSize: isRetry });
    const pending = new Map([...fast, pulse].map((probe) => [probe.nonce, probe]));
    this.#round = { startedMs: nowMs, timeoutMs, pending, pulseNonce: pulse.nonce };
    this.#dueMs = nowMs + Math.max(this.#intervalMs, timeoutMs);
    this.#silences += 1;
    return [...Array.from({ length: isRetry ? RETRY_COPIES : 1 }, () => fast).flat(), pulse];
  }

  /** Lists the fast probes of a round that is no retry. */
  #firstProbes(): UnsentProbe[] {
    // The same source ports must pass again, because new ones could all avoid the faulty path.
    if (this.#blockedAt !== 'some-paths') {
      // If all were lost, one stays for that reason, and new ones tell whether other paths work.
      const kept = this.#state === 'blocked' ? this.#sourcePorts.slice(0, 1) : [];
      const drawn = drawSourcePorts(this.#random, SOURCE_PORTS_PER_ROUND - kept.length);
      this.#sourcePorts = [...kept, ...drawn];
    }
    const ofProgram = this.#sourcePorts.map(
      (sourcePort): UnsentProbe => ({ route: 'program', sourcePort, isFullSize: true }),
    );
    // These share a path with another probe, so that a faulty path is not taken for a faulty card.
    const [sourcePort] = this.#sourcePorts;
    const ofOffloads = TUNNEL_OFFLOADS.map(
      (offload): UnsentProbe => ({ route: 'program', sourcePort, offload, isFullSize: true }),
    );
    return [...ofProgram, ...ofOffloads, { route: 'socket', isFullSize: false }];
  }

  #missed(round: Round): void {
    this.#silences = 0;
    this.#misses += 1;
    if (this.#state !== 'blocked' && this.#misses < MISSES_MAX) return;
    this.#end(round, 'blocked');
    const pending = [...round.pending.values()];
    const plain = pending.filter(({ offload }) => offload === undefined);
    const lost = plain.filter(({ route }) => route === 'program').length;
    if (plain.length === 0) {
      this.#blockedAt = 'program';
      this.#offload = pending[0]?.offload;
    } else if (lost === 0) this.#blockedAt = 'output';
    else if (lost < SOURCE_PORTS_PER_ROUND) this.#blockedAt = 'some-paths';
    else this.#blockedAt = plain.length > lost ? 'path' : 'program';
  }

  #end({ startedMs }: Round, state: PortState): void {
    this.#state = state;
    this.#blockedAt = undefined;
    this.#offload = undefined;
    this.#round = undefined;
    this.#misses = 0;
    this.#silences = 0;
    this.#dueMs = startedMs + this.#intervalMs;
  }

  get #intervalMs(): number {
    return this.#state === 'blocked' ? BLOCKED_INTERVAL_MS : ROUND_INTERVAL_MS;
  }

  #withNonce(probe: UnsentProbe): PortProbe {
    const bytes = this.#random.bytes(8);
    return { ...probe, nonce: new DataView(bytes.buffer, bytes.byteOffset).getBigUint64(0) };
  }
}
