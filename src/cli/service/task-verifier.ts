import { NANOSECONDS_PER_MS } from '../../core/durations.ts';
import { isJob } from '../../protocol/docker/service-spec.ts';
import type { Service, Task } from '../common/docker-types.ts';
import { isEarlierScript } from '../common/release-0.2.0-scripts.ts';
import type { Terminal } from '../common/terminal.ts';
import { hasCanary } from './canary-progress.ts';
import { type Convergence, isRollingBack, type SlotProgress } from './convergence.ts';
import type { StallDetector } from './stall-detector.ts';

/** Default period in which a task's exit counts as a failure (swarmkit `api/defaults/service.go`). */
const MONITOR_MS = 5_000;
/** Maximum lifetime of a task whose exit suggests a restart loop. */
const LOOP_LIFETIME_MS_MAX = 30_000;

/** Timer that requires each task of a service to run for the service's monitor period. */
export class TaskVerifier {
  readonly #terminal: Terminal;
  readonly #stalls: StallDetector;
  readonly #isChanged: boolean;
  /** Times on the wait's clock at which the slots' tasks began to run. BOUNDED by the slots. */
  #starts: ReadonlyMap<string | undefined, number> | undefined;

  /** @param isChanged - True if the command has just changed the service. */
  constructor(terminal: Terminal, stalls: StallDetector, isChanged: boolean) {
    this.#terminal = terminal;
    this.#stalls = stalls;
    this.#isChanged = isChanged;
  }

  /** Records a poll. Returns the time for which the running tasks must still run. */
  remainingMs(service: Service, { slots }: Convergence, elapsedMs: number): number {
    if (isJob(service.Spec)) return 0;
    if (isEarlierScript(this.#terminal) && !isMonitored(service)) return 0;
    const known = this.#starts;
    const startOf = (task: Task | undefined): number =>
      known ? (known.get(task?.ID) ?? elapsedMs) : elapsedMs - this.#ageMs(service, task);
    const done = slots.filter(({ isDone }) => isDone);
    this.#starts = new Map(done.map(({ task }) => [task?.ID, startOf(task)]));
    const lastMs = done.reduce(
      (latest, slot) => Math.max(latest, startOf(slot.task) + this.#loopMs(slot)),
      Number.NEGATIVE_INFINITY,
    );
    return Math.max(0, lastMs + this.#monitorMs(service) - elapsedMs);
  }

  /** Returns the time for which a task has run before the wait. Prefers the manager's clock. */
  #ageMs({ UpdatedAt = '' }: Service, { CreatedAt = '', Status }: Task = {}): number {
    const nowMs = this.#isChanged ? Date.parse(UpdatedAt) : this.#terminal.epochMs();
    const startMs = Math.max(Date.parse(CreatedAt), Date.parse(Status?.Timestamp ?? ''));
    return Math.max(0, nowMs - startMs || 0);
  }

  /** Returns the lifetime of the previous task in a restart loop. Its successor must outlive it. */
  #loopMs(slot: SlotProgress): number {
    const { ended, lastEnded, task } = slot;
    const isSuspect = ended.length > 1 || this.#stalls.hasExited(slot);
    if (!isSuspect || lastEnded === undefined || lastEnded.ID === task?.ID) return 0;
    const { CreatedAt = '', Status: { Timestamp = '' } = {} } = lastEnded;
    const lifetimeMs = Date.parse(Timestamp) - Date.parse(CreatedAt);
    return lifetimeMs > 0 && lifetimeMs <= LOOP_LIFETIME_MS_MAX ? lifetimeMs : 0;
  }

  #monitorMs(service: Service): number {
    const { Spec } = service;
    const policy = isRollingBack(service) ? Spec?.RollbackConfig : Spec?.UpdateConfig;
    const defaultMs = isMonitored(service) ? MONITOR_MS : (this.#terminal.verifyMs ?? MONITOR_MS);
    return (policy?.Monitor ?? 0) / NANOSECONDS_PER_MS || defaultMs;
  }
}

/** Checks whether the manager would still pause or revert an update for a task's exit. */
function isMonitored(service: Service): boolean {
  const state = service.UpdateStatus?.State;
  return hasCanary(service) || state === 'updating' || state === 'rollback_started';
}
