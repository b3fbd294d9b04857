import { readdirSync, readFileSync } from 'node:fs';
import koffi from 'koffi';

/** Duration of a tick in /proc/PID/stat (USER_HZ is 100). */
const TICK_MS = 10;
/**
 * Type of the per-process CPU clock that has nanosecond resolution (Linux `posix-timers_types.h`).
 */
const CPUCLOCK_SCHED = 2;
/**
 * Index of `cutime` among the fields after the command name in /proc/PID/stat. `cstime` is the next
 * field (proc_pid_stat(5)).
 */
const CHILDREN_FIELD = 13;

const clockGettime = koffi.load('libc.so.6').func('int clock_gettime(int, void *)');

/** Reads the CPU time of all threads of a process, plus the CPU time of its exited children. */
export function cpuMs(pid: number): number {
  const time = new BigInt64Array(2);
  if (clockGettime((~pid << 3) | CPUCLOCK_SCHED, time) !== 0) {
    throw new Error(`Cannot read the CPU time of process ${pid}: expected a running agent`);
  }
  const stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  const childTicks = Number(fields[CHILDREN_FIELD]) + Number(fields[CHILDREN_FIELD + 1]);
  return Number(time[0]) * 1e3 + Number(time[1]) / 1e6 + childTicks * TICK_MS;
}

/** Reads the voluntary context switches of each thread of a process, by thread id. */
export function wakeUps(pid: number): ReadonlyMap<string, number> {
  const counts = new Map<string, number>();
  for (const thread of readdirSync(`/proc/${pid}/task`)) {
    try {
      const status = readFileSync(`/proc/${pid}/task/${thread}/status`, 'utf8');
      counts.set(thread, Number(/^voluntary_ctxt_switches:\s+(\d+)/m.exec(status)?.[1]));
    } catch {
      // The thread exited after the directory was listed.
    }
  }
  return counts;
}

/** Counts the wake-ups of all threads since an earlier result of {@link wakeUps}. */
export function wakeUpsSince(pid: number, before: ReadonlyMap<string, number>): number {
  let sum = 0;
  for (const [thread, count] of wakeUps(pid)) sum += count - (before.get(thread) ?? 0);
  return sum;
}

/** Reads the resident or proportional set size of a process, in MB of 1,000,000 bytes. */
export function megabytes(pid: number, field: 'Rss' | 'Pss'): number {
  const text = readFileSync(`/proc/${pid}/smaps_rollup`, 'utf8');
  return (Number(new RegExp(`^${field}:\\s+(\\d+) kB`, 'm').exec(text)?.[1]) * 1_024) / 1e6;
}
