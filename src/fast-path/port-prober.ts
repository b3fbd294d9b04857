import type { Random } from '../core/capabilities.ts';

/** Interval between the rounds to a peer whose port is open or not yet tested. */
const ROUND_INTERVAL_MS = 1_000;
/** Interval between the rounds to a blocked port. */
const BLOCKED_INTERVAL_MS = 4_000;
/** Number of consecutive missed rounds after which a port counts as blocked. */
const MISSES_MAX = 3;
/** Number of copies of each fast probe after a miss. Random loss rarely takes all copies. */
const RETRY_COPIES = 3;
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
 * - `program`: this host's BPF program, because only the program's probe is lost
 * - `path`: the underlay or the peer, because both probes are lost
 */
export type BlockedAt = 'output' | 'program' | 'path';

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
  /** True if the probe must have the size of the path MTU. Other probes have the minimum size. */
  readonly isFullSize: boolean;
}

interface Round {
  readonly startedMs: number;
  /** Time that the round waits for the fast probes after the pulse has returned. */
  readonly timeoutMs: number;
  /** Nonces of the unanswered probes. The map is BOUNDED by the three routes. */
  readonly pending: Map<ProbeRoute, bigint>;
}

/**
 * State machine that tests one peer's fast path port. The caller sends the probes.
 *
 * A round passes if both fast probes are answered. A round is a miss only if its pulse returns. A
 * peer without a running agent thus keeps its state, because the peer's kernel still forwards.
 */
export class PortProber {
  readonly #random: Random;
  #state: PortState = 'probing';
  #blockedAt: BlockedAt | undefined;
  #round: Round | undefined;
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
   */
  tick(nowMs: number, timeoutMs: number): PortProbe[] {
    if (nowMs < this.#dueMs) return [];
    if (this.#round !== undefined && this.#isMissing) this.#missed(this.#round);
    return nowMs < this.#dueMs ? [] : this.#begin(nowMs, timeoutMs);
  }

  /**
   * Processes a probe reply.
   *
   * @returns false if the current round does not wait for this reply
   */
  answered(nonce: bigint, nowMs: number): boolean {
    const round = this.#round;
    const [route] = [...(round?.pending ?? [])].find(([, sent]) => sent === nonce) ?? [];
    if (round === undefined || route === undefined) return false;
    round.pending.delete(route);
    if (!round.pending.has('program') && !round.pending.has('socket')) this.#end(round, 'open');
    else if (route === 'pulse') this.#dueMs = nowMs + round.timeoutMs;
    return true;
  }

  /** True if the current round's pulse has returned, but a fast probe has not. */
  get #isMissing(): boolean {
    return this.#round?.pending.has('pulse') === false;
  }

  #begin(nowMs: number, timeoutMs: number): PortProbe[] {
    const [program, socket, pulse] = [this.#nonce(), this.#nonce(), this.#nonce()];
    const pending = new Map<ProbeRoute, bigint>([
      ['program', program],
      ['socket', socket],
      ['pulse', pulse],
    ]);
    this.#round = { startedMs: nowMs, timeoutMs, pending };
    this.#dueMs = nowMs + Math.max(this.#intervalMs, timeoutMs);
    this.#silences += 1;
    const isRetry = this.#misses > 0;
    const fast = Array.from({ length: isRetry ? RETRY_COPIES : 1 }, (): PortProbe[] => [
      { route: 'program', nonce: program, isFullSize: true },
      { route: 'socket', nonce: socket, isFullSize: false },
    ]);
    // A path MTU black hole also swallows a full-size pulse, and so does not count as a blocked port.
    return [...fast.flat(), { route: 'pulse', nonce: pulse, isFullSize: isRetry }];
  }

  #missed(round: Round): void {
    this.#silences = 0;
    this.#misses += 1;
    if (this.#state !== 'blocked' && this.#misses < MISSES_MAX) return;
    this.#end(round, 'blocked');
    if (!round.pending.has('program')) this.#blockedAt = 'output';
    else this.#blockedAt = round.pending.has('socket') ? 'path' : 'program';
  }

  #end({ startedMs }: Round, state: PortState): void {
    this.#state = state;
    this.#blockedAt = undefined;
    this.#round = undefined;
    this.#misses = 0;
    this.#silences = 0;
    this.#dueMs = startedMs + this.#intervalMs;
  }

  get #intervalMs(): number {
    return this.#state === 'blocked' ? BLOCKED_INTERVAL_MS : ROUND_INTERVAL_MS;
  }

  #nonce(): bigint {
    const bytes = this.#random.bytes(8);
    return new DataView(bytes.buffer, bytes.byteOffset).getBigUint64(0);
  }
}
