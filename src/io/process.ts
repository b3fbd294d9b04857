import { execFile, spawn } from 'node:child_process';
import { constants as fsConstants } from 'node:fs';
import { access, readFile, stat } from 'node:fs/promises';
import { constants as osConstants } from 'node:os';
import { resolve } from 'node:path';
import { outlivingContainer } from './linux/container-host.ts';

/**
 * Search path for system programs. This is Debian's PATH for root, regardless of the agent's
 * environment.
 */
export const SYSTEM_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin';

/** Timeout for a system program. `ip` and `nft` normally finish in milliseconds. */
const RUN_TIMEOUT_MS = 10_000;
/**
 * Maximum output size of a system program such as `ip` or `nft`. `ip -j` prints about 500 bytes per
 * interface.
 */
const RUN_OUTPUT_BYTES_MAX = 16 * 1024 * 1024;

/** Reason why a program failed. */
export type CommandErrorDetail =
  | { readonly code: 'COMMAND_NOT_FOUND' }
  | { readonly code: 'COMMAND_TIMED_OUT'; readonly timeoutMs: number }
  /**
   * The program did not exit with status 0. `exitCode` is null if a signal terminated the program.
   */
  | { readonly code: 'COMMAND_FAILED'; readonly exitCode: number | null; readonly stderr: string };

/** Error of a system program that is missing, failed or timed out. Match on `detail.code`. */
export class CommandError extends Error {
  override readonly name = 'CommandError';
  /** Command line of the failed program, with the arguments joined by spaces. */
  readonly command: string;
  readonly detail: CommandErrorDetail;

  constructor(command: string, detail: CommandErrorDetail, cause: unknown) {
    super(`Cannot run \`${command}\`: ${describeDetail(detail)}`, { cause });
    this.command = command;
    this.detail = detail;
  }
}

function describeDetail(detail: CommandErrorDetail): string {
  if (detail.code === 'COMMAND_NOT_FOUND') return `no such program in ${SYSTEM_PATH}`;
  if (detail.code === 'COMMAND_TIMED_OUT') return `it did not end within ${detail.timeoutMs} ms`;
  const status = detail.exitCode === null ? 'a signal ended it' : `exit code ${detail.exitCode}`;
  return detail.stderr === '' ? status : `${detail.stderr} (${status})`;
}

export interface RunOptions {
  /** Text for standard input. The default is empty input. */
  readonly input?: string;
}

/**
 * Function that runs a program and returns its standard output. {@link runCommand} is the basic
 * implementation. {@link withPrefix} adds a wrapper command, such as `nsenter`.
 */
export type RunCommand = (argv: readonly string[], options?: RunOptions) => Promise<string>;

/**
 * Runs a program without a shell, in the C locale, for at most 10 s.
 *
 * @param argv - Program name, looked up in {@link SYSTEM_PATH}, followed by its arguments.
 * @returns the program's standard output
 * @throws {CommandError} if the program is missing, fails or times out. A failure includes
 *   `stderr`.
 */
export function runCommand(argv: readonly string[], options: RunOptions = {}): Promise<string> {
  const [program = '', ...args] = argv;
  const command = argv.join(' ');
  return new Promise((fulfill, reject) => {
    const child = execFile(
      program,
      args,
      {
        env: { PATH: SYSTEM_PATH, LC_ALL: 'C' },
        timeout: RUN_TIMEOUT_MS,
        killSignal: 'SIGKILL',
        maxBuffer: RUN_OUTPUT_BYTES_MAX,
      },
      (error, stdout, stderr) => {
        if (error === null) fulfill(stdout);
        else reject(new CommandError(command, commandErrorDetail(error, stderr), error));
      },
    );
    // Ignore EPIPE from a program that exits without reading its input. The exit code decides the
    // result.
    child.stdin?.on('error', () => {});
    child.stdin?.end(options.input ?? '');
  });
}

function commandErrorDetail(
  error: { code?: string | number | null; killed?: boolean },
  stderr: string,
): CommandErrorDetail {
  if (error.code === 'ENOENT') return { code: 'COMMAND_NOT_FOUND' };
  if (error.killed === true && typeof error.code !== 'string') {
    return { code: 'COMMAND_TIMED_OUT', timeoutMs: RUN_TIMEOUT_MS };
  }
  const exitCode = typeof error.code === 'number' ? error.code : null;
  const details = stderr.trim() || (typeof error.code === 'string' ? error.code : '');
  return { code: 'COMMAND_FAILED', exitCode, stderr: details };
}

/**
 * Returns a {@link RunCommand} that prepends `prefix` to every command.
 *
 * @param prefix - Wrapper command, such as `nsenter --net=/run/netns/x`.
 */
export function withPrefix(run: RunCommand, prefix: readonly string[]): RunCommand {
  return (argv, options) => run([...prefix, ...argv], options);
}

/**
 * Finds `program` as execvp(3) does.
 *
 * @param program - Name to search for in `path`, or a path if the name contains a slash.
 * @param path - Directories separated by colons, as in PATH.
 * @param directory - Base directory for relative paths.
 * @returns the program's path, or the reason why the program cannot run
 */
export async function findExecutable(
  program: string,
  path: string,
  directory: string,
): Promise<
  | { readonly found: true; readonly path: string }
  | { readonly found: false; readonly reason: 'missing' | 'not-executable' }
> {
  const candidates = program.includes('/')
    ? [program]
    : path.split(':').map((entry) => `${entry === '' ? '.' : entry}/${program}`);
  let reason: 'missing' | 'not-executable' = 'missing';
  for (const candidate of program === '' ? [] : candidates) {
    const file = resolve(directory, candidate);
    const stats = await stat(file).catch(() => undefined);
    if (stats === undefined) continue;
    const isExecutable =
      stats.isFile() &&
      (await access(file, fsConstants.X_OK).then(
        () => true,
        () => false,
      ));
    if (isExecutable) return { found: true, path: file };
    reason = 'not-executable';
  }
  return { found: false, reason };
}

/** Environment and descriptors of a process that outlives the agent. */
export interface DetachedOptions {
  readonly directory: string;
  /** Complete environment of the process. No variables are inherited. */
  readonly env: Readonly<Record<string, string>>;
  /** Descriptors for standard output and standard error. The caller closes its own copies. */
  readonly stdout: number;
  readonly stderr: number;
  /** Descriptor for standard input. The default is /dev/null. */
  readonly stdin?: number;
  /**
   * Additional file descriptors, which the child process receives as descriptors 3, 4 and so on.
   */
  readonly more?: readonly number[];
}

/** Handle of a child process that runs in its own session (setsid) and can outlive the agent. */
export interface DetachedProcess {
  readonly pid: number;
  /**
   * Promise that resolves when the process exits. The promise never rejects, and does not keep the
   * agent alive.
   */
  readonly ended: Promise<void>;
}

/**
 * Starts a process in a new session without a terminal. The process shares only the given
 * descriptors with the agent, and survives if the agent is killed or its container is removed.
 *
 * @param argv - Absolute path of the program, followed by its arguments.
 * @throws {Error} the operating system's error if the process cannot be created
 */
export function spawnDetached(
  argv: readonly string[],
  options: DetachedOptions,
): Promise<DetachedProcess> {
  const [program = '', ...args] = outlivingContainer(argv);
  const child = spawn(program, args, {
    cwd: options.directory,
    env: options.env,
    detached: true,
    stdio: [options.stdin ?? 'ignore', options.stdout, options.stderr, ...(options.more ?? [])],
  });
  const ended = new Promise<void>((fulfill) => {
    child.once('exit', () => fulfill());
  });
  return new Promise((fulfill, reject) => {
    child.once('error', reject);
    child.once('spawn', () => {
      child.unref();
      fulfill({ pid: child.pid ?? 0, ended });
    });
  });
}

/**
 * Unambiguous identity of a process. Linux reuses PIDs, but the combination of PID, start time and
 * boot ID is unique.
 */
export interface ProcessIdentity {
  readonly pid: number;
  /** Start time in clock ticks since boot: field 22 of /proc/PID/stat (proc(5)). */
  readonly startTicks: number;
  /** Boot ID from /proc/sys/kernel/random/boot_id. */
  readonly bootId: string;
}

/** Fields of /proc/PID/stat that weft uses. */
export interface ProcessStat {
  /** Process state as one letter, such as R, S, D or Z (zombie). */
  readonly state: string;
  readonly startTicks: number;
}

/**
 * Parses the contents of /proc/PID/stat. Counts fields from the last closing parenthesis, because
 * the process name may contain spaces and parentheses.
 */
export function parseProcessStat(line: string): ProcessStat | undefined {
  const fields = line.slice(line.lastIndexOf(')') + 2).split(' ');
  const [state = ''] = fields; // Field 22 of /proc/PID/stat has index 19: the list starts at field 3.
  const startTicks = Number(fields[19]);
  return state === '' || !Number.isInteger(startTicks) ? undefined : { state, startTicks };
}

let bootId: string | undefined;

/** Returns the kernel's boot ID, which changes with every reboot. */
export async function readBootId(): Promise<string> {
  bootId ??= (await readFile('/proc/sys/kernel/random/boot_id', 'utf8')).trim();
  return bootId;
}

/**
 * Checks whether the process with the given PID, start time and boot ID is still running. A zombie
 * counts as exited.
 */
export async function isRunning(identity: ProcessIdentity): Promise<boolean> {
  if (identity.bootId !== (await readBootId())) return false;
  const line = await readFile(`/proc/${identity.pid}/stat`, 'utf8').catch(() => '');
  const now = parseProcessStat(line);
  return now !== undefined && now.startTicks === identity.startTicks && !/[ZX]/.test(now.state);
}

/**
 * Sends a signal to the process with the given PID, start time and boot ID, if that process is
 * still running.
 *
 * @param signal - Signal name, such as SIGTERM.
 * @returns false if the process has exited
 * @throws {RangeError} if the signal name is unknown
 */
export async function signalProcess(identity: ProcessIdentity, signal: string): Promise<boolean> {
  const name = toSignal(signal);
  return (await isRunning(identity)) && sendSignal(identity.pid, name);
}

/** Sends SIGKILL to a PID. Returns false if the process does not exist. */
export function killProcess(pid: number): boolean {
  return sendSignal(pid, 'SIGKILL');
}

function sendSignal(pid: number, signal: NodeJS.Signals): boolean {
  try {
    return process.kill(pid, signal);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ESRCH') return false;
    throw error;
  }
}

/**
 * Validates a signal name.
 *
 * @throws {RangeError} if the signal name is unknown
 */
export function toSignal(name: string): NodeJS.Signals {
  if (!Object.hasOwn(osConstants.signals, name)) {
    throw new RangeError(
      `Cannot use ${JSON.stringify(name)} as a signal: expected a name such as SIGTERM`,
    );
  }
  return name as NodeJS.Signals;
}
