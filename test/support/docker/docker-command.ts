import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { text } from 'node:stream/consumers';
import type { Output } from '../lab/lab.ts';

/**
 * Path of Debian's docker CLI, whose version matches the engine. Plain `docker` may be another CLI
 * on the PATH.
 */
export const DEBIAN_DOCKER = '/usr/bin/docker';

const TIMEOUT_MS = 60_000;

/**
 * Variables that save a third of the CPU time with which a Go program starts. An engine starts
 * several for each container. Only tests get them, so benchmarks measure an unchanged Docker.
 */
export const GO_SETTINGS: Readonly<Record<string, string>> =
  process.env.TAP === undefined ? {} : { GOGC: '400', GOMAXPROCS: '1' };

export interface DockerOptions {
  /** Path or name of the CLI. Defaults to the first `docker` on the PATH. */
  readonly cli?: string;
  /** Data for the CLI's stdin. Empty by default. */
  readonly input?: string | Uint8Array;
  readonly env?: Readonly<Record<string, string>>;
  /** Timeout after which the CLI is killed. */
  readonly timeoutMs?: number;
}

/** Failure of a docker command, with the command's output. */
export class DockerError extends Error {
  /** Exit code, or null if a signal terminated the CLI. */
  readonly code: number | null;
  readonly output: Output;

  constructor(args: readonly string[], code: number | null, output: Output) {
    super(`docker ${args.join(' ')} ended with ${code ?? 'a signal'}: ${output.stderr}`);
    this.code = code;
    this.output = output;
  }
}

/**
 * Runs the docker CLI and waits for it to exit.
 *
 * @param socket - Path of the unix socket that the CLI connects to.
 * @throws {DockerError} if the command fails
 */
export async function docker(
  socket: string,
  args: readonly string[],
  options: DockerOptions = {},
): Promise<Output> {
  const child = spawnDocker(socket, args, options);
  const timer = setTimeout(() => child.kill('SIGKILL'), options.timeoutMs ?? TIMEOUT_MS);
  const closed = once(child, 'close');
  // The CLI may exit before it has read all of its input.
  child.stdin?.on('error', () => undefined).end(options.input ?? '');
  const [[code], stdout, stderr] = await Promise.all([
    closed,
    read(child.stdout),
    read(child.stderr),
  ]);
  clearTimeout(timer);
  if (code !== 0) throw new DockerError(args, code, { stdout, stderr });
  return { stdout, stderr };
}

/** Starts the docker CLI without the user's configuration. The caller must stop the process. */
export function spawnDocker(
  socket: string,
  args: readonly string[],
  { cli = 'docker', env = {} }: DockerOptions = {},
): ChildProcess {
  const path = process.env.PATH ?? '';
  // A minimal environment hides the user's plugins, contexts and logins. It also drops the hooks
  // that the tap test runner adds to child processes.
  const DOCKER_CONFIG = '/proc/none';
  return spawn(cli, ['--host', `unix://${socket}`, ...args], {
    env: { PATH: path, HOME: DOCKER_CONFIG, DOCKER_CONFIG, ...GO_SETTINGS, ...env },
  });
}

async function read(stream: NodeJS.ReadableStream | null): Promise<string> {
  return stream === null ? '' : await text(stream);
}
