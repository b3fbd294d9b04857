import type { ConnectionCounts } from '../../../protocol/messages/backend-results.ts';
import type { EjectionReason } from '../../../protocol/messages/ejection.ts';

/** Time beyond a round trip after which a new connection without data makes its backend suspect. */
const SILENCE_MS = 250;
/** Number of consecutive failures that make a backend suspect. A lost SYN costs a whole second. */
const SUSPECT_FAILURES = { refused: 3, unanswered: 1 } as const;
/** Number of consecutive failures for an ejection without a check, as in Envoy's `consecutive_5xx`. */
export const EJECT_FAILURES = 5;
/** Minimum time over which those failures occur. An agent restarts in less time. */
export const EJECT_FAILING_MS = 5_000;
/** Interval between two checks of a backend that stays suspect. The interval doubles each time. */
const CHECK_INTERVAL_MS = 1_000;
export const CHECK_INTERVAL_MS_MAX = 8_000;
/** Maximum time for which a connection waits for its outcome. Leaves time for one check. */
export const WAITING_MS_MAX: number = 2 * CHECK_INTERVAL_MS_MAX;
/** Maximum number of watched ports of a service. A further port replaces the oldest. */
export const PORTS_MAX = 64;

export type Failure = keyof typeof SUSPECT_FAILURES;

/** Identity of an open connection: its slot in the connection table, and its start. */
export interface ConnectionId {
  readonly id: number;
  readonly startMs: number;
}

/** IDs of the ejected backends. */
export type EjectedTasks = Pick<ReadonlySet<string>, 'has'>;

/** Backend that seems to fail on a port. */
export interface Suspect {
  readonly taskId: string;
  readonly port: number;
  readonly reason: EjectionReason;
  /** True if the backend has never accepted a connection of this node on the port. */
  readonly isStarting: boolean;
}

/**
 * Effect of {@link OutlierDetector.tick}:
 * - `check`: ask the backend's node, and pass the outcome to {@link OutlierDetector.checked}
 * - `eject`: the failures alone justify an ejection
 */
export interface DetectorEffect extends Suspect {
  readonly kind: 'check' | 'eject';
}

/** Recent connections to one port of one backend. */
class PortHealth {
  readonly taskId: string;
  readonly port: number;
  readonly counts: { good: number; failed: number };
  hasAccepted = false;
  /** Number of connections that the backend has accepted since its last sign of life. */
  waiting = 0;
  /** First of the waiting connections. */
  readonly oldest = { id: 0, startMs: 0 };
  waitingSinceMs: number | undefined;
  /** True if the oldest waiting connection has had no data for {@link SILENCE_MS}. */
  isSilent = false;
  /** Number of failures since the last accepted connection. */
  failures = 0;
  failure: Failure = 'refused';
  failingSinceMs: number | undefined;
  hasNewFailure = false;
  /** Time of the earliest next check. The time is infinite during a check. */
  nextCheckMs = 0;
  checkIntervalMs = CHECK_INTERVAL_MS;

  constructor(taskId: string, port: number, counts: { good: number; failed: number }) {
    this.taskId = taskId;
    this.port = port;
    this.counts = counts;
  }

  settle(outcome: 'good' | 'failed'): void {
    this.counts[outcome] += this.waiting;
    this.waiting = 0;
    this.waitingSinceMs = undefined;
    this.isSilent = false;
  }
}

/**
 * State machine that finds the failing backends of one service in this node's TCP connections.
 *
 * Connections alone cannot tell a frozen backend from a long poll or a one-way protocol. Silence
 * therefore leads only to a check on the backend's node. The detector follows one connection per
 * backend and port, so its memory does not grow with the load.
 */
export class OutlierDetector {
  /** Counts by task ID. The map is BOUNDED by the service's backends. */
  readonly #counts = new Map<string, { good: number; failed: number }>();
  /** Ports on which a backend has accepted a connection. The map is BOUNDED by {@link PORTS_MAX}. */
  readonly #ports = new Map<number, Map<string, PortHealth>>();
  /** Entries of `#ports` that the next tick examines. The set is BOUNDED by those entries. */
  readonly #unsettled = new Set<PortHealth>();
  readonly #roundTripMs: (taskId: string) => number;

  /** @param roundTripMs - Returns the round-trip time to a backend's node. */
  constructor(roundTripMs: (taskId: string) => number = () => 0) {
    this.#roundTripMs = roundTripMs;
  }

  get counts(): ReadonlyMap<string, ConnectionCounts> {
    return this.#counts;
  }

  /** True if {@link tick} has nothing to do. */
  get isIdle(): boolean {
    return this.#unsettled.size === 0;
  }

  /** Notes that a backend has answered a SYN. */
  accepted(taskId: string, port: number, connection: ConnectionId): void {
    const health = this.#healthOf(this.#ports.get(port) ?? this.#addPort(port), taskId, port);
    health.hasAccepted = true;
    health.failures = 0;
    health.failingSinceMs = undefined;
    health.hasNewFailure = false;
    health.waiting += 1;
    if (health.waiting > 1) return;
    health.oldest.id = connection.id;
    health.oldest.startMs = connection.startMs;
    this.#unsettled.add(health);
  }

  /** Notes the end of a connection on which the backend's program has sent data or a FIN. */
  answered(taskId: string, port: number, { startMs }: ConnectionId): void {
    const health = this.#ports.get(port)?.get(taskId);
    if (health === undefined) return;
    if (startMs < health.oldest.startMs) {
      // The answer may precede a fault. But a backend that works through its queue is not silent.
      health.waitingSinceMs = undefined;
      return;
    }
    if (health.waiting > 0 && !health.isSilent) health.checkIntervalMs = CHECK_INTERVAL_MS;
    health.settle('good');
  }

  /** Notes a SYN that a backend has not accepted. */
  failed(taskId: string, port: number, failure: Failure): void {
    const backends = this.#ports.get(port);
    if (backends === undefined) return; // No backend serves the port, as in a port scan.
    const health = this.#healthOf(backends, taskId, port);
    if (!health.hasAccepted && this.#servesOtherPort(taskId)) return;
    health.counts.failed += 1;
    health.failures += 1;
    health.failure = failure;
    health.hasNewFailure = true;
    this.#unsettled.add(health);
  }

  /** Applies the outcome of a `check` effect. */
  checked({ taskId, port }: Suspect, isFrozen: boolean, nowMs: number): void {
    const health = this.#ports.get(port)?.get(taskId);
    if (health === undefined) return;
    if (health.isSilent) health.settle(isFrozen ? 'failed' : 'good');
    health.nextCheckMs = nowMs + health.checkIntervalMs;
    health.checkIntervalMs = Math.min(CHECK_INTERVAL_MS_MAX, health.checkIntervalMs * 2);
  }

  /** Forgets the backends that have left the service. */
  keep(taskIds: ReadonlySet<string>): void {
    for (const backends of [this.#counts, ...this.#ports.values()]) {
      for (const taskId of backends.keys()) if (!taskIds.has(taskId)) backends.delete(taskId);
    }
  }

  /** Needs several calls a second unless {@link isIdle}. `hasData` asks if a server has sent. */
  tick(
    nowMs: number,
    hasData: (connection: ConnectionId) => boolean,
    ejected?: EjectedTasks,
  ): DetectorEffect[] {
    for (const health of this.#unsettled) {
      if (health.failures > 0) health.failingSinceMs ??= nowMs;
      if (health.waiting > 0) {
        health.waitingSinceMs ??= nowMs;
        const limitMs = SILENCE_MS + this.#roundTripMs(health.taskId);
        if (hasData(health.oldest)) this.answered(health.taskId, health.port, health.oldest);
        else health.isSilent = nowMs - health.waitingSinceMs >= limitMs;
      }
      const isKnown = this.#ports.get(health.port)?.get(health.taskId) === health;
      if (!isKnown || (health.waiting === 0 && !health.hasNewFailure)) {
        this.#unsettled.delete(health);
      }
    }
    const troubled = this.#findTroubledPorts(ejected);
    const effects = [...this.#unsettled].flatMap((health) => {
      const found = troubled.has(health.port) ? [] : this.#judge(health, nowMs);
      health.hasNewFailure = false;
      return found;
    });
    // Silence that has needed no check belongs to the service's protocol.
    for (const health of this.#unsettled) {
      if (nowMs - (health.waitingSinceMs ?? nowMs) >= WAITING_MS_MAX) health.settle('good');
    }
    return effects;
  }

  #judge(health: PortHealth, nowMs: number): DetectorEffect[] {
    const { taskId, port, failures, failure, hasNewFailure, failingSinceMs = nowMs } = health;
    const isFailing = hasNewFailure && failures >= SUSPECT_FAILURES[failure];
    if (!isFailing && !health.isSilent) return [];
    const reason = isFailing ? failure : 'frozen';
    const suspect = { taskId, port, reason, isStarting: !health.hasAccepted } as const;
    const effects: DetectorEffect[] = [];
    const isLasting = failures >= EJECT_FAILURES && nowMs - failingSinceMs >= EJECT_FAILING_MS;
    // Only the backend's node can tell a starting task from one that serves other ports.
    if (isFailing && isLasting && (health.hasAccepted || failure !== 'refused')) {
      effects.push({ kind: 'eject', ...suspect });
    }
    if (nowMs >= health.nextCheckMs) {
      health.nextCheckMs = Number.POSITIVE_INFINITY;
      effects.push({ kind: 'check', ...suspect });
    }
    return effects;
  }

  /**
   * Finds the ports on which the service is down or overloaded as a whole: this node uses several
   * backends, and all fail or are silent. Restarts their time of failure if all fail. Leaves out the
   * ejected backends, which get no connection that could show a recovery.
   */
  #findTroubledPorts(ejected: EjectedTasks | undefined): ReadonlySet<number> {
    const troubled = new Set<number>();
    for (const [port, backends] of this.#ports) {
      const all = [...backends.values()].filter(({ taskId }) => !ejected?.has(taskId));
      if (all.length < 2) continue;
      if (!all.every(({ failures, isSilent }) => failures > 0 || isSilent)) continue;
      troubled.add(port);
      if (all.some(({ failures }) => failures === 0)) continue;
      // Otherwise the first backend that returns from the outage would get the others ejected.
      for (const health of all) health.failingSinceMs = undefined;
    }
    return troubled;
  }

  #servesOtherPort(taskId: string): boolean {
    for (const backends of this.#ports.values()) {
      const health = backends.get(taskId);
      if (health?.hasAccepted === true && health.failures === 0) return true;
    }
    return false;
  }

  #addPort(port: number): Map<string, PortHealth> {
    const [oldest = 0] = this.#ports.keys();
    if (this.#ports.size === PORTS_MAX) this.#ports.delete(oldest);
    const backends = new Map<string, PortHealth>();
    this.#ports.set(port, backends);
    return backends;
  }

  #healthOf(backends: Map<string, PortHealth>, taskId: string, port: number): PortHealth {
    const known = backends.get(taskId);
    if (known !== undefined) return known;
    const counts = this.#counts.get(taskId) ?? { good: 0, failed: 0 };
    this.#counts.set(taskId, counts);
    const health = new PortHealth(taskId, port, counts);
    backends.set(taskId, health);
    return health;
  }
}
