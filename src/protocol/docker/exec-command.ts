import type { OutputStream } from './docker-frames.ts';

export interface TerminalSize {
  readonly rows: number;
  readonly columns: number;
}

/** Command to run in a task. An absent user or directory is the task's own. */
export interface ExecCommand {
  readonly argv: readonly string[];
  /** Variables in addition to the task's, as `NAME=value`. */
  readonly env: readonly string[];
  readonly user?: string | undefined;
  readonly directory?: string | undefined;
  readonly hasInput: boolean;
  /** True for a pseudoterminal, which merges both outputs into standard output. */
  readonly hasTerminal: boolean;
  readonly size?: TerminalSize | undefined;
}

/** Receiver of a command's output. The command waits for the result, which must not reject. */
export type WriteOutput = (stream: OutputStream, bytes: Uint8Array) => Promise<void>;
