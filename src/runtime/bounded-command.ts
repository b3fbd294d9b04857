import { spawn } from 'node:child_process';

export interface BoundedCommandOptions {
  readonly directory: string;
  /** Complete environment of the child process. No variables are inherited. */
  readonly env: Readonly<Record<string, string>>;
  /** Timeout in milliseconds after which the child process is killed. The maximum is 2^31 - 1. */
  readonly timeoutMs: number;
  /** Maximum size of the output captured from the child process. Further output is dropped. */
  readonly outputBytesMax: number;
}

export interface BoundedResult {
  /** Exit code, or undefined if a signal terminated the command. */
  readonly exitCode: number | undefined;
  /** Standard output and standard error, interleaved in order of arrival. */
  readonly output: string;
  readonly timedOut: boolean;
}

export interface CommandRun {
  /** Resolves after the command has exited and its process group is killed. Never rejects. */
  readonly ended: Promise<BoundedResult>;
  /** Kills the child process and its whole process group. */
  readonly kill: () => void;
}

/** Timeout for output after the exit. A child outside the group could keep the pipe open. */
const DRAIN_MS = 100;

/**
 * Runs a program in a new session (setsid), with limits on its run time and output. Kills the rest
 * of its process group afterwards. `argv` begins with an absolute path.
 */
export function runBounded(
  argv: readonly string[],
  options: BoundedCommandOptions,
): Promise<CommandRun> {
  const { directory, env, timeoutMs, outputBytesMax } = options;
  const [program = '', ...args] = argv;
  const child = spawn(program, args, {
    cwd: directory,
    env,
    detached: true,
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const output = new Output(outputBytesMax);
  const streams = [child.stdout, child.stderr];
  for (const stream of streams) stream.on('data', (chunk: Buffer) => output.add(chunk));
  const kill = (): void => killGroup(child.pid);
  let timedOut = false;
  const timer = setTimeout(() => {
    timedOut = true;
    kill();
  }, timeoutMs);
  const ended = new Promise<BoundedResult>((resolve) => {
    child.once('exit', (code) => {
      clearTimeout(timer);
      kill();
      const finish = (): void => {
        clearTimeout(drain);
        for (const stream of streams) stream.destroy();
        resolve({ exitCode: code ?? undefined, output: output.text, timedOut });
      };
      const drain = setTimeout(finish, DRAIN_MS);
      child.once('close', finish);
    });
  });
  return new Promise((resolve, reject) => {
    child.once('error', (error) => {
      clearTimeout(timer);
      reject(error);
    });
    child.once('spawn', () => resolve({ ended, kill }));
  });
}

function killGroup(pid: number | undefined): void {
  try {
    if (pid !== undefined) process.kill(-pid, 'SIGKILL');
  } catch {
    // ESRCH means that the process group is already empty.
  }
}

class Output {
  readonly #bytesMax: number;
  readonly #chunks: Buffer[] = [];
  #bytes = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  add(chunk: Buffer): void {
    const kept = chunk.subarray(0, this.#bytesMax - this.#bytes);
    if (kept.length === 0) return;
    this.#chunks.push(kept);
    this.#bytes += kept.length;
  }

  get text(): string {
    return Buffer.concat(this.#chunks).toString();
  }
}
