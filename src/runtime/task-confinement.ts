import { closeSync, existsSync, readFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join, normalize, resolve } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { Log } from '../core/capabilities.ts';
import { ControlGroups, ControllerError } from '../io/linux/control-groups.ts';
import { processesInNetns } from '../io/linux/netns.ts';
import { type SecretFile, SecretMountError } from '../io/linux/secret-mounts.ts';
import { SecretMountsOpener } from '../io/linux/secret-mounts-opener.ts';
import { CommandError, killProcess, type RunCommand } from '../io/process.ts';
import type { FileAssignment, TaskAssignment } from '../protocol/session-protocol.ts';
import { RuntimeError } from './task-runtime.ts';

/** Resource names that prlimit(1) accepts. Docker uses the same names for ulimits. */
const ULIMITS: ReadonlySet<string> = new Set(
  'as core cpu data fsize locks memlock msgqueue nice nofile nproc rss rtprio rttime sigpending stack'.split(
    ' ',
  ),
);

/** File from which the C library reads its DNS servers (resolv.conf(5)). */
const RESOLV_CONF = '/etc/resolv.conf';
/**
 * Socket directories of systemd-resolved and nscd(8), hidden from tasks that have their own
 * resolv.conf. glibc would query these daemons and bypass resolv.conf (nss-resolve(8)). Neither
 * daemon can distinguish a task from a host process.
 */
const HOST_RESOLVERS = ['/run/systemd/resolve', '/run/nscd'];
/** Name of the copy of a task's resolv.conf in the task's state directory. */
const RESOLVER_FILE = 'resolv.conf';
/** File with the bias of the OOM killer for the reading or writing process (proc(5)). */
const OOM_SCORE_FILE = '/proc/self/oom_score_adj';

/**
 * Maximum number of times that SIGKILL is sent to a task's remaining processes. A killed process
 * exits within a scheduler tick, but a process in uninterruptible sleep may never exit.
 */
const KILL_ROUNDS_MAX = 50;
const KILL_ROUND_MS = 20;

/** Cgroups and mount namespace that confine a task. */
export interface Confinement {
  /** Files to which a process writes 0 to join the cgroups and drop the agent's OOM protection. */
  readonly groupFiles: readonly string[];
  /** File descriptor of the task's mount namespace. Undefined if the task uses the host's. */
  readonly mountNamespace: number | undefined;
}

/** Function that returns the data of a secret or config by id. */
export type ReadContent = (id: string) => Uint8Array | undefined;

/** Returns the text of a task's resolv.conf, or undefined if it uses the host's file. */
export type ResolverText = (task: TaskAssignment) => Promise<string | undefined>;

/** Namespace and cgroup of a task, which hold even processes that changed session or group. */
export interface TaskPlace {
  /** Name of the task's network namespace. */
  readonly netns: string;
  /** Name of the task's cgroup. The cgroup may not exist. */
  readonly group: string;
}

/** Creator of a task's cgroups, and of the mount namespace for its files and resolv.conf. */
export class Confiner {
  readonly #log: Log;
  readonly #content: ReadContent;
  readonly #resolver: ResolverText;
  readonly #run: RunCommand;
  readonly #opener = new SecretMountsOpener();
  #groups: Promise<ControlGroups> | undefined;

  constructor(deps: {
    readonly log: Log;
    readonly content: ReadContent;
    readonly resolver: ResolverText;
    readonly run: RunCommand;
  }) {
    this.#log = deps.log;
    this.#content = deps.content;
    this.#resolver = deps.resolver;
    this.#run = deps.run;
  }

  /** Cgroup hierarchies of this host, discovered on first use. */
  get groups(): Promise<ControlGroups> {
    this.#groups ??= ControlGroups.find(this.#log).catch((error: unknown) => {
      this.#groups = undefined; // The next task tries again.
      throw error;
    });
    return this.#groups;
  }

  /**
   * Creates the cgroups and the mount namespace that a task needs.
   *
   * @param place - Name of the task's cgroup, and a scratch directory for the setup.
   * @throws {RuntimeError} if this node cannot apply a limit or provide a file
   */
  async confine(
    task: TaskAssignment,
    place: { readonly group: string; readonly scratch: string },
  ): Promise<Confinement> {
    await this.#tryUlimits(task);
    await this.#limit(task, place.group);
    const groupFiles = await this.groupFiles(place.group);
    return { groupFiles, mountNamespace: await this.#mountFiles(task, place.scratch) };
  }

  /** Applies each ulimit to a test process. Only the kernel can tell what this host allows. */
  async #tryUlimits(task: TaskAssignment): Promise<void> {
    for (const ulimit of task.ulimits ?? []) {
      const { name } = ulimit;
      if (!ULIMITS.has(name)) {
        throw new RuntimeError({ code: 'BAD_ULIMIT', name, reason: 'there is no such limit' });
      }
      try {
        await this.#run(['prlimit', ...ulimitOptions([ulimit]), 'true']);
      } catch (error) {
        const reason = error instanceof CommandError ? refusalOf(error) : String(error);
        throw new RuntimeError({ code: 'BAD_ULIMIT', name, reason }, { cause: error });
      }
    }
  }

  async #limit(task: TaskAssignment, group: string): Promise<void> {
    try {
      await (await this.groups).create(group, task.limits ?? {});
    } catch (error) {
      if (!(error instanceof ControllerError)) throw error;
      throw new RuntimeError({ code: 'LIMIT_REFUSED', reason: error.message }, { cause: error });
    }
  }

  /** Checks whether a running task with the state `directory` has its own mount namespace. */
  hasMounts({ files = [] }: TaskAssignment, directory: string): boolean {
    return files.length > 0 || existsSync(join(directory, RESOLVER_FILE));
  }

  /** Returns the {@link Confinement.groupFiles} of a task whose cgroups exist. */
  async groupFiles(
    group: string,
    ownOomScore: number = Number(readFileSync(OOM_SCORE_FILE, 'latin1')),
  ): Promise<readonly string[]> {
    const isProtected = ownOomScore < 0;
    return [...(await this.groups).files(group), ...(isProtected ? [OOM_SCORE_FILE] : [])];
  }

  /**
   * Removes the cgroups of unknown tasks, after killing their processes.
   *
   * @param prefix - Name prefix of this agent's cgroups.
   * @throws {Error} the operating system's error if a cgroup cannot be removed
   */
  async sweep(prefix: string, taskIds: readonly string[]): Promise<void> {
    const groups = await this.groups;
    for (const group of await groups.list()) {
      const taskId = group.slice(prefix.length);
      // Skip another agent's cgroups with a longer prefix, such as `weft-b-`. Ids have no hyphen.
      const isOwn = group.startsWith(prefix) && /^[A-Za-z0-9]+$/.test(taskId);
      if (!isOwn || taskIds.includes(taskId)) continue;
      await killTask({ netns: group, group }, groups);
      await groups.remove(group);
    }
  }

  /** Stops the helper that creates mount namespaces. Existing cgroups and namespaces remain. */
  async close(): Promise<void> {
    await this.#opener.close();
  }

  async #mountFiles(task: TaskAssignment, scratch: string): Promise<number | undefined> {
    const { files = [] } = task;
    const own = files.map((file): SecretFile => {
      const { path, uid, gid, mode } = file;
      return { path, uid, gid, mode, data: this.#contentOf(file) };
    });
    const resolver = await this.#resolverFile(task, scratch);
    const allFiles = resolver === undefined ? own : [...own, resolver];
    if (allFiles.length === 0) return undefined;
    const hidden = resolver === undefined ? [] : HOST_RESOLVERS;
    try {
      return await this.#opener.open(scratch, { files: allFiles, hidden });
    } catch (error) {
      if (!(error instanceof SecretMountError)) throw error;
      throw refusedFile(files, error);
    }
  }

  /**
   * Builds the task's resolv.conf and saves a copy in the task's state directory. The copy later
   * shows that the task has its own mount namespace.
   *
   * @returns undefined if the task uses the host's file, or if a secret or config provides
   *   /etc/resolv.conf
   */
  async #resolverFile(task: TaskAssignment, directory: string): Promise<SecretFile | undefined> {
    if ((task.files ?? []).some(({ path }) => normalize(path) === RESOLV_CONF)) return undefined;
    const text = await this.#resolver(task);
    if (text === undefined) return undefined;
    await writeFile(join(directory, RESOLVER_FILE), text);
    const data = new TextEncoder().encode(text);
    return { path: RESOLV_CONF, uid: 0, gid: 0, mode: 0o644, data, overLink: true };
  }

  #contentOf({ contentId, kind, name }: FileAssignment): Uint8Array {
    const data = this.#content(contentId);
    if (data === undefined) throw new RuntimeError({ code: 'CONTENT_NOT_FOUND', kind, name });
    return data;
  }
}

/** Returns the prlimit(1) options that set a task's ulimits. */
export function ulimitOptions(ulimits: TaskAssignment['ulimits'] = []): readonly string[] {
  const text = (value: number): string => (value < 0 ? 'unlimited' : String(value));
  return ulimits.map(({ name, soft, hard }) => `--${name}=${text(soft)}:${text(hard)}`);
}

/** Checks whether the command is a secret or config, which does not exist on the host. */
export function isOwnFile(task: TaskAssignment, command: string, directory: string): boolean {
  if (!command.includes('/')) return false;
  const path = resolve(directory, command);
  return (task.files ?? []).some((file) => normalize(file.path) === path);
}

/** Closes the file descriptor of a task's mount namespace, if there is one. */
export function closeConfinement(confinement: Confinement | undefined): void {
  if (confinement?.mountNamespace !== undefined) closeSync(confinement.mountNamespace);
}

/**
 * Kills all processes in the task's network namespace or cgroup, because a process may leave
 * either. Returns true if none remains.
 */
export async function killTask(place: TaskPlace, groups: ControlGroups): Promise<boolean> {
  await groups.freezeNumber(place.group);
  for (let round = 0; round < KILL_ROUNDS_MAX; round += 1) {
    const [inNetns, inGroup] = await Promise.all([
      processesInNetns(place.netns),
      groups.processes(place.group),
    ]);
    if (inNetns.length === 0 && inGroup.length === 0) return true;
    for (const pid of new Set([...inNetns, ...inGroup])) killProcess(pid);
    await delay(KILL_ROUND_MS);
  }
  return false;
}

/**
 * Converts a mount error to a {@link RuntimeError} that names the secret or config. The error's
 * path may be a parent directory of the file.
 */
function refusedFile(files: readonly FileAssignment[], error: SecretMountError): RuntimeError {
  const file = files.find(({ path }) => path === error.path || path.startsWith(`${error.path}/`));
  const other = error.path === RESOLV_CONF ? 'the resolver configuration' : 'a secret or config';
  const what = file === undefined ? other : `${file.kind} ${file.name}`;
  const { path, reason } = error;
  return new RuntimeError({ code: 'FILE_REFUSED', what, path, reason }, { cause: error });
}

function refusalOf({ detail, message }: CommandError): string {
  if (detail.code !== 'COMMAND_FAILED' || detail.stderr === '') return message;
  return detail.stderr.replace(/^prlimit: /, '');
}
