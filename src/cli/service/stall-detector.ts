import { NANOSECONDS_PER_MS } from '../../core/durations.ts';
import { isGlobal, isJob } from '../../protocol/docker/service-spec.ts';
import type { ServiceSpec, Task } from '../common/docker-types.ts';
import type { Convergence, SlotProgress } from './convergence.ts';
import { pullProgressOf } from './task-references.ts';

/** Timeout without progress. A task that waits for a rebooting node needs this time. */
export const STALL_TIMEOUT_MS = 300_000;
/**
 * Timeout for a slot's first task to pull its image or to pass its health check. The API shows no
 * progress of a health check, nor of an older agent's pull.
 */
const START_TIMEOUT_MS = 1_800_000;
/** Maximum number of attempts in one slot of a job that count as progress. */
const JOB_ATTEMPTS_MAX = 15;
/** Minimum number of task exits in one slot that the CLI reports as a restart loop. */
const LOOP_EXITS_MIN = 2;
/** Number of equal exits in a row after which a slot is not expected to recover. */
const EQUAL_EXITS_MAX = 3;

/** States that a task passes through, in order. */
const STEPS: readonly string[] = [
  ...['new', 'allocated', 'pending', 'assigned', 'accepted', 'preparing', 'ready', 'starting'],
  ...['running', 'complete'],
];

/** Reason why a service has not converged. */
export interface Stall {
  readonly reason: string;
  /** Task whose log may explain it. */
  readonly task?: Task | undefined;
  /** Task that fills the slot which `reason` names. */
  readonly current?: Task | undefined;
}

interface SlotHistory {
  /** Index in {@link STEPS} of the furthest state that a task of the slot has reached. */
  step: number;
  /** Last progress of the pull of the slot's first task. */
  pull?: string | undefined;
  /**
   * IDs of the tasks that exited during the wait. The manager's task history is too short to count
   * restarts. The set is BOUNDED by the restarts during one wait.
   */
  readonly exits: Set<string>;
  /** Error of the last exit, and the number of exits in a row that had it. */
  streak: { readonly error: string; readonly count: number };
}

/**
 * Detector of a service that makes no progress. Progress means that a slot gets further than
 * before, so a task that restarts again and again makes none.
 */
export class StallDetector {
  #idleMs = 0;
  #isRepeating = false;
  /** IDs of the tasks that had exited before the wait began. */
  #earlier: ReadonlySet<string> | undefined;
  /** Histories by slot name. The map is BOUNDED by the slots of one service. */
  readonly #slots = new Map<string, SlotHistory>();

  /** True if the last poll found an exit that has happened several times in a row. */
  get isRepeating(): boolean {
    return this.#isRepeating;
  }

  /** True if a task has exited during the wait. */
  get hasExits(): boolean {
    return [...this.#slots.values()].some(({ exits }) => exits.size > 0);
  }

  /** Checks whether that many tasks of a slot have exited during the wait. */
  hasExited(slot: SlotProgress, times = 1): boolean {
    return this.#history(slot).exits.size >= times;
  }

  /**
   * Records a poll, `passedMs` after the previous one. Returns true if the service has made no
   * progress for longer than its spec explains.
   */
  record(spec: ServiceSpec, { slots }: Convergence, passedMs: number): boolean {
    const isFirst = this.#earlier === undefined;
    this.#earlier ??= new Set(slots.flatMap(({ ended }) => ended));
    this.#isRepeating = false;
    const advanced = slots.filter((slot) => this.#advance(slot, isJob(spec)));
    this.#idleMs = advanced.length > 0 && !isFirst ? 0 : this.#idleMs + passedMs;
    const isStarting = slots.some(
      ({ state, isUpToDate, ended }) =>
        isUpToDate && ended.length === 0 && (state === 'preparing' || state === 'starting'),
    );
    return this.#idleMs >= (isStarting ? START_TIMEOUT_MS : STALL_TIMEOUT_MS) + pausesMs(spec);
  }

  /** Describes why a service has not converged, such as `task web.1 is pending: …`. */
  explain(spec: ServiceSpec, { slots }: Convergence): Stall {
    const open = slots.filter(({ isDone }) => !isDone);
    const looping = [...open, ...slots].find((slot) => this.hasExited(slot, LOOP_EXITS_MIN));
    const slot =
      looping ??
      open.find(({ error }) => error !== '') ??
      open.find(({ isUpToDate }) => isUpToDate) ??
      open[0] ??
      slots.find((one) => this.hasExited(one));
    if (slot === undefined) {
      const reason = isGlobal(spec)
        ? 'no active node meets its placement constraints'
        : 'the manager has not created all of its tasks';
      return { reason };
    }
    const isRejected = slot.lastEnded?.Status?.State === 'rejected';
    const loop = isRejected ? 'cannot start' : 'exits after every start';
    const what = slot === looping ? loop : describeState(slot);
    const reason = `task ${spec.Name}.${slot.name} ${what}${slot.error && `: ${slot.error}`}`;
    const task = slot.lastEnded ?? (slot.state === 'starting' ? slot.task : undefined);
    return { reason, task, current: slot.task };
  }

  /** Updates a slot's history. Returns true if the slot has made progress. */
  #advance(slot: SlotProgress, isOfJob: boolean): boolean {
    const history = this.#history(slot);
    const exitsBefore = history.exits.size;
    for (const id of slot.ended) if (!this.#earlier?.has(id)) history.exits.add(id);
    if (history.exits.size > exitsBefore) {
      const error = slot.lastEnded?.Status?.Err ?? '';
      const before = error === history.streak.error ? history.streak.count : 0;
      history.streak = { error, count: before + history.exits.size - exitsBefore };
      this.#isRepeating ||= history.streak.count >= EQUAL_EXITS_MAX && slot.state !== 'complete';
    }
    const stepBefore = history.step;
    // A rollback makes a slot outdated, and the slot then begins again.
    history.step = slot.isUpToDate ? Math.max(stepBefore, STEPS.indexOf(slot.state)) : -1;
    const pullBefore = history.pull;
    if (slot.ended.length === 0) history.pull = pullProgressOf(slot.task);
    // A job's task may run for hours, and may need several attempts.
    const isWorking = slot.state === 'running' || history.exits.size > exitsBefore;
    const mayRetry = isOfJob && history.exits.size < JOB_ATTEMPTS_MAX;
    return history.step !== stepBefore || history.pull !== pullBefore || (mayRetry && isWorking);
  }

  #history({ name }: SlotProgress): SlotHistory {
    const history = this.#slots.get(name) ?? {
      step: -1,
      exits: new Set(),
      streak: { error: '', count: 0 },
    };
    this.#slots.set(name, history);
    return history;
  }
}

function describeState({ state, isUpToDate, ended, task }: SlotProgress): string {
  if (!isUpToDate) return 'still has the previous spec';
  if (ended.length > 0 && state !== 'pending') return 'has exited';
  if (state === 'preparing')
    return `is ${pullProgressOf(task) ?? 'preparing, such as by pulling its image'}`;
  return state === 'starting' ? 'is starting, and is not healthy yet' : `is ${state}`;
}

/** Returns the time for which a service's own settings may halt its progress. */
function pausesMs({ UpdateConfig, RollbackConfig, TaskTemplate }: ServiceSpec): number {
  const { StopGracePeriod = 0, Healthcheck } = TaskTemplate?.ContainerSpec ?? {};
  const delay = Math.max(UpdateConfig?.Delay ?? 0, RollbackConfig?.Delay ?? 0);
  const restartDelay = TaskTemplate?.RestartPolicy?.Delay ?? 0;
  const firstCheck = (Healthcheck?.StartPeriod ?? 0) + (Healthcheck?.Interval ?? 0);
  return (delay + StopGracePeriod + restartDelay + firstCheck) / NANOSECONDS_PER_MS;
}
