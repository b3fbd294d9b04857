// Real-time scheduling, unlike a weight, holds against the processes of every cgroup, and the
// kernel takes it from each child (sched(7)).
import { getEnvironmentData, setEnvironmentData } from 'node:worker_threads';
import { errno, errorName, ioprioSet, schedGetscheduler, schedSetscheduler } from '../linux/ffi.ts';

// Constants from linux/sched.h and linux/ioprio.h.
const SCHED_OTHER = 0;
const SCHED_RR = 2;
const SCHED_RESET_ON_FORK = 0x4000_0000;
const IOPRIO_WHO_PROCESS = 1;
const IOPRIO_CLASS_NONE = 0;

/** Key of the agent's {@link PriorityState} in the environment data, which new threads inherit. */
const KEY = 'weft.priority';

/** Level of a thread without real-time priority. */
export const ORDINARY = 0;
/** Thread ID that means the calling thread. */
export const THIS_THREAD = 0;

export interface PriorityState {
  /** Name of the error with which the host has refused real-time priority. */
  readonly refusal?: string | undefined;
  /** True if the host has refused to lock the agent's code in memory. */
  readonly isLockRefused?: boolean;
}

/** Returns undefined unless this process is an agent that asks for priority. */
export function priorityState(): PriorityState | undefined {
  return getEnvironmentData(KEY) as PriorityState | undefined;
}

/** Sets the state for this thread, and for those that it starts later. */
export function setPriorityState(state: PriorityState): void {
  setEnvironmentData(KEY, state);
}

/**
 * Gives a thread a real-time level from 1 to 99, or makes it {@link ORDINARY}. The priority of its
 * disk requests follows. Returns the error's name if the kernel refuses.
 *
 * @param isInherited - True if the threads and processes that it starts keep the level.
 */
export function setLevel(threadId: number, level: number, isInherited = false): string | undefined {
  const policy = level === ORDINARY ? SCHED_OTHER : SCHED_RR;
  const flag = isInherited ? 0 : SCHED_RESET_ON_FORK;
  if (schedSetscheduler(threadId, policy | flag, level) < 0) return errorName(errno());
  // The kernel derives this class from the scheduling policy, but only for a thread that has set it.
  ioprioSet(IOPRIO_WHO_PROCESS, threadId, IOPRIO_CLASS_NONE);
  return undefined;
}

export function isRealTime(threadId: number): boolean {
  return (schedGetscheduler(threadId) & ~SCHED_RESET_ON_FORK) === SCHED_RR;
}
