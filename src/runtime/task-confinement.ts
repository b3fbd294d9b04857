import { closeSync, existsSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join, normalize, resolve } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { ControlGroups, ControllerError } from '../io/linux/control-groups.ts';
import { processesInNetns } from '../io/linux/netns.ts';
import { PrivateFileError, type SecretFile } from '../io/linux/secret-mounts.ts';
import { SecretMountsOpener } from '../io/linux/secret-mounts-opener.ts';
import { CommandError, killProcess, type RunCommand } from '../io/process.ts';
import type { FileAssignment, TaskAssignment } from '../manager/protocol/session-protocol.ts';
import { RuntimeError } from './task-runtime.ts';

/** The resources that prlimit(1) knows, which are Docker's names of ulimits. */
const ULIMITS: ReadonlySet<string> = new Set(
  'as core cpu data fsize locks memlock msgqueue nice nofile nproc rss rtprio rttime sigpending stack'.split(
    ' ',
  ),
);

/** What a task may use and see. */
export interface Confinement {
  /** What a process writes 0 to, to be in the task's control groups; none for a task without limits. */
  readonly groupFiles: readonly string[];
  /** Descriptor of its mount namespace; undefined if it sees what the host sees. */
  readonly mountNamespace: number | undefined;
}

/** Reads the content of a secret or config by its id. */
export type ReadContent = (id: string) => Uint8Array | undefined;

/** Says what is in the resolv.conf of a task; undefined if it is to have the host's. */
export type ResolverText = (task: TaskAssignment) => Promise<string | undefined>;

/** Where the C libraries look for servers of names (resolv.conf(5)). */
const RESOLV_CONF = '/etc/resolv.conf';
/**
 * Where services of the host answer for it, past resolv.conf: nss-resolve(8) asks systemd-resolved, and
 * glibc nscd(8). Neither knows a task from a process of the host.
 */
const HOST_RESOLVERS = ['/run/systemd/resolve', '/run/nscd'];
/** In a task's state directory: the resolv.conf that it was given. */
const RESOLVER_FILE = 'resolv.conf';

/** Makes what keeps a task to its limits and shows it its files. */
export class Confiner {
  readonly #content: ReadContent;
  readonly #resolver: ResolverText;
  readonly #run: RunCommand;
  readonly #opener = new SecretMountsOpener();
  #groups: Promise<ControlGroups> | undefined;

  constructor(deps: {
    readonly content: ReadContent;
    readonly resolver: ResolverText;
    readonly run: RunCommand;
  }) {
    this.#content = deps.content;
    this.#resolver = deps.resolver;
    this.#run = deps.run;
  }

  /** The control groups of this machine. */
  get groups(): Promise<ControlGroups> {
    this.#groups ??= ControlGroups.find();
    return this.#groups;
  }

  /**
   * Makes the control groups and the mount namespace that a task asks for.
   *
   * @param place - Its group's name, and a directory that is used meanwhile.
   * @throws {RuntimeError} naming what this node cannot do
   */
  async confine(
    task: TaskAssignment,
    place: { readonly group: string; readonly scratch: string },
  ): Promise<Confinement> {
    await this.#tryUlimits(task);
    const groupFiles = await this.#limit(task, place.group);
    return { groupFiles, mountNamespace: await this.#showFiles(task, place.scratch) };
  }

  /** Lets the kernel judge: what it allows depends on more than the numbers. */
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

  async #limit(task: TaskAssignment, group: string): Promise<readonly string[]> {
    if (task.limits === undefined) return [];
    try {
      return await (await this.groups).create(group, task.limits);
    } catch (error) {
      if (!(error instanceof ControllerError)) throw error;
      throw new RuntimeError({ code: 'LIMIT_REFUSED', reason: error.message }, { cause: error });
    }
  }

  /** Whether a task that runs was given a mount namespace. @param directory - Its state directory. */
  hasMounts({ files = [] }: TaskAssignment, directory: string): boolean {
    return files.length > 0 || existsSync(join(directory, RESOLVER_FILE));
  }

  /** See {@link Confinement.groupFiles}; of a task that was confined before. */
  async groupFiles(task: TaskAssignment, group: string): Promise<readonly string[]> {
    if (task.limits === undefined) return [];
    return (await this.groups).files(group, task.limits);
  }

  /**
   * Removes groups of tasks that are not known any more, with what runs in them.
   *
   * @param prefix - What the names of this agent's groups start with.
   * @throws {Error} the operating system's error if a group cannot be removed
   */
  async sweep(prefix: string, taskIds: readonly string[]): Promise<void> {
    const groups = await this.groups;
    for (const group of await groups.list()) {
      const taskId = group.slice(prefix.length);
      // Another agent's prefix may begin with this one's, but ids have no hyphen.
      const isOwn = group.startsWith(prefix) && /^[A-Za-z0-9]+$/.test(taskId);
      if (!isOwn || taskIds.includes(taskId)) continue;
      await killTask({ netns: group, group }, groups);
      await groups.remove(group);
    }
  }

  /** Ends what works in the background. What was made stays. */
  async close(): Promise<void> {
    await this.#opener.close();
  }

  async #showFiles(task: TaskAssignment, scratch: string): Promise<number | undefined> {
    const { files = [] } = task;
    const own = files.map((file): SecretFile => {
      const { path, uid, gid, mode } = file;
      return { path, uid, gid, mode, data: this.#contentOf(file) };
    });
    const resolver = await this.#resolverFile(task, scratch);
    const wanted = resolver === undefined ? own : [...own, resolver];
    if (wanted.length === 0) return undefined;
    const hidden = resolver === undefined ? [] : HOST_RESOLVERS;
    try {
      return await this.#opener.open(scratch, { files: wanted, hidden });
    } catch (error) {
      if (!(error instanceof PrivateFileError)) throw error;
      throw refusedFile(files, error);
    }
  }

  /** The task's resolv.conf, which is kept to tell that it has one; undefined if it sees the host's, or has its own as a file. */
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

/** An error may name the directory that would have been made for a file. */
function refusedFile(files: readonly FileAssignment[], error: PrivateFileError): RuntimeError {
  const file = files.find(({ path }) => path === error.path || path.startsWith(`${error.path}/`));
  const other = error.path === RESOLV_CONF ? 'its own resolver' : 'a secret or config';
  const what = file === undefined ? other : `${file.kind} ${file.name}`;
  const { path, reason } = error;
  return new RuntimeError({ code: 'FILE_REFUSED', what, path, reason }, { cause: error });
}

/** What prlimit(1) takes to set a task's limits. */
export function ulimitOptions(ulimits: TaskAssignment['ulimits'] = []): readonly string[] {
  const text = (value: number): string => (value < 0 ? 'unlimited' : String(value));
  return ulimits.map(({ name, soft, hard }) => `--${name}=${text(soft)}:${text(hard)}`);
}

function refusalOf({ detail, message }: CommandError): string {
  if (detail.code !== 'COMMAND_FAILED' || detail.stderr === '') return message;
  return detail.stderr.replace(/^prlimit: /, '');
}

/** Whether the command of a task is one of its secrets or configs, which the host does not have. */
export function isOwnFile(task: TaskAssignment, command: string, directory: string): boolean {
  if (!command.includes('/')) return false;
  const path = resolve(directory, command);
  return (task.files ?? []).some((file) => normalize(file.path) === path);
}

/** Lets go of a namespace that is held by a descriptor. */
export function closeConfinement(confinement: Confinement | undefined): void {
  if (confinement?.mountNamespace !== undefined) closeSync(confinement.mountNamespace);
}

/** A killed process is gone within a scheduler tick; one in uninterruptible sleep may never be. */
const KILL_ROUNDS_MAX = 50;
const KILL_ROUND_MS = 20;

/** Where a task's processes are found, whatever session or process group they moved to. */
export interface TaskPlace {
  /** Name of its network namespace. */
  readonly netns: string;
  /** Name of its control group, which need not exist. */
  readonly group: string;
}

/**
 * Kills whatever lives in the task's namespace or group. They may leave one of them, and then are found
 * in the other.
 *
 * @returns whether none is left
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
