import { execFile, spawn } from 'node:child_process';
import { constants as fsConstants } from 'node:fs';
import { access, readFile, stat } from 'node:fs/promises';
import { constants as osConstants } from 'node:os';
import { resolve } from 'node:path';
import { CodedError } from '../core/coded-error.ts';
import { readBootId } from './disk.ts';
import { outlivingContainer } from './linux/container-host.ts';

/** Search path for system programs: Debian's PATH for root, whatever the agent's environment. */
export const SYSTEM_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin';

/** Timeout for a system program. `ip` and `nft` normally finish in milliseconds. */
const RUN_TIMEOUT_MS = 10_000;
/** Maximum output of a system program. `ip -j` prints about 500 bytes per interface. */
const RUN_OUTPUT_BYTES_MAX = 16 * 1024 * 1024;

export type CommandErrorDetail =
  | { readonly code: 'COMMAND_NOT_FOUND' }
  | { readonly code: 'COMMAND_TIMED_OUT'; readonly timeoutMs: number }
  /** The program did not exit with status 0. `exitCode` is null after a signal. */
  | { readonly code: 'COMMAND_FAILED'; readonly exitCode: number | null; readonly stderr: string };

/** Error of a system program that is missing, failed or timed out. Match on `detail.code`. */
export class CommandError extends CodedError<CommandErrorDetail> {
  override readonly name = 'CommandError';
  /** Command line of the failed program, with the arguments joined by spaces. */
  readonly command: string;

  constructor(command: string, detail: CommandErrorDetail, cause: unknown) {
    super(detail, `Cannot run \`${command}\`: ${describeDetail(detail)}`, { cause });
    this.command = command;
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

/** Runs a program and returns its standard output, as {@link runCommand} does. */
export type RunCommand = (argv: readonly string[], options?: RunOptions) => Promise<string>;

/**
 * Runs a program from {@link SYSTEM_PATH} without a shell, in the C locale, for at most 10 s.
 * Returns its standard output, or throws a {@link CommandError}.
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
    // A program may exit without reading its input (EPIPE). The exit code decides the result.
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

/** Prepends a wrapper, such as `nsenter --net=/run/netns/x`, to every command. */
export function withPrefix(run: RunCommand, prefix: readonly string[]): RunCommand {
  return (argv, options) => run([...prefix, ...argv], options);
}

/**
 * Finds `program` as execvp(3) does, or returns the reason why it cannot run. `path` has the form
 * of PATH, and relative paths start at `directory`.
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

export interface DetachedOptions {
  readonly directory: string;
  /** Complete environment of the process. No variables are inherited. */
  readonly env: Readonly<Record<string, string>>;
  /** Descriptors for standard output and standard error. The caller closes its own copies. */
  readonly stdout: number;
  readonly stderr: number;
  /** Descriptor for standard input. The default is /dev/null. */
  readonly stdin?: number;
  /** Further descriptors, which the process receives as 3, 4 and so on. */
  readonly more?: readonly number[];
}

/** Handle of a child process that runs in its own session (setsid) and can outlive the agent. */
export interface DetachedProcess {
  readonly pid: number;
  /** Resolves when the process exits. Never rejects, and does not keep the agent alive. */
  readonly ended: Promise<void>;
}

/**
 * Starts a process in a new session. It shares only the given descriptors, and survives if the
 * agent is killed or its container is removed. `argv` begins with an absolute path.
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

/** Linux reuses PIDs, but the combination of PID, start time and boot ID is unique. */
export interface ProcessIdentity {
  readonly pid: number;
  /** Start time in clock ticks since boot: field 22 of /proc/PID/stat (proc(5)). */
  readonly startTicks: number;
  /** Boot ID from /proc/sys/kernel/random/boot_id. */
  readonly bootId: string;
}

export interface ProcessStat {
  /** Process state as one letter, such as R, S, D or Z (zombie). */
  readonly state: string;
  readonly startTicks: number;
}

/** Counts fields from the last `)`, because the name may contain spaces and parentheses. */
export function parseProcessStat(line: string): ProcessStat | undefined {
  const fields = line.slice(line.lastIndexOf(')') + 2).split(' ');
  const [state = ''] = fields; // Field 22 of /proc/PID/stat has index 19: the list starts at field 3.
  const startTicks = Number(fields[19]);
  return state === '' || !Number.isInteger(startTicks) ? undefined : { state, startTicks };
}

/** A zombie counts as exited. */
export async function isRunning(identity: ProcessIdentity): Promise<boolean> {
  if (identity.bootId !== (await readBootId())) return false;
  const line = await readFile(`/proc/${identity.pid}/stat`, 'utf8').catch(() => '');
  const now = parseProcessStat(line);
  return now !== undefined && now.startTicks === identity.startTicks && !/[ZX]/.test(now.state);
}

/** Returns false if the process has exited. Throws a RangeError for an unknown signal name. */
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

/** @throws {RangeError} if the signal name is unknown */
export function toSignal(name: string): NodeJS.Signals {
  if (!Object.hasOwn(osConstants.signals, name)) {
    throw new RangeError(
      `Cannot use ${JSON.stringify(name)} as a signal: expected a name such as SIGTERM`,
    );
  }
  return name as NodeJS.Signals;
}
