import { readdirSync, readFileSync } from 'node:fs';
import type { ThreadGroup } from './governor.ts';

/** Prefix of the names of weft's own threads. The other threads of an agent are Node's. */
export const THREAD_PREFIX = 'weft-';
export const PACKET_THREAD_NAME: string = `${THREAD_PREFIX}packets`;
export const DNS_THREAD_NAME: string = `${THREAD_PREFIX}dns`;

/** Kind of a clock ID that names a process's exact CPU time (linux/posix-timers_types.h). */
const CPUCLOCK_SCHED = 2;

export interface ProcessThread {
  readonly id: number;
  readonly name: string;
}

/** Lists the threads of a process, beginning with its first. Lists none after its exit. */
export function threadsOf(pid: number): ProcessThread[] {
  return orElse([], () => readdirSync(`/proc/${pid}/task`))
    .map((id) => ({ id: Number(id), name: readThreadFile(pid, Number(id), 'comm').trim() }))
    .sort((a, b) => Number(b.id === pid) - Number(a.id === pid) || a.id - b.id);
}

/** Returns all threads of a process that starts no other process. */
export function wholeProcess(pid: number): ThreadGroup {
  const list = () => threadsOf(pid).map(({ id }) => id);
  return { clock: (~pid << 3) | CPUCLOCK_SCHED, list, isInherited: true };
}

/** Returns the time for which a thread was ready but had no core, if the kernel records that. */
export function waitSecondsOf(pid: number, threadId: number): number | undefined {
  const [, waitNs] = readThreadFile(pid, threadId, 'schedstat').split(' ');
  return waitNs === undefined ? undefined : Number(waitNs) / 1e9;
}

function readThreadFile(pid: number, threadId: number, name: string): string {
  return orElse('', () => readFileSync(`/proc/${pid}/task/${threadId}/${name}`, 'utf8'));
}

/** Returns `fallback` for a process or thread that has exited. */
function orElse<Value>(fallback: Value, read: () => Value): Value {
  try {
    return read();
  } catch {
    return fallback;
  }
}
