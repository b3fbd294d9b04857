import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, fchownSync } from 'node:fs';
import { Socket } from 'node:net';
import { constants } from 'node:os';
import type { Writable } from 'node:stream';
import { makePipe } from '../../io/linux/pipe.ts';
import { openPseudoterminal, setTerminalSize } from '../../io/linux/pseudoterminal.ts';
import { STDERR, STDOUT } from '../../protocol/docker/docker-frames.ts';
import type { ExecCommand, TerminalSize } from '../../protocol/docker/exec-command.ts';
import { readDescriptor, terminalInput } from './descriptor-streams.ts';
import { endSession } from './end-session.ts';
import type { RunningCommand } from './running-command.ts';

/** Time for which the children of an exited command may keep its output open. */
const LAST_OUTPUT_MS = 1_000;

export interface HostCommand extends Pick<ExecCommand, 'argv' | 'hasTerminal' | 'size'> {
  readonly directory: string;
  /** Complete environment. No variables are inherited. */
  readonly env: Readonly<Record<string, string>>;
  /** Owner of the pipes or the terminal, who may reopen them as /dev/stdout and the like. */
  readonly owner: { readonly uid: number; readonly gid: number };
}

/** Standard streams of a command: its own three descriptors, and this process's ends. */
interface Stdio {
  readonly theirs: readonly number[];
  readonly input: Writable;
  /** Descriptors of standard output and, without a terminal, standard error. */
  readonly outputs: readonly number[];
}

/**
 * Starts a program on pipes or a pseudoterminal. `argv` must start a new session without forking.
 *
 * @throws {Error} the operating system's error if the process cannot be spawned
 */
export async function startHostCommand(command: HostCommand): Promise<RunningCommand> {
  const { argv, env, directory, owner, hasTerminal, size } = command;
  const { theirs, input, outputs } = hasTerminal ? openTerminal() : openPipes();
  let [master] = hasTerminal ? outputs : [];
  const resize = ({ rows, columns }: TerminalSize): void => {
    if (master !== undefined) setTerminalSize(master, rows, columns);
  };
  const release = (): void => {
    master = undefined;
    input.destroy();
    for (const fd of outputs) closeSync(fd);
  };
  let child: ChildProcess;
  try {
    for (const fd of theirs) fchownSync(fd, owner.uid, owner.gid);
    if (size !== undefined) resize(size);
    child = spawn(argv[0] ?? '', argv.slice(1), { cwd: directory, env, stdio: [...theirs] });
    await once(child, 'spawn');
  } catch (error) {
    release();
    throw error;
  } finally {
    for (const fd of new Set(theirs)) closeSync(fd);
  }
  const lastCall = new AbortController();
  const exited = new Promise<number>((resolve) => {
    child.once('exit', (code, signal) => {
      setTimeout(() => lastCall.abort(), LAST_OUTPUT_MS).unref();
      resolve(signal === null ? Number(code) : 128 + constants.signals[signal]);
    });
  });
  return {
    input,
    resize,
    finish: async (write) => {
      const copies = outputs.map(async (fd, index) => {
        const stream = index === 0 ? STDOUT : STDERR;
        for await (const bytes of readDescriptor(fd, lastCall.signal)) await write(stream, bytes);
      });
      const [exitCode] = await Promise.all([exited, ...copies]).finally(release);
      return exitCode;
    },
    hangUp: async () => {
      // After the exit, the PID may be another process's.
      if (child.exitCode === null && child.signalCode === null)
        await endSession('/proc', Number(child.pid));
    },
  };
}

function openTerminal(): Stdio {
  const { master, device } = openPseudoterminal();
  return { theirs: [device, device, device], input: terminalInput(master), outputs: [master] };
}

function openPipes(): Stdio {
  const [stdin, stdout, stderr] = [makePipe(), makePipe(), makePipe()];
  const input = new Socket({ fd: stdin.inlet, readable: false });
  input.on('error', () => {}); // EPIPE means that the command has closed its input.
  const theirs = [stdin.outlet, stdout.inlet, stderr.inlet];
  return { theirs, input, outputs: [stdout.outlet, stderr.outlet] };
}
