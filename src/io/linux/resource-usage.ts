// Reads the CPU time and the memory of tasks from cgroups and procfs.
import { readdir, readFile, stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { parseMounts } from './control-groups.ts';

/** Length of a clock tick in procfs. `USER_HZ` is 100 on x86-64 and arm64. */
const TICK_MS = 10;
const KIB = 1_024;

/** Use of resources. A field is undefined if the kernel does not tell its value. */
export interface Usage {
  /** CPU time since the start. */
  readonly cpuMs: number | undefined;
  readonly memoryBytes: number | undefined;
}

interface Group {
  readonly directory: string;
  readonly version: 1 | 2;
}

/**
 * Reads the counters of a task's own cgroups. A process without one shares the agent's, which must
 * not count. As in `docker stats`, memory excludes the inactive file cache.
 *
 * @param owner - ID of the container or task, which the name of its cgroup contains.
 */
export async function readGroupUsage(
  mounts: ReturnType<typeof parseMounts>,
  processDirectory: string,
  owner: string,
): Promise<Usage> {
  const memberships = await readText(`${processDirectory}/cgroup`);
  const find = (controller: string): Group | undefined => {
    const has = (list: string): boolean => list.split(',').includes(controller);
    const first = mounts.find(({ type, options }) => type === 'cgroup' && has(options));
    const mount = first ?? mounts.find(({ type }) => type === 'cgroup2');
    const [, , path = ''] =
      [...memberships.matchAll(/^\d+:([^:]*):(.*)$/gm)].find(([, controllers = '']) =>
        first ? has(controllers) : controllers === '',
      ) ?? [];
    // An init system in a container moves its first process into a child of the container's cgroup.
    const names = path.split('/');
    const depth = names.findIndex((name) => name.includes(owner));
    if (mount === undefined || depth < 0) return undefined;
    return { directory: join(mount.path, ...names.slice(0, depth + 1)), version: first ? 1 : 2 };
  };
  const [cpu, memory] = [find('cpuacct'), find('memory')];
  return {
    cpuMs: cpu && (await groupCpuMs(cpu)),
    memoryBytes: memory && (await groupBytes(memory)),
  };
}

async function groupCpuMs({ directory, version }: Group): Promise<number | undefined> {
  const [file, key, perMs] =
    version === 2 ? ['cpu.stat', 'usage_usec', 1e3] : ['cpuacct.usage', '', 1e6];
  const used = numberAfter(key, await readText(join(directory, file)));
  return used && used / perMs;
}

async function groupBytes({ directory, version }: Group): Promise<number | undefined> {
  const [file, key] =
    version === 2
      ? ['memory.current', 'inactive_file']
      : ['memory.usage_in_bytes', 'total_inactive_file'];
  const used = numberAfter('', await readText(join(directory, file)));
  const cached = numberAfter(key, await readText(join(directory, 'memory.stat'))) ?? 0;
  return used && Math.max(0, used - cached);
}

/** Identifies the network namespace of a process, unless the process has ended. */
export async function netnsOf(processDirectory: string): Promise<number | undefined> {
  return (await stat(`${processDirectory}/ns/net`).catch(() => undefined))?.ino;
}

/** Lists the procfs directories of this host's processes by their {@link netnsOf}. */
export async function processesByNetns(): Promise<ReadonlyMap<number | undefined, string[]>> {
  const pids = (await readdir('/proc')).filter((name) => /^\d+$/.test(name));
  const directories = pids.map((pid) => `/proc/${pid}`);
  const namespaces = await Promise.all(directories.map(netnsOf));
  return Map.groupBy(directories, (_, index) => namespaces[index]);
}

/**
 * Adds up processes and the children that they have reaped. The memory is their anonymous pages,
 * and the largest set of shared pages once. An exact share would need a walk of the page tables.
 */
export async function readProcessUsage(directories: readonly string[]): Promise<Usage> {
  let [ticks, anonymousKib, sharedKib] = [0, 0, 0];
  for (const directory of directories) {
    const line = await readText(`${directory}/stat`);
    const status = await readText(`${directory}/status`);
    const kib = (key: string): number => numberAfter(`${key}:`, status) ?? 0;
    // Fields 14 to 17 are utime, stime, cutime and cstime. Field 3 follows the name (proc(5)).
    const times = line
      .slice(line.lastIndexOf(')') + 2)
      .split(' ')
      .slice(11, 15);
    for (const time of times) ticks += Number(time);
    anonymousKib += kib('RssAnon');
    sharedKib = Math.max(sharedKib, kib('RssFile') + kib('RssShmem'));
  }
  return { cpuMs: ticks * TICK_MS, memoryBytes: (anonymousKib + sharedKib) * KIB };
}

/** Reads a file that disappears with its process or cgroup. The text is then empty. */
function readText(path: string): Promise<string> {
  return readFile(path, 'utf8').catch(() => '');
}

function numberAfter(key: string, text: string): number | undefined {
  const [, digits] = new RegExp(`^${key}\\s*(\\d+)`, 'm').exec(text) ?? [];
  return digits === undefined ? undefined : Number(digits);
}
