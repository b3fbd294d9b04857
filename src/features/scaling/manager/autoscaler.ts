import type { ReplicaRange } from '../../../protocol/options/service-policies.ts';

/** Period over which the load is averaged (Knative's panic window). */
const AVERAGE_MS = 6_000;
/** Share by which the load may exceed the target without a new task (Kubernetes' HPA: 0.1). */
const TOLERANCE = 0.1;
/** Maximum factor by which reversed decisions lengthen the delay of scaling down. */
const CAUTION_MAX = 8;
/** Number of delays without a reversed decision after which the factor is 1 again. */
const CAUTION_DELAYS = 30;

export interface ScalingPolicy extends ReplicaRange {
  /** Number of connections per task. */
  readonly target: number;
  /** Time for which fewer tasks must have been enough before the service scales down. */
  readonly delayMs: number;
}

/** Measurement of a service. Times are on the monotonic clock. */
export interface LoadSample {
  readonly atMs: number;
  readonly connections: number;
  /** Time of the last connection, UDP flow or waiting client. */
  readonly usedAtMs: number;
  /** False if the report of a node is missing, so that the real load may be higher. */
  readonly isComplete: boolean;
}

export interface ScalingDecision {
  readonly replicas: number;
  readonly reason: string;
}

interface Point {
  readonly atMs: number;
  readonly connections: number;
}

/**
 * State machine that chooses the number of a service's tasks. Scales up by the average of a few
 * seconds, and down by the highest such average during a delay. The tolerance separates the two
 * thresholds. Scaling up soon after scaling down doubles the delay, which ends periodic changes.
 */
export class Autoscaler {
  /** Samples, oldest first. BOUNDED by {@link AVERAGE_MS}. */
  #samples: Point[] = [];
  /** Averages that no later average reaches, oldest and highest first. BOUNDED by the delay. */
  #peaks: Point[] = [];
  /** Start of the unbroken series of complete samples. */
  #completeSinceMs: number | undefined;
  #usedAtMs = Number.NEGATIVE_INFINITY;
  #shrunkAtMs = Number.NEGATIVE_INFINITY;
  #reversedAtMs = Number.NEGATIVE_INFINITY;
  #caution = 1;

  /** Average number of connections in the last seconds. */
  get connections(): number {
    return this.#peaks.at(-1)?.connections ?? 0;
  }

  /** Returns the current delay of scaling down. */
  delayMs(policy: ScalingPolicy): number {
    return policy.delayMs * this.#caution;
  }

  /** Adds a sample. Returns the number of tasks that the service needs, if it is not `replicas`. */
  step(sample: LoadSample, policy: ScalingPolicy, replicas: number): ScalingDecision | undefined {
    const { atMs } = sample;
    if (atMs - this.#reversedAtMs > CAUTION_DELAYS * policy.delayMs) this.#caution = 1;
    this.#add(sample, policy);
    const { connections } = this;
    // At zero, all connections belong to a draining task. Only a waiting client starts a task.
    if (replicas > 0 && connections > replicas * policy.target * (1 + TOLERANCE)) {
      const wanted = Math.min(Math.ceil(connections / policy.target), policy.max);
      const reason = `${Math.round(connections)} connections`;
      return wanted > replicas ? { replicas: wanted, reason } : undefined;
    }
    return this.#shrink(atMs, policy, replicas);
  }

  /** Records that a change of the number of tasks has taken effect. */
  scaled(direction: 'up' | 'down', atMs: number, policy: ScalingPolicy): void {
    if (direction === 'up' && atMs - this.#shrunkAtMs < this.delayMs(policy)) {
      this.#caution = Math.min(2 * this.#caution, CAUTION_MAX);
      this.#reversedAtMs = atMs;
    }
    this.#shrunkAtMs = direction === 'down' ? atMs : Number.NEGATIVE_INFINITY;
  }

  #add(sample: LoadSample, policy: ScalingPolicy): void {
    const { atMs } = sample;
    this.#usedAtMs = sample.usedAtMs;
    this.#completeSinceMs = sample.isComplete ? (this.#completeSinceMs ?? atMs) : undefined;
    this.#samples = [...this.#samples.filter((old) => atMs - old.atMs < AVERAGE_MS), sample];
    const sum = this.#samples.reduce((total, { connections }) => total + connections, 0);
    const connections = sum / this.#samples.length;
    const higher = this.#peaks.filter(
      (old) => old.connections > connections && atMs - old.atMs < this.delayMs(policy),
    );
    this.#peaks = [...higher, { atMs, connections }];
  }

  #shrink(nowMs: number, policy: ScalingPolicy, replicas: number): ScalingDecision | undefined {
    const delayMs = this.delayMs(policy);
    if (nowMs - (this.#completeSinceMs ?? nowMs) < delayMs) return undefined;
    const peak = this.#peaks[0]?.connections ?? 0;
    const isIdle = nowMs - this.#usedAtMs >= delayMs;
    const wanted = Math.max(Math.ceil(peak / policy.target), policy.min, isIdle ? 0 : 1);
    if (wanted >= replicas) return undefined;
    const load = isIdle ? 'no connections' : `at most ${Math.ceil(peak)} connections`;
    return { replicas: wanted, reason: `${load} for ${Math.round(delayMs / 1_000)}s` };
  }
}
