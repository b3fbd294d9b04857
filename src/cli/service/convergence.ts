import { compareNames } from '../../core/natural-order.ts';
import { isGlobal, isJob } from '../../protocol/docker/service-spec.ts';
import type { Service, Task } from '../common/docker-types.ts';
import { isSameSpec } from '../common/same-spec.ts';
import { replicasOf } from '../spec/service-mode.ts';
import { newestFirst, slotOf } from './task-references.ts';

/** Convergence progress of one slot of a replicated service, or of one node of a global service. */
export interface SlotProgress {
  /** Task slot number, or node ID for a global service. */
  readonly name: string;
  readonly state: string;
  /** Error of the slot's task, or else of the attempt before it. Empty if there is none. */
  readonly error: string;
  /** True if the slot's task has the service's current spec. */
  readonly isUpToDate: boolean;
  readonly isDone: boolean;
  readonly isCanary?: true;
  /** True if the task failed and has no replacement, as is briefly so after every failure. */
  readonly isLost: boolean;
  /** IDs of the slot's failed, rejected or completed tasks that have the current spec. */
  readonly ended: readonly string[];
  /** Task that fills the slot. */
  readonly task?: Task | undefined;
  /** Newest of the `ended` tasks. */
  readonly lastEnded?: Task | undefined;
}

export interface Convergence {
  readonly desired: number;
  readonly done: number;
  readonly isConverged: boolean;
  readonly slots: readonly SlotProgress[];
}

/** Values of a task's `DesiredState` that mean the task should run now or soon. */
const ACTIVE_STATES: ReadonlySet<string> = new Set(['ready', 'running']);
const FAILED_STATES: ReadonlySet<string> = new Set(['failed', 'rejected']);
const ENDED_STATES: ReadonlySet<string> = new Set([...FAILED_STATES, 'complete']);

/**
 * Computes how far a service's tasks have converged to its spec. A task slot has converged when its
 * task runs, or has completed and was not replaced. In a job, only completed tasks count.
 *
 * @param tasks - All tasks of the service, including the task history.
 * @param upToDate - Tasks that the manager considers up to date. By default, the specs decide.
 */
export function assessConvergence(
  service: Service,
  tasks: readonly Task[],
  upToDate: readonly Task[] = tasks.filter((task) => hasSpecOf(service, task)),
): Convergence {
  const upToDateIds = new Set(upToDate.map(({ ID }) => ID));
  const isUpToDate = ({ ID }: Task): boolean => upToDateIds.has(ID);
  const isGlobalMode = isGlobal(service.Spec);
  const current = isJob(service.Spec) ? tasks.filter((task) => isOfThisRun(service, task)) : tasks;
  const histories = [...Map.groupBy(newestFirst(current), slotOf)];
  const active = histories.filter(([, history]) => history.some(isActive));
  // Include slots whose task failed permanently, so that the progress output shows the failure.
  const all = [...active, ...histories.filter(([, history]) => !history.some(isActive))];
  const nodes = isJob(service.Spec) ? all : active;
  const slots = (isGlobalMode ? nodes : all.slice(0, replicasOf(service.Spec)))
    .map(([name, history]) => slotProgress(service, name, history, isUpToDate))
    .sort((a, b) => compareNames(a.name, b.name));
  const done = slots.filter((slot) => slot.isDone).length;
  const desired = isGlobalMode ? slots.length : replicasOf(service.Spec);
  // A global service without tasks has not converged: the orchestrator has not processed it yet.
  return { desired, done, isConverged: done === desired && (desired > 0 || !isGlobalMode), slots };
}

/** An update starts a new iteration of a job, so earlier completions do not count. */
function isOfThisRun(service: Service, task: Task): boolean {
  const desired = service.JobStatus?.JobIteration?.Index ?? 0;
  return (task.JobIteration?.Index ?? 0) === desired;
}

/** Returns the newest task that has failed, was rejected, or has exited by itself. */
export function latestExit(tasks: readonly Task[]): Task | undefined {
  return newestFirst(tasks).find(hasEnded);
}

/** Checks whether a service's last change was a rollback, which may have finished. */
export function isRollingBack({ UpdateStatus }: Service): boolean {
  return UpdateStatus?.State?.startsWith('rollback_') ?? false;
}

function hasEnded({ Status }: Task): boolean {
  return ENDED_STATES.has(Status?.State ?? '');
}

function isActive(task: Task): boolean {
  return ACTIVE_STATES.has(task.DesiredState ?? '');
}

function slotProgress(
  service: Service,
  name: string,
  history: readonly Task[],
  isUpToDate: (task: Task) => boolean,
): SlotProgress {
  const current = history.find(isActive) ?? history[0];
  const state = current?.Status?.State ?? 'new';
  const ofThisSpec = history.filter(isUpToDate);
  const isCurrent = current !== undefined && isUpToDate(current);
  // A node reports a failure's exit code at once, and the state after it has cleaned up.
  const isUp = state === 'running' && !current?.Status?.ContainerStatus?.ExitCode;
  const isRunning = isUp && current?.DesiredState === 'running' && !isJob(service.Spec);
  return {
    name,
    state,
    error: current?.Status?.Err || ofThisSpec.find((task) => task !== current)?.Status?.Err || '',
    isUpToDate: isCurrent,
    isDone: isCurrent && (isRunning || state === 'complete'),
    isLost: isCurrent && FAILED_STATES.has(state),
    ended: ofThisSpec.filter(hasEnded).map(({ ID = '' }) => ID),
    task: current,
    lastEnded: ofThisSpec.find(hasEnded),
  };
}

/** A running task with an older spec still awaits replacement. */
function hasSpecOf(service: Service, task: Task): boolean {
  if (task.Spec === undefined) return true;
  const [actual, desired] = [task.Spec, service.Spec?.TaskTemplate].map((spec) => ({
    // The manager replaces no task for another `Isolation`, or for `Init: false` in place of none.
    ContainerSpec: {
      ...spec?.ContainerSpec,
      Isolation: '',
      Init: spec?.ContainerSpec?.Init === true,
    },
    ForceUpdate: String(spec?.ForceUpdate ?? 0),
  }));
  return isSameSpec(actual, desired);
}
