import type { Writable } from 'node:stream';
import type { TerminalSize, WriteOutput } from '../../protocol/docker/exec-command.ts';

export interface RunningCommand {
  /** Standard input. It discards what the command no longer reads, and emits no error. */
  readonly input: Writable;
  /** Does nothing for a command that has ended or has no terminal. */
  resize(size: TerminalSize): void;
  /** Copies all output, releases the descriptors, and returns the exit code. Call it once. */
  finish(write: WriteOutput): Promise<number>;
  /** Ends the command and the other processes of its session. */
  hangUp(): Promise<void>;
}
