import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { availableParallelism, cpus, release } from 'node:os';
import type { Lab, LabHost } from '../test/support/lab/lab.ts';

/**
 * Number of ticks per second in /proc/stat. USER_HZ is 100 on every architecture that Node
 * supports.
 */
const USER_HZ = 100;

/**
 * Returns the total busy time of all CPUs since boot, in seconds (proc_stat(5)). The total includes
 * programs, kernel threads, interrupts and softirqs. It excludes idle time and steal time.
 */
export function busyCpuSeconds(): number {
  const [line = ''] = readFileSync('/proc/stat', 'utf8').split('\n');
  const [, user = 0, nice = 0, system = 0, , , irq = 0, softirq = 0] = line
    .split(/\s+/)
    .map(Number);
  return (user + nice + system + irq + softirq) / USER_HZ;
}

/**
 * Runs lowest-priority busy loops on all CPUs during `work`, so that no CPU halts. In a virtual
 * machine, a halted CPU takes up to a millisecond to wake, which would distort latency
 * measurements.
 */
export async function withCpusAwake<Result>(
  lab: Lab,
  netns: string | LabHost,
  work: () => Promise<Result>,
): Promise<Result> {
  const command = ['nice', '-n', '19', 'sh', '-c', 'while :; do :; done'];
  const loops = Array.from({ length: availableParallelism() }, () => lab.spawn(netns, command));
  try {
    return await work();
  } finally {
    const ended = loops.map((loop) => once(loop, 'exit'));
    for (const loop of loops) loop.kill('SIGKILL');
    await Promise.all(ended);
  }
}

/**
 * Describes the CPUs, kernel and Node version in one line. Results from different machines are not
 * comparable.
 */
export function describeMachine(): string {
  const model = cpus()[0]?.model ?? 'unknown CPU';
  return `${cpus().length} CPUs (${model}), Linux ${release()}, Node ${process.versions.node}`;
}
