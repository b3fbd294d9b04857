import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmdirSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { eventually } from './cluster.ts';
import type { Lab, LabHost, Output } from './lab.ts';
import { Lines } from './lines.ts';

const CGROUPS = '/sys/fs/cgroup';
/** Timeout for the processes of an interrupted test to exit. */
const EXIT_TIMEOUT_MS = 10_000;
/**
 * CPU weight of ten processes, in cgroup v1 and v2. By default, all processes of a host would share
 * the time of one process on a busy machine.
 */
const CPU_WEIGHTS = { 'cpu.shares': 10_240, 'cpu.weight': 1_000 };

/** Shell script that joins the cgroups listed before `--`, then executes the command after `--`. */
const ENTER_GROUPS =
  'while [ "$1" != -- ]; do echo 0 >"$1/cgroup.procs" || exit; shift; done; shift; exec "$@"';

/** Shell script of the host's PID 1. The arguments are the host's name, folder and mount commands. */
const INIT = `set -e
hostname "$1"
cd "$2"
for top in etc opt; do
  mkdir "$top" "$top.work"
  mount -t overlay -o "lowerdir=/$top,upperdir=$PWD/$top,workdir=$PWD/$top.work" weft "/$top"
done
for top in lib tmp; do mkdir "$top" && mount --bind "$top" "/var/$top"; done
for top in /run /dev/shm; do mount -t tmpfs weft "$top"; done
umount --lazy /sys
mount -t sysfs sysfs /sys
eval "$3"
mount --make-rshared /
cd /
echo ready
# The shell reaps orphans while it waits.
sleep infinity &
wait`;

/** Cgroup hierarchy of this machine. */
interface Hierarchy {
  readonly path: string;
  readonly type: string;
  readonly options: string;
}

/**
 * Lab host that can run a container runtime. The host has its own PID 1, cgroup roots and host
 * name. Its changes of /etc, /opt, /run and /var/lib are private.
 */
export class IsolatedHost {
  readonly host: LabHost;
  readonly #lab: Lab;
  /** Cgroups of this machine that are the roots of the host's hierarchies. */
  readonly #roots: readonly string[];
  readonly #unshare: ChildProcess;
  readonly #pid: number;
  readonly #exitHook = (): void => this.#removeNow();

  private constructor(lab: Lab, host: LabHost, roots: readonly string[], unshare: ChildProcess) {
    this.#lab = lab;
    this.host = host;
    this.#roots = roots;
    this.#unshare = unshare;
    const { pid } = unshare;
    this.#pid = Number(readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8'));
    process.once('exit', this.#exitHook);
  }

  /**
   * Starts the host. Call {@link IsolatedHost.close} before closing the lab.
   *
   * @param layout - `unified` mounts only cgroup v2, also on a machine with a hybrid layout.
   *   `no-cpu` omits cgroup v1's CPU controller, in whose groups some kernels refuse real-time priority.
   */
  static async start(
    lab: Lab,
    host: LabHost,
    layout: 'native' | 'unified' | 'no-cpu' = 'native',
  ): Promise<IsolatedHost> {
    const folder = join(lab.folder, `${host.name}-root`);
    mkdirSync(folder);
    const all = hierarchies();
    const own = {
      native: all,
      unified: all.filter(({ type }) => type === 'cgroup2'),
      'no-cpu': all.filter(({ path }) => !/\/cpu\b/.test(path)),
    }[layout];
    const roots = own.map(({ path }) => makeGroup(path, host.netns));
    for (const [file, weight] of Object.entries(CPU_WEIGHTS)) {
      for (const path of roots.map((root) => join(root, file)).filter(existsSync)) {
        writeFileSync(path, String(weight));
      }
    }
    const unshare = lab.spawn(host, [
      ...['sh', '-c', ENTER_GROUPS, 'sh', ...roots, '--'],
      ...['unshare', '--pid', '--kill-child', '--mount-proc', '--uts', '--cgroup'],
      ...['sh', '-c', INIT, 'init', host.name, folder, mountCommands(own)],
    ]);
    await new Lines(unshare).next();
    const started = new IsolatedHost(lab, host, roots, unshare);
    // cgroup v2 passes controllers only to the children of a cgroup without processes.
    for (const root of roots) {
      const leaf = join(makeGroup(root, 'init'), 'cgroup.procs');
      for (const pid of processesOf(root)) writeFileSync(leaf, String(pid));
    }
    return started;
  }

  /** Returns the path through which the test reaches a file of the host. */
  path(path: string): string {
    return `/proc/${this.#pid}/root${path}`;
  }

  /** Writes a file of the host, and creates its folder. */
  write(path: string, content: string): void {
    mkdirSync(join(this.path(path), '..'), { recursive: true });
    writeFileSync(this.path(path), content);
  }

  /** Returns the command line that runs `command` on the host, by default in the cgroups of PID 1. */
  command(
    command: readonly string[],
    groups: readonly string[] = this.#roots.map((root) => join(root, 'init')),
  ): readonly string[] {
    const enter = ['nsenter', `--target=${this.#pid}`, '--mount', '--pid', '--uts', '--cgroup'];
    return ['sh', '-c', ENTER_GROUPS, 'sh', ...groups, '--', ...enter, '--', ...command];
  }

  /**
   * Runs a command on the host and waits for it to exit.
   *
   * @throws {Error} with the command's stderr if the command fails
   */
  async exec(command: readonly string[], timeoutMs = 180_000): Promise<Output> {
    return await this.#lab.exec(this.host, this.command(command), timeoutMs);
  }

  /** Starts a command on the host. */
  spawn(command: readonly string[], groups?: readonly string[]): ChildProcess {
    return this.#lab.spawn(this.host, this.command(command, groups));
  }

  /** Starts a weft agent on the host. See {@link Lab.spawnAgent}. */
  spawnAgent(command: readonly string[], groups?: readonly string[]): ChildProcess {
    return this.#lab.spawnAgent(this.host, this.command(command, groups));
  }

  /** Creates a cgroup in each of the host's hierarchies. Returns their paths on this machine. */
  makeGroups(name: string): readonly string[] {
    return this.#roots.map((root) => makeGroup(root, name));
  }

  /** Kills all processes of the host, and removes its cgroups. */
  async close(): Promise<void> {
    if (this.#unshare.exitCode === null && this.#unshare.signalCode === null) {
      const ended = once(this.#unshare, 'exit');
      process.kill(this.#pid, 'SIGKILL');
      await ended;
    }
    await removeGroups(this.#roots);
    process.removeListener('exit', this.#exitHook);
  }

  /** Removes the cgroups after the lab's exit hook has killed the processes. Cannot await. */
  #removeNow(): void {
    const deadlineMs = performance.now() + EXIT_TIMEOUT_MS;
    while (!tryRemoveGroups(this.#roots) && performance.now() < deadlineMs) {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
    }
  }
}

/** Returns the PIDs in a cgroup, without those in its children. */
export function processesOf(group: string): readonly number[] {
  return readFileSync(join(group, 'cgroup.procs'), 'utf8').split('\n').filter(Boolean).map(Number);
}

/** Removes cgroups with their children, as soon as their last processes have exited. */
export async function removeGroups(groups: readonly string[]): Promise<void> {
  const areRemoved = async () => tryRemoveGroups(groups) || undefined;
  await eventually(`${groups[0]} and its siblings are empty`, areRemoved);
}

/** Removes cgroups with their children. Returns false if one of them still has a process. */
function tryRemoveGroups(groups: readonly string[]): boolean {
  const remove = (group: string): void => {
    for (const entry of readdirSync(group, { withFileTypes: true })) {
      if (entry.isDirectory()) remove(join(group, entry.name));
    }
    rmdirSync(group);
  };
  try {
    for (const group of groups.filter(existsSync)) remove(group);
    return true;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EBUSY') return false;
    throw error;
  }
}

function makeGroup(parent: string, name: string): string {
  const group = join(parent, name);
  mkdirSync(group);
  // A new cpuset of cgroup v1 is empty, and then accepts no process.
  for (const file of ['cpuset.cpus', 'cpuset.mems']) {
    if (!existsSync(join(group, 'tasks')) || !existsSync(join(group, file))) continue;
    writeFileSync(join(group, file), readFileSync(join(parent, file)));
  }
  return group;
}

function hierarchies(): readonly Hierarchy[] {
  return readFileSync('/proc/self/mounts', 'utf8')
    .split('\n')
    .map((line) => {
      const [, path = '', type = '', options = ''] = line.split(' ');
      return { path, type, options };
    })
    .filter(({ path, type }) => type.startsWith('cgroup') && path.startsWith(CGROUPS));
}

/** Returns the shell commands that mount the hierarchies in a new cgroup namespace. */
function mountCommands(own: readonly Hierarchy[]): string {
  if (own.every(({ type }) => type === 'cgroup2')) return `mount -t cgroup2 cgroup2 ${CGROUPS}`;
  const mounts = own.map(
    ({ path, type, options }) => `mkdir ${path}; mount -t ${type} -o ${options} ${type} ${path}`,
  );
  return [`mount -t tmpfs weft ${CGROUPS}`, ...mounts].join('\n');
}
