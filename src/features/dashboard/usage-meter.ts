import { readHostMounts } from '../../io/linux/control-groups.ts';
import {
  findOwnGroups,
  netnsOf,
  type OwnGroups,
  processesByNetns,
  readGroupUsage,
  readProcessUsage,
  readText,
  type Usage,
} from '../../io/linux/resource-usage.ts';
import type { TaskStatusReport } from '../../protocol/session-protocol.ts';
import type { TaskExecutor } from '../../runtime/task-executor.ts';

/** Place of a task's counters. */
interface Source {
  readonly groups: OwnGroups;
  /** Network namespace of a process task, whose processes count where it has no cgroup. */
  readonly netns: number | undefined;
}

type Tasks = Pick<TaskExecutor, 'statuses' | 'processDirectory'>;

/** Reads the CPU time and the memory of this node's tasks, without a call of the engine's API. */
export class UsageMeter {
  readonly #tasks: Tasks;
  /** Sources by task ID. The map is BOUNDED by the node's running tasks. */
  #sources: ReadonlyMap<string, Source> = new Map();

  constructor(tasks: Tasks) {
    this.#tasks = tasks;
  }

  /** Returns the use of every started task, by task ID. */
  async read(): Promise<ReadonlyMap<string, Usage>> {
    const sources = new Map<string, Source>();
    const readings = new Map<string, Usage>();
    let processes: Awaited<ReturnType<typeof processesByNetns>> | undefined;
    for (const status of this.#tasks.statuses()) {
      const { taskId, state, pid } = status;
      if (!pid || (state !== 'running' && state !== 'starting')) continue;
      const source = this.#sources.get(taskId) ?? (await this.#find(status));
      if (source !== undefined) sources.set(taskId, source);
      let { cpuMs, memoryBytes }: Partial<Usage> = source
        ? await readGroupUsage(source.groups)
        : {};
      if (source?.netns !== undefined && (cpuMs === undefined || memoryBytes === undefined)) {
        processes ??= await processesByNetns();
        const summed = await readProcessUsage(processes.get(source.netns) ?? []);
        cpuMs ??= summed.cpuMs;
        memoryBytes ??= summed.memoryBytes;
      }
      readings.set(taskId, { cpuMs, memoryBytes });
    }
    this.#sources = sources;
    return readings;
  }

  async #find({ taskId, containerId }: TaskStatusReport): Promise<Source | undefined> {
    const directory = this.#tasks.processDirectory(taskId);
    const memberships = directory && (await readText(`${directory}/cgroup`));
    if (!directory || !memberships) return undefined;
    return {
      groups: findOwnGroups(await readHostMounts(), memberships, containerId ?? taskId),
      netns: containerId === undefined ? await netnsOf(directory) : undefined,
    };
  }
}
