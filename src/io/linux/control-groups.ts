import { existsSync } from 'node:fs';
import { mkdir, readdir, readFile, rmdir, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { Log } from '../../core/capabilities.ts';
import { HOST_ROOT, seesContainerHost } from './container-host.ts';
import { isSystemdService, SCOPE_GROUP, TaskScope } from './task-scope.ts';

/** Name of the parent cgroup of weft's cgroups outside systemd's scope. */
const PARENT = 'weft';
/** Mount point of the cgroup v2 hierarchy on a host with systemd and without cgroup v1. */
const UNIFIED_ROOT = '/sys/fs/cgroup';
/** Default CFS bandwidth period of the kernel (Documentation/scheduler/sched-bwc.rst). */
const CPU_PERIOD_US = 100_000;
/** Minimum CPU quota of a cgroup that the kernel accepts, in microseconds. */
const CPU_QUOTA_US_MIN = 1_000;
/** Maximum number of attempts to remove a cgroup. A killed process stays in its cgroup briefly. */
const REMOVE_ROUNDS_MAX = 100;
const REMOVE_ROUND_MS = 20;
/** Maximum number of attempts to create a cgroup. */
const CREATE_ROUNDS_MAX = 100;

/** Controllers that weft uses. With cgroup v1, each may have its own hierarchy (cgroups(7)). */
export type Controller = 'cpu' | 'memory' | 'pids';

/** Combined resource limits of the processes in a cgroup. An absent field means no limit. */
export interface GroupLimits {
  /** CPU limit, where 10^9 equals one CPU. */
  readonly nanoCpus?: number;
  readonly memoryBytes?: number;
  readonly pids?: number;
}

/** Mount point and version (v1 or v2) of a cgroup controller. */
interface Hierarchy {
  readonly path: string;
  readonly version: 1 | 2;
}

/** Error for a cgroup controller that this host lacks or does not let weft use. */
export class ControllerError extends Error {
  override readonly name = 'ControllerError';
  readonly controller: Controller;

  constructor(
    detail: { readonly controller: Controller; readonly reason: string },
    options?: ErrorOptions,
  ) {
    super(`Cannot limit ${WORDS[detail.controller]}: ${detail.reason}`, options);
    this.controller = detail.controller;
  }
}

const WORDS: Readonly<Record<Controller, string>> = {
  cpu: 'processor time',
  memory: 'memory',
  pids: 'the number of processes',
};

/**
 * Access to this host's cgroups in v1, v2 or hybrid mode. A service of systemd with cgroup v2
 * creates each cgroup in the {@link TaskScope}. Any other agent creates the cgroup under `weft/`, in
 * every hierarchy where it has a limit. A later agent finds the cgroup by name in both places.
 */
export class ControlGroups {
  readonly #hierarchies: ReadonlyMap<Controller, Hierarchy>;
  readonly #scope: Pick<TaskScope, 'hold'> | undefined;

  /** @param mountinfo - Contents of /proc/self/mountinfo (proc(5)). */
  constructor(
    mountinfo: string,
    controllersOf: (path: string) => string,
    scope?: Pick<TaskScope, 'hold'>,
  ) {
    this.#scope = scope;
    this.#hierarchies = findHierarchies(mountinfo, controllersOf);
  }

  /** Discovers the cgroup controllers of this host, also from inside a container. */
  static async find(log: Log): Promise<ControlGroups> {
    const mountinfo = await readHostMounts();
    const paths = parseMounts(mountinfo).filter(({ type }) => type === 'cgroup2');
    const texts = await Promise.all(
      paths.map(async ({ path }): Promise<[string, string]> => {
        const text = await readFile(join(path, 'cgroup.controllers'), 'utf8').catch(() => '');
        return [path, text];
      }),
    );
    const known = new Map(texts);
    const canDelegate = isSystemdService() && known.get(UNIFIED_ROOT)?.includes('memory') === true;
    const directory = join(UNIFIED_ROOT, SCOPE_GROUP);
    const scope = canDelegate ? new TaskScope(log, directory) : undefined;
    // The cgroup of an adopted task must outlast the task, because it records an OOM kill.
    if (existsSync(directory)) void scope?.hold();
    return new ControlGroups(mountinfo, (path) => known.get(path) ?? '', scope);
  }

  /**
   * Creates a cgroup, or updates the limits of an existing cgroup. Without limits, creates a cgroup
   * only in systemd's scope, where the cgroup separates the task's memory from the agent's.
   *
   * @param name - Name of the cgroup: a single path component.
   * @returns the `cgroup.procs` files; a process joins the cgroup by writing `0` to each
   * @throws {ControllerError} if a limit cannot be set; created directories remain until
   *   {@link ControlGroups.remove}
   */
  async create(name: string, limits: GroupLimits): Promise<readonly string[]> {
    const isDelegated = (await this.#scope?.hold()) === true;
    const parent = isDelegated ? SCOPE_GROUP : PARENT;
    for (const controller of controllersFor(limits)) {
      const hierarchy = this.#hierarchies.get(controller);
      if (hierarchy === undefined) {
        throw new ControllerError({ controller, reason: 'this node has no control groups for it' });
      }
      const directory = join(hierarchy.path, parent, name);
      try {
        await createGroup(directory);
        if (hierarchy.version === 2) {
          // cgroup v2 needs the controller at each level. systemd owns the levels above its scope.
          if (!isDelegated) await enable(hierarchy.path, controller);
          await enable(dirname(directory), controller);
        }
        await setLimit(directory, hierarchy.version, controller, limits);
      } catch (error) {
        const code = (error as NodeJS.ErrnoException).code ?? String(error);
        const reason = `this node's control groups refuse it (${code})`;
        throw new ControllerError({ controller, reason }, { cause: error });
      }
    }
    const unified = isDelegated ? this.#hierarchies.get('memory') : undefined;
    if (unified !== undefined) await mkdir(join(unified.path, parent, name), { recursive: true });
    return this.files(name);
  }

  /** Returns the `cgroup.procs` files of a cgroup. The list is empty if the cgroup does not exist. */
  files(name: string): readonly string[] {
    const directories = this.#directories(name).filter((directory) => existsSync(directory));
    return directories.map((directory) => join(directory, 'cgroup.procs'));
  }

  /** Checks whether the OOM killer has killed a process of the cgroup. */
  async wasOutOfMemory(name: string): Promise<boolean> {
    const hierarchy = this.#hierarchies.get('memory');
    if (hierarchy === undefined) return false;
    const file = hierarchy.version === 2 ? 'memory.events' : 'memory.oom_control';
    const path = join(locate(hierarchy, name), file);
    const text = await readFile(path, 'utf8').catch(() => '');
    return Number(/^oom_kill (\d+)$/m.exec(text)?.[1] ?? 0) > 0;
  }

  /** Returns the PIDs in a cgroup. The list is empty if the cgroup does not exist. */
  async processes(name: string): Promise<readonly number[]> {
    const texts = await Promise.all(
      this.#directories(name).map((directory) =>
        readFile(join(directory, 'cgroup.procs'), 'utf8').catch(() => ''),
      ),
    );
    return [...new Set(texts.flatMap((text) => text.split('\n').filter(Boolean).map(Number)))];
  }

  /** Stops the processes of a cgroup from forking, so that they can be killed one by one. */
  async freezeNumber(name: string): Promise<void> {
    const hierarchy = this.#hierarchies.get('pids');
    if (hierarchy === undefined) return;
    const path = join(locate(hierarchy, name), 'pids.max');
    await writeFile(path, '0', { flag: 'r+' }).catch(() => {}); // Ignore a missing cgroup.
  }

  /** Removes a cgroup if it exists. Throws EBUSY if processes remain in it. */
  async remove(name: string): Promise<void> {
    for (const directory of this.#directories(name)) {
      await removeGroup(directory);
      // A non-empty parent cgroup remains, and systemd removes its scope.
      if (basename(dirname(directory)) === PARENT) await rmdir(dirname(directory)).catch(() => {});
    }
  }

  /** Returns the names of all weft cgroups on this host, including those of other agents. */
  async list(): Promise<readonly string[]> {
    const lists = await Promise.all(
      this.#directories('').map((directory) =>
        readdir(directory, { withFileTypes: true }).catch(() => []),
      ),
    );
    const directories = lists.flat().filter((entry) => entry.isDirectory());
    return [...new Set(directories.map((entry) => entry.name))].sort();
  }

  #directories(name: string): readonly string[] {
    const paths = new Set([...this.#hierarchies.values()].map(({ path }) => path));
    return [...paths].flatMap((path) => [join(path, PARENT, name), join(path, SCOPE_GROUP, name)]);
  }
}

/** Returns the directory of an existing cgroup in one hierarchy. */
function locate({ path }: Hierarchy, name: string): string {
  return join(path, existsSync(join(path, SCOPE_GROUP, name)) ? SCOPE_GROUP : PARENT, name);
}

/** Enables a controller of cgroup v2 for the children of a cgroup. */
async function enable(directory: string, controller: Controller): Promise<void> {
  const file = join(directory, 'cgroup.subtree_control');
  const enabled = (await readFile(file, 'utf8')).trim().split(' ');
  if (!enabled.includes(controller)) await writeFile(file, `+${controller}`);
}

/**
 * Returns the host's mountinfo, with mount points that this process can open. A container's own
 * cgroup mounts show only the cgroups that are removed with the container.
 */
export async function readHostMounts(): Promise<string> {
  if (!seesContainerHost()) return await readFile('/proc/self/mountinfo', 'utf8');
  const mountinfo = await readFile('/proc/1/mountinfo', 'utf8');
  return mountinfo.replaceAll(/^(?:\S+ ){4}/gm, `$&${HOST_ROOT}`);
}

/** Tries again if the end of another task removes the parent, while that is still empty. */
async function createGroup(directory: string): Promise<void> {
  for (let round = 1; ; round += 1) {
    try {
      await mkdir(directory, { recursive: true });
      return;
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException;
      if ((code !== 'ENOENT' && code !== 'ENODEV') || round >= CREATE_ROUNDS_MAX) throw error;
    }
  }
}

async function removeGroup(directory: string): Promise<void> {
  for (let round = 1; ; round += 1) {
    try {
      await rmdir(directory);
      return;
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException;
      if (code === 'ENOENT') return;
      if (code !== 'EBUSY' || round >= REMOVE_ROUNDS_MAX) throw error;
      await delay(REMOVE_ROUND_MS);
    }
  }
}

function controllersFor(limits: GroupLimits): readonly Controller[] {
  return [
    ...(limits.nanoCpus === undefined ? [] : (['cpu'] as const)),
    ...(limits.memoryBytes === undefined ? [] : (['memory'] as const)),
    ...(limits.pids === undefined ? [] : (['pids'] as const)),
  ];
}

/** Finds the mounted hierarchy of each controller. Prefers v1 to the unified hierarchy. */
function findHierarchies(
  mountinfo: string,
  controllersOf: (path: string) => string,
): ReadonlyMap<Controller, Hierarchy> {
  const found = new Map<Controller, Hierarchy>();
  const mounts = parseMounts(mountinfo);
  for (const controller of ['cpu', 'memory', 'pids'] as const) {
    const first = mounts.find(
      ({ type, options }) => type === 'cgroup' && options.split(',').includes(controller),
    );
    const second = mounts.find(
      ({ type, path }) =>
        type === 'cgroup2' && controllersOf(path).trim().split(' ').includes(controller),
    );
    if (first !== undefined) found.set(controller, { path: first.path, version: 1 });
    else if (second !== undefined) found.set(controller, { path: second.path, version: 2 });
  }
  return found;
}

/** Parses mountinfo (proc(5)). The filesystem type and options follow a single hyphen. */
export function parseMounts(mountinfo: string): readonly {
  readonly path: string;
  readonly type: string;
  readonly options: string;
}[] {
  return mountinfo
    .split('\n')
    .filter(Boolean)
    .map((line) => {
      const [before = '', after = ''] = line.split(' - ');
      const [type = '', , options = ''] = after.split(' ');
      return { path: before.split(' ')[4] ?? '', type, options };
    });
}

async function setLimit(
  directory: string,
  version: 1 | 2,
  controller: Controller,
  limits: GroupLimits,
): Promise<void> {
  const put = (file: string, value: string) =>
    writeFile(join(directory, file), value, { flag: 'r+' });
  if (controller === 'cpu') {
    const requestedUs = Math.round(((limits.nanoCpus ?? 0) / 1e9) * CPU_PERIOD_US);
    const quotaUs = Math.max(CPU_QUOTA_US_MIN, requestedUs);
    if (version === 2) return await put('cpu.max', `${quotaUs} ${CPU_PERIOD_US}`);
    await put('cpu.cfs_period_us', String(CPU_PERIOD_US));
    return await put('cpu.cfs_quota_us', String(quotaUs));
  }
  if (controller === 'pids') return await put('pids.max', String(limits.pids ?? 'max'));
  await setMemoryLimit(put, version, limits.memoryBytes ?? 0);
}

/** Also allows the same amount of swap, as Docker does by default (moby `daemon_unix.go`). */
async function setMemoryLimit(
  put: (file: string, value: string) => Promise<void>,
  version: 1 | 2,
  bytes: number,
): Promise<void> {
  const ifThere = (error: NodeJS.ErrnoException): void => {
    if (error.code !== 'ENOENT') throw error; // Swap limit files exist only with swap accounting.
  };
  if (version === 2) {
    await put('memory.max', String(bytes));
    return await put('memory.swap.max', String(bytes)).catch(ifThere);
  }
  // The memory+swap limit may never be below the memory limit, so lift the memory+swap limit first.
  await put('memory.memsw.limit_in_bytes', '-1').catch(ifThere);
  await put('memory.limit_in_bytes', String(bytes));
  // The kernel reads 64 bits, so a larger sum would wrap around to a tiny limit.
  if (bytes >= 2 ** 62) return;
  await put('memory.memsw.limit_in_bytes', String(2 * bytes)).catch(ifThere);
}
