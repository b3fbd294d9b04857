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
import type { Lab, LabHost } from '../lab/lab.ts';
import { Lines } from '../lab/lines.ts';
import { GO_SETTINGS } from './docker-command.ts';

const CGROUPS = '/sys/fs/cgroup';
const PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin';
/**
 * Shell commands that give an engine a private /run, /opt and writable /etc. dockerd and containerd
 * write to these fixed paths.
 */
const PRIVATE_MOUNTS = [
  'mount -t tmpfs tmpfs /run',
  'mount -t tmpfs tmpfs /opt',
  'mkdir /run/etc /run/etc.work',
  'mount -t overlay overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/etc.work /etc',
  // The real host's /etc/docker holds its settings and a key that would give all engines the same
  // ID.
  'rm -rf /etc/docker',
  '{ [ -z "$NAMESERVER" ] || { rm -f /etc/resolv.conf && echo "nameserver $NAMESERVER" >/etc/resolv.conf; }; }',
  // An engine searches these directories for plugins regardless of its flags.
  'mkdir -p /run/docker/plugins /etc/docker/plugins',
  'mount --bind "$PLUGINS" /run/docker/plugins',
  'mount --bind "$PLUGINS" /etc/docker/plugins',
];

/** Paths and DNS setting of an engine's namespaces. */
export interface EngineFiles {
  /** Directory for all files that the engine and its containers write. */
  readonly folder: string;
  /** Directory that is mounted at the engine's plugin directories. */
  readonly plugins: string;
  /** Log file for the output of all processes in the namespaces. */
  readonly log: string;
  /** Address of the engine's DNS server. Defaults to the real host's DNS server. */
  readonly nameserver?: string;
}

/**
 * Mount, PID and UTS namespaces for an engine, inside the network namespace of a lab host. Killing
 * the init process kills all other processes, which frees their mounts and network namespaces. The
 * cgroups below {@link EngineNamespaces.cgroup} are removed by name.
 */
export class EngineNamespaces {
  readonly host: LabHost;
  /** Name of the containers' parent cgroup in each cgroup hierarchy. */
  readonly cgroup: string;
  readonly #lab: Lab;
  readonly #log: string;
  readonly #child: ChildProcess;
  readonly #exitHook = (): void => this.#destroyNow();

  private constructor(lab: Lab, host: LabHost, files: EngineFiles) {
    const { folder, plugins, log, nameserver = '' } = files;
    this.host = host;
    this.cgroup = `${host.netns}-engine`;
    this.#lab = lab;
    this.#log = log;
    for (const path of [folder, plugins]) mkdirSync(path, { recursive: true });
    const namespaces = 'unshare --mount --uts --pid --fork --kill-child --mount-proc'.split(' ');
    const prepare = [`hostname ${host.name}`, ...PRIVATE_MOUNTS, 'echo ready'].join(' && ');
    // docker-init reaps the orphaned processes of shims and daemons.
    const script = `${prepare} && exec docker-init -- sleep infinity >>"$LOG" 2>&1`;
    const environment = [...this.#environment(), `PLUGINS=${plugins}`, `NAMESERVER=${nameserver}`];
    this.#child = lab.spawn(host, [...environment, ...namespaces, 'sh', '-c', script]);
    process.once('exit', this.#exitHook);
  }

  /** Creates the namespaces. @throws {Error} with the error output if a mount fails */
  static async create(lab: Lab, host: LabHost, files: EngineFiles): Promise<EngineNamespaces> {
    const made = new EngineNamespaces(lab, host, files);
    try {
      await new Lines(made.#child).until(/^ready$/);
      return made;
    } catch (error) {
      await made.destroy();
      throw error;
    }
  }

  /**
   * Process ID of the namespaces' init process, as seen by the test.
   *
   * @throws {Error} if the init process has exited
   */
  get pid(): number {
    const [first] = childrenOf(this.#child.pid ?? 0);
    if (first === undefined) throw new Error(`The namespaces of ${this.host.name} no longer exist`);
    return first;
  }

  /**
   * Starts a command in the namespaces and appends its output to the log.
   *
   * @returns a wrapper process whose only child is the command, and which exits with the command
   */
  spawn(command: readonly string[]): ChildProcess {
    const enter = ['nsenter', `--target=${this.pid}`, '--mount', '--uts', '--pid', '--'];
    const toLog = ['sh', '-c', 'exec "$@" >>"$LOG" 2>&1', 'sh'];
    const argv = [...this.#environment(), ...enter, ...toLog, ...command];
    return this.#lab.spawn(this.host, argv, { stdio: 'ignore' });
  }

  /** Kills all processes in the namespaces, as a host crash would, and removes their cgroups. */
  async destroy(): Promise<void> {
    process.removeListener('exit', this.#exitHook);
    if (this.#child.exitCode === null && this.#child.signalCode === null) {
      const ended = once(this.#child, 'exit');
      this.#kill();
      this.#thaw();
      await ended;
    }
    this.#removeCgroups();
  }

  /**
   * Returns an `env` command prefix that drops inherited variables, such as proxy settings and test
   * runner hooks.
   */
  #environment(): string[] {
    const go = Object.entries(GO_SETTINGS).map(([name, value]) => `${name}=${value}`);
    return ['env', '-i', ...go, `PATH=${PATH}`, 'HOME=/run', `LOG=${this.#log}`];
  }

  /** Kills the init process. `unshare` exits once all processes in the namespaces have exited. */
  #kill(): void {
    const [first] = childrenOf(this.#child.pid ?? 0);
    if (first === undefined) this.#child.kill('SIGKILL');
    else process.kill(first, 'SIGKILL');
  }

  /** Destroys the namespaces synchronously, because an exit handler cannot await. */
  #destroyNow(): void {
    try {
      this.#kill();
    } catch {
      // The lab has already killed the process.
    }
    this.#thaw();
    this.#removeCgroups();
  }

  /** Thaws paused containers, because a frozen process cannot exit. */
  #thaw(): void {
    for (const tree of this.#trees()) thaw(tree);
  }

  #removeCgroups(): void {
    for (const tree of this.#trees()) removeCgroup(tree);
  }

  /**
   * Returns the engine's cgroup directories: one with cgroup v2, or one per controller with cgroup
   * v1.
   */
  #trees(): readonly string[] {
    const trees = ['', ...readdirSync(CGROUPS)].map((tree) => join(CGROUPS, tree, this.cgroup));
    return trees.filter((tree) => existsSync(tree));
  }
}

/** Returns the unreaped children of a process, or an empty list if the process has exited. */
export function childrenOf(pid: number): number[] {
  try {
    const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8');
    return children.trim().split(' ').filter(Boolean).map(Number);
  } catch {
    return [];
  }
}

/** Thaws a cgroup and its descendants. Supports the freezers of cgroup v1 and v2. */
function thaw(path: string): void {
  for (const entry of readdirSync(path, { withFileTypes: true })) {
    if (entry.isDirectory()) thaw(join(path, entry.name));
  }
  for (const [file, state] of [
    ['freezer.state', 'THAWED'],
    ['cgroup.freeze', '0'],
  ] as const) {
    if (existsSync(join(path, file))) writeFileSync(join(path, file), state);
  }
}

/** Removes a cgroup and its descendants. Retries until the kernel has reaped their processes. */
function removeCgroup(path: string): void {
  for (const entry of readdirSync(path, { withFileTypes: true })) {
    if (entry.isDirectory()) removeCgroup(join(path, entry.name));
  }
  const pause = new Int32Array(new SharedArrayBuffer(4));
  for (let attempts = 500; attempts > 0; attempts -= 1) {
    try {
      rmdirSync(path);
      return;
    } catch {
      Atomics.wait(pause, 0, 0, 10);
    }
  }
  throw new Error(`Cannot remove ${path}: the cgroup still has processes`);
}
