import { stat } from 'node:fs/promises';
import {
  CommandError,
  findExecutable,
  type RunCommand,
  SYSTEM_PATH,
  toSignal,
} from '../io/process.ts';
import type { TaskAssignment } from '../protocol/session-protocol.ts';
import type { Credentials, SupervisorTools } from './supervisor.ts';
import { isOwnFile } from './task-confinement.ts';
import { RuntimeError } from './task-runtime.ts';

/** Working directory, user and environment variables of a task on this node. */
export interface TaskEnvironment {
  readonly directory: string;
  /** User of the task. Undefined means the agent's user, root. */
  readonly credentials: Credentials | undefined;
  readonly env: Readonly<Record<string, string>>;
}

/** Length of the task id's prefix that is the default hostname, like Docker's container id. */
const HOSTNAME_CHARACTERS = 12;

/**
 * Resolves a task's environment, and validates its directory, stop signal, user and command. A
 * mistake in the service spec thus produces a clear error instead of an exit code.
 *
 * @param run - Runs `getent`, which also finds users in LDAP and other NSS sources.
 * @throws {RuntimeError} if the directory, stop signal, user or command is invalid
 */
export async function resolveTaskEnvironment(
  task: TaskAssignment,
  run: RunCommand,
): Promise<TaskEnvironment> {
  const directory = task.directory ?? '/';
  const isDirectory = await stat(directory).then(
    (stats) => stats.isDirectory(),
    () => false,
  );
  if (!isDirectory) throw new RuntimeError({ code: 'DIRECTORY_NOT_FOUND', directory });
  try {
    toSignal(task.stopSignal);
  } catch (error) {
    throw new RuntimeError({ code: 'BAD_SIGNAL', signal: task.stopSignal }, { cause: error });
  }
  const context = await findTaskContext(task, run);
  const { PATH: path = SYSTEM_PATH } = context.env;
  const [command = ''] = task.argv;
  if (!isOwnFile(task, command, directory)) await requireExecutable(command, path, directory);
  return context;
}

/**
 * Resolves a task's user, directory and variables. Does not check the task's command, which may
 * have been deleted since the task started.
 *
 * @param run - Runs the commands that look up users and groups.
 * @throws {RuntimeError} if the user or group does not exist
 */
export async function findTaskContext(
  task: TaskAssignment,
  run: RunCommand,
): Promise<TaskEnvironment> {
  const credentials = task.user === undefined ? undefined : await findUser(task.user, run);
  const env = taskVariables(task, credentials?.home ?? '/root');
  return { directory: task.directory ?? '/', credentials, env };
}

async function requireExecutable(command: string, path: string, directory: string): Promise<void> {
  const executable = await findExecutable(command, path, directory);
  if (executable.found) return;
  const isMissing = executable.reason === 'missing';
  throw new RuntimeError({
    code: isMissing ? 'COMMAND_NOT_FOUND' : 'COMMAND_NOT_EXECUTABLE',
    command,
  });
}

/**
 * Builds a task's environment variables. The task inherits none from the agent. The service's
 * variables override the defaults, but not the `WEFT_*` variables that identify the task.
 *
 * @param home - Home directory of the task's user.
 */
export function taskVariables(task: TaskAssignment, home: string): Record<string, string> {
  const given = task.env.map((line): [string, string] => {
    const at = line.indexOf('=');
    // In Docker, an entry without `=` inherits a value. The agent's variables must never leak.
    return at < 0 ? [line, ''] : [line.slice(0, at), line.slice(at + 1)];
  });
  return {
    PATH: SYSTEM_PATH,
    HOME: home,
    PWD: task.directory ?? '/',
    HOSTNAME: task.hostname ?? task.id.slice(0, HOSTNAME_CHARACTERS),
    ...Object.fromEntries(given.filter(([name]) => name !== '')),
    WEFT_TASK_ID: task.id,
    WEFT_TASK_NAME: task.name,
    WEFT_TASK_SLOT: String(task.slot),
    WEFT_SERVICE_NAME: task.serviceName,
  };
}

/**
 * Resolves a user given as `name`, `uid`, `name:group` or `uid:gid`. As in Docker, a uid without a
 * passwd entry is valid, and its group defaults to 0.
 */
async function findUser(user: string, run: RunCommand): Promise<Credentials> {
  const [name = '', group] = user.split(':', 2);
  // The passwd(5) fields are name:password:uid:gid:comment:home:shell.
  const entry = await getent(run, 'passwd', name);
  const isNumeric = /^\d+$/.test(name);
  if (entry === undefined && !isNumeric) throw new RuntimeError({ code: 'USER_NOT_FOUND', user });
  return {
    uid: Number(entry?.[2] ?? name),
    gid: group === undefined ? Number(entry?.[3] ?? 0) : await findGroup(group, user, run),
    groups: entry?.[0] === undefined ? [] : await findGroups(entry[0], run),
    home: entry?.[5] ?? '/',
  };
}

/** Returns the ids of all groups of a user that has a passwd entry. */
async function findGroups(name: string, run: RunCommand): Promise<readonly number[]> {
  return (await run(['id', '-G', '--', name])).trim().split(' ').map(Number);
}

async function findGroup(group: string, user: string, run: RunCommand): Promise<number> {
  if (/^\d+$/.test(group)) return Number(group);
  const entry = await getent(run, 'group', group); // The group(5) fields are name:password:gid:members.
  if (entry === undefined) throw new RuntimeError({ code: 'USER_NOT_FOUND', user });
  return Number(entry[2]);
}

async function getent(
  run: RunCommand,
  database: string,
  key: string,
): Promise<readonly string[] | undefined> {
  try {
    return (await run(['getent', '--', database, key])).trim().split(':');
  } catch (error) {
    // getent(1) exits with 2 if the key is not found.
    const isMissing =
      error instanceof CommandError &&
      error.detail.code === 'COMMAND_FAILED' &&
      error.detail.exitCode === 2;
    if (isMissing) return undefined;
    throw error;
  }
}

/** @throws {RuntimeError} if a POSIX, util-linux or coreutils program is missing */
export async function findSupervisorTools(): Promise<SupervisorTools> {
  const find = async (name: string): Promise<string> => {
    const executable = await findExecutable(name, SYSTEM_PATH, '/');
    if (executable.found) return executable.path;
    throw new RuntimeError({ code: 'START_FAILED', reason: `this node has no program ${name}` });
  };
  return {
    mv: await find('mv'),
    rm: await find('rm'),
    cat: await find('cat'),
    sh: await find('sh'),
    setsid: await find('setsid'),
    env: await find('env'),
    nsenter: await find('nsenter'),
    prlimit: await find('prlimit'),
    setpriv: await find('setpriv'),
    timeout: await find('timeout'),
  };
}
