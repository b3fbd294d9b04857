import { fstatSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { setTimeout as delay } from 'node:timers/promises';
import { escapeControlsInLines } from '../../core/control-characters.ts';
import { readBounded, readBoundedFile } from '../../io/bounded-file.ts';
import type { Tunnel } from '../../io/http/http-client.ts';
import { promptSecret } from './secret-prompt.ts';

export type StandardStreams = Pick<NodeJS.Process, 'stdin' | 'stdout' | 'stderr'>;

/** Input, output, environment and clock of the process. Tests replace it. */
export interface ProcessTerminal {
  /** Writes `text` to standard output unchanged. */
  write(text: string): void;
  /** Writes `bytes` to standard output unchanged. */
  writeBytes(bytes: Uint8Array): void;
  /** Writes `text` to standard error unchanged. */
  writeError(text: string): void;
  /** Waits until standard output has drained, so that long output does not accumulate in memory. */
  drained(): Promise<void>;
  /** Returns the standard streams themselves, for a command that runs elsewhere. */
  streams(): StandardStreams;
  /** Tells whether standard input is a pipe or a file that is not empty. Reads nothing. */
  redirectedInput(): 'pipe' | 'file' | undefined;
  /** Makes a closed standard output a failure, because the exit then ends a command elsewhere. */
  requireOutput(): void;
  /** True if standard output is a terminal, where lines can be redrawn. */
  readonly isInteractive: boolean;
  readonly env: Readonly<Record<string, string | undefined>>;
  readonly hostname: string;
  /** Absolute path of the working directory. */
  readonly directory: string;
  /**
   * Reads an absolute path, or standard input for `-`. Returns undefined if the file does not
   * exist. Throws if it is unreadable or too large.
   */
  readFile(path: string, bytesMax: number): Promise<Uint8Array | undefined>;
  /** Prompts without echo, or reads the first line of a pipe. Returns '' without input. */
  readSecret(prompt: string): Promise<string>;
  /** Prompts for one line of standard input. Returns an empty string if there is no input. */
  readLine(prompt: string): Promise<string>;
  /** Returns the wall-clock time in milliseconds since the Unix epoch. */
  epochMs(): number;
  /** Returns the monotonic time in milliseconds. */
  nowMs(): number;
  /** Sleeps for `ms`, or until `signal` is aborted. */
  sleep(ms: number, signal: AbortSignal): Promise<void>;
  /** Time for which a task must run to count as stable outside an update, if not the usual 5 s. */
  readonly verifyMs?: number;
  /** Makes Ctrl-C call `listener` instead of ending the process, until the result is called. */
  onInterrupt(listener: () => void): () => void;
  /** Route to an agent that has no socket, such as a simulated one. It replaces `--host`. */
  readonly tunnel?: Tunnel;
}

/** Terminal that escapes control characters, so that the cluster's text cannot control it. */
export interface Terminal extends ProcessTerminal {
  /** Writes `text` to standard output, with control characters escaped. */
  write(text: string): void;
  /** Writes `text` to standard error, with control characters escaped. */
  writeError(text: string): void;
  /** Writes `text` to standard output without escaping. */
  writeRaw(text: string): void;
  /** Writes `text` to standard error without escaping. */
  writeRawError(text: string): void;
}

/** Wraps `terminal` so that `write` and `writeError` escape control characters. */
export function escapingTerminal(terminal: ProcessTerminal): Terminal {
  return {
    ...terminal,
    write: (text) => terminal.write(escapeControlsInLines(text)),
    writeError: (text) => terminal.writeError(escapeControlsInLines(text)),
    writeRaw: terminal.write,
    writeRawError: terminal.writeError,
  };
}

/** Maximum size of a secret on standard input. Real keys and passphrases are much shorter. */
const SECRET_BYTES_MAX = 64 * 1024;
/** Exit code that shells give a command which SIGPIPE has ended. */
const BROKEN_PIPE = 141;

/** Creates the terminal with the real standard streams, files and clock of this process. */
export function processTerminal(
  env: Readonly<Record<string, string | undefined>>,
  hostname: string,
): ProcessTerminal {
  const { stdout, stderr } = process;
  // A closed pipe, as in `weft service ls | head -1`, is not an error. Exit quietly.
  let closedCode = 0;
  stdout.on('error', (error: NodeJS.ErrnoException) => {
    if (error.code !== 'EPIPE') throw error;
    process.exit(closedCode);
  });
  return {
    write: (text) => void stdout.write(text),
    writeBytes: (bytes) => void stdout.write(bytes),
    writeError: (text) => void stderr.write(text),
    drained: () =>
      stdout.writableNeedDrain
        ? new Promise((fulfil) => stdout.once('drain', fulfil))
        : Promise.resolve(),
    streams: () => process,
    redirectedInput: () => {
      const input = fstatSync(0);
      if (input.isFIFO() || input.isSocket()) return 'pipe';
      return input.isFile() && input.size > 0 ? 'file' : undefined;
    },
    requireOutput: () => {
      closedCode = BROKEN_PIPE;
    },
    isInteractive: stdout.isTTY === true,
    env,
    hostname,
    directory: process.cwd(),
    readFile: (path, bytesMax) =>
      path === '-'
        ? readBounded(process.stdin, bytesMax, 'standard input')
        : readBoundedFile(path, bytesMax),
    readSecret: async (prompt) => {
      if (process.stdin.isTTY === true) return await promptSecret(prompt);
      const input = await readBounded(process.stdin, SECRET_BYTES_MAX, 'standard input');
      return /^[^\r\n]*/.exec(new TextDecoder().decode(input))?.[0] ?? '';
    },
    readLine: async (prompt) => {
      stderr.write(prompt);
      const lines = createInterface({ input: process.stdin });
      const { value = '' } = await lines[Symbol.asyncIterator]().next();
      lines.close();
      return value;
    },
    epochMs: Date.now,
    nowMs: () => performance.now(),
    sleep: (ms, signal) => delay(ms, undefined, { signal }).catch(() => {}),
    onInterrupt: (listener) => {
      process.on('SIGINT', listener);
      return () => process.off('SIGINT', listener);
    },
  };
}

/** Runs `work` with a signal that Ctrl-C aborts, instead of ending the process. */
export async function interruptible(
  terminal: Terminal,
  work: (interrupt: AbortSignal) => Promise<void>,
): Promise<void> {
  const interrupt = new AbortController();
  const restore = terminal.onInterrupt(() => interrupt.abort());
  await work(interrupt.signal).finally(restore);
}
