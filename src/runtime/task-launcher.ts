import { closeSync, fchownSync, type Stats } from 'node:fs';
import { open, realpath, stat } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { Serial } from '../core/serial.ts';
import { netnsPath } from '../io/linux/netns.ts';
import { makePipe, type Pipe } from '../io/linux/pipe.ts';
import {
  type DetachedProcess,
  type ProcessIdentity,
  type RunCommand,
  spawnDetached,
} from '../io/process.ts';
import type { ExecCommand } from '../protocol/docker/exec-command.ts';
import type { TaskAssignment } from '../protocol/session-protocol.ts';
import { type CommandRun, runBounded } from './bounded-command.ts';
import { startHostCommand } from './exec/host-command.ts';
import type { RunningCommand } from './exec/running-command.ts';
import { awaitEntry } from './exit-watch.ts';
import { CHECK_OUTPUT_BYTES_MAX } from './health-watch.ts';
import {
  type ConfinedCommand,
  type Credentials,
  confinedLaunch,
  INHERITED_MOUNT_NAMESPACE,
  type SupervisorTools,
  supervisorLaunch,
} from './supervisor.ts';
import { type Confinement, type Confiner, ulimitOptions } from './task-confinement.ts';
import {
  findSupervisorTools,
  findTaskContext,
  resolveTaskEnvironment,
  type TaskEnvironment,
} from './task-environment.ts';

/** Working directory of the programs that run as root during a start. No task controls it. */
const ROOT_DIRECTORY = '/';

// Permission bits of one user class: owner, group or others (chmod(2)).
const WRITE = 2;
const SEARCH = 1;
const STICKY = 0o1000;

export interface LaunchPlace {
  /** State directory of the task. */
  readonly directory: string;
  /** Name of the task's network namespace and of its cgroup. */
  readonly netns: string;
}

/** Starts a task's main process and its health checks in the task's namespaces and cgroups. */
export class TaskLauncher {
  readonly #confiner: Confiner;
  readonly #run: RunCommand;
  /** Preparations of commands. Each fork blocks this thread, so many at once would stall the agent. */
  readonly #execs = new Serial();
  #tools: SupervisorTools | undefined;
  #hasWdns: Promise<boolean> | undefined;

  constructor(deps: { readonly confiner: Confiner; readonly run: RunCommand }) {
    this.#confiner = deps.confiner;
    this.#run = deps.run;
  }

  /**
   * Starts a task under a supervising shell, which keeps running when the agent stops.
   *
   * @throws {RuntimeError} if this node lacks something that the task requires
   * @throws {Error} the operating system's error if the process cannot be spawned
   */
  async launch(
    task: TaskAssignment,
    { directory, netns }: LaunchPlace,
    { groupFiles, mountNamespace }: Confinement,
  ): Promise<DetachedProcess> {
    const tools = await this.#findTools();
    const common = this.#command(task, netns, await resolveTaskEnvironment(task, this.#run));
    const isEntered = (await entersAsRoot(common)) && (await this.#canEnter());
    const hasMounts = mountNamespace !== undefined;
    const launch = supervisorLaunch(tools, {
      ...common,
      groupFiles,
      mountNamespace: hasMounts ? INHERITED_MOUNT_NAMESPACE : undefined,
      stateDirectory: directory,
      ...(isEntered ? { directoryOption: `--wdns=${common.directory}` } : {}),
    });
    for (const name of ['stdout', 'stderr']) await createFile(join(directory, name));
    const own: number[] = [];
    const openPipe = (): Pipe => {
      const pipe = makePipe();
      own.push(pipe.inlet, pipe.outlet);
      return pipe;
    };
    try {
      const stdout = openPipe();
      const stderr = openPipe();
      // The task's user must own the output pipes to be able to reopen /dev/stdout and /dev/stderr.
      const { uid, gid } = common.credentials ?? { uid: 0, gid: 0 };
      for (const fd of [stdout.inlet, stderr.inlet]) fchownSync(fd, uid, gid);
      const namespace = hasMounts ? [mountNamespace] : [];
      return await spawnDetached(launch.argv, {
        stdout: stdout.inlet,
        stderr: stderr.inlet,
        directory: ROOT_DIRECTORY,
        env: launch.env,
        more: [stdout.outlet, stderr.outlet, ...namespace],
      });
    } finally {
      for (const fd of own) closeSync(fd);
    }
  }

  /**
   * Runs a command in the namespaces and cgroups of a running task, as the task's user.
   *
   * @param command.identity - Main process of the task.
   * @param command.timeoutMs - Timeout of the command, at most 2^31 - 1.
   * @throws {Error} if the task has exited or the process cannot be spawned
   */
  async runBeside(
    task: TaskAssignment,
    place: LaunchPlace,
    command: {
      readonly identity: ProcessIdentity;
      readonly argv: readonly string[];
      readonly timeoutMs: number;
    },
  ): Promise<CommandRun> {
    const { identity, argv, timeoutMs } = command;
    const tools = await this.#findTools();
    const launch = confinedLaunch(tools, await this.#beside({ ...task, argv }, place, identity));
    // timeout(1) kills the health check command even if the agent dies first.
    const limit = [tools.timeout, '--signal=KILL', String(Math.ceil(timeoutMs / 1_000) + 1)];
    return await runBounded([...limit, ...launch.argv], {
      directory: ROOT_DIRECTORY,
      env: launch.env,
      timeoutMs,
      outputBytesMax: CHECK_OUTPUT_BYTES_MAX,
    });
  }

  /**
   * Starts an operator's command like {@link runBeside}, but with input and without a timeout.
   *
   * @throws {Error} if the task has exited, the user is unknown, or the process cannot be spawned
   */
  async exec(
    task: TaskAssignment,
    place: LaunchPlace,
    identity: ProcessIdentity,
    command: ExecCommand,
  ): Promise<RunningCommand> {
    const { argv, user, directory, hasTerminal } = command;
    const tools = await this.#findTools();
    const changed = {
      ...task,
      argv,
      env: [...(hasTerminal ? ['TERM=xterm'] : []), ...task.env, ...command.env],
      ...(user === undefined ? {} : { user }),
      ...(directory === undefined ? {} : { directory }),
    };
    const sharesDirectory = directory === undefined;
    const confined = await this.#execs.run(() =>
      this.#beside(changed, place, identity, sharesDirectory),
    );
    const launch = confinedLaunch(tools, confined);
    return await startHostCommand({
      ...command,
      argv: [tools.setsid, ...(hasTerminal ? ['--ctty'] : []), ...launch.argv],
      directory: ROOT_DIRECTORY,
      env: launch.env,
      owner: confined.credentials ?? { uid: 0, gid: 0 },
    });
  }

  /** Returns the settings that run `task.argv` beside the task's main process. */
  async #beside(
    task: TaskAssignment,
    { directory, netns }: LaunchPlace,
    identity: ProcessIdentity,
    sharesDirectory = true,
  ): Promise<ConfinedCommand> {
    const common = this.#command(task, netns, await findTaskContext(task, this.#run));
    const groupFiles = await this.#confiner.groupFiles(netns);
    const hasMounts = this.#confiner.hasMounts(task, directory);
    if (!(await awaitEntry(identity, hasMounts ? ['net', 'mnt'] : ['net']))) {
      throw new Error('the task has ended');
    }
    const { pid } = identity;
    const isEntered = sharesDirectory && (await entersAsRoot(common));
    return {
      ...common,
      groupFiles,
      mountNamespace: hasMounts ? `/proc/${pid}/ns/mnt` : undefined,
      // Use `/proc/PID/cwd`, because the task may have created its own mount namespace.
      ...(isEntered ? { directoryOption: `--wd=/proc/${pid}/cwd` } : {}),
    };
  }

  async #findTools(): Promise<SupervisorTools> {
    this.#tools ??= await findSupervisorTools();
    return this.#tools;
  }

  /** Checks whether nsenter(1) supports `--wdns`, which util-linux 2.38 added. */
  #canEnter(): Promise<boolean> {
    this.#hasWdns ??= this.#run(['nsenter', '--wdns=/', '--', 'true']).then(
      () => true,
      () => false,
    );
    return this.#hasWdns;
  }

  /** Returns the launch settings that a task's main process and its health checks share. */
  #command(
    task: TaskAssignment,
    netns: string,
    environment: TaskEnvironment,
  ): Omit<ConfinedCommand, 'groupFiles' | 'mountNamespace'> {
    const resourceLimits = ulimitOptions(task.ulimits);
    return { ...environment, argv: task.argv, netnsPath: netnsPath(netns), resourceLimits };
  }
}

async function entersAsRoot({ directory, credentials }: TaskEnvironment): Promise<boolean> {
  return credentials !== undefined && (await needsRoot(directory, credentials));
}

/** Creates an empty file that only root can access, unless the file exists. */
async function createFile(path: string): Promise<void> {
  await (await open(path, 'a', 0o600)).close();
}

/**
 * Checks whether root must enter a working directory on behalf of the task's user. The directory
 * may be inaccessible to that user, for example below another user's home directory. Root must
 * never follow a path that the user can redirect.
 *
 * @returns false if the user can enter the directory or can replace a component of its path
 */
async function needsRoot(directory: string, user: Credentials): Promise<boolean> {
  const path = resolve(directory);
  if (user.uid === 0 || (await realpath(path)) !== path) return false;
  let below = await stat(path);
  let isClosed = !may(user, below, SEARCH);
  for (let at = path; at !== '/'; at = dirname(at)) {
    const above = await stat(dirname(at));
    const keepsEntries = (above.mode & STICKY) !== 0 && below.uid !== user.uid;
    if (above.uid === user.uid || (may(user, above, WRITE) && !keepsEntries)) return false;
    isClosed ||= !may(user, above, SEARCH);
    below = above;
  }
  return isClosed;
}

function may({ uid, gid, groups }: Credentials, stats: Stats, bit: number): boolean {
  if (stats.uid === uid) return (stats.mode & (bit << 6)) !== 0;
  const isMember = stats.gid === gid || groups.includes(stats.gid);
  return (stats.mode & (isMember ? bit << 3 : bit)) !== 0;
}
