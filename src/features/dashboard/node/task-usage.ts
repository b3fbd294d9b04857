import { parseMounts, readHostMounts } from '../../../io/linux/control-groups.ts';
import {
  netnsOf,
  processesByNetns,
  readGroupUsage,
  readProcessUsage,
  type Usage,
} from '../../../io/linux/resource-usage.ts';
import type { TaskExecutor } from '../../../runtime/task-executor.ts';

/** Reads the CPU time and the memory of every started task, by ID, without the engine's API. */
export async function readTaskUsage(tasks: TaskExecutor): Promise<ReadonlyMap<string, Usage>> {
  const readings = new Map<string, Usage>();
  let mounts: ReturnType<typeof parseMounts> | undefined;
  let processes: Awaited<ReturnType<typeof processesByNetns>> | undefined;
  for (const { taskId, state, pid, containerId } of tasks.statuses()) {
    if (!pid || (state !== 'running' && state !== 'starting')) continue;
    const directory = tasks.processDirectory(taskId);
    if (directory === undefined) {
      readings.set(taskId, { cpuMs: undefined, memoryBytes: undefined });
      continue;
    }
    mounts ??= parseMounts(await readHostMounts());
    let { cpuMs, memoryBytes } = await readGroupUsage(mounts, directory, containerId ?? taskId);
    // A process task without a cgroup counts the processes in its network namespace.
    const isSummed =
      containerId === undefined && (cpuMs === undefined || memoryBytes === undefined);
    const netns = isSummed ? await netnsOf(directory) : undefined;
    if (netns !== undefined) {
      processes ??= await processesByNetns();
      const summed = await readProcessUsage(processes.get(netns) ?? []);
      cpuMs ??= summed.cpuMs;
      memoryBytes ??= summed.memoryBytes;
    }
    readings.set(taskId, { cpuMs, memoryBytes });
  }
  return readings;
}
