import { spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, renameSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

/** Signals of a fault in the process itself. V8 raises SIGTRAP for a failed internal check. */
const CRASH_SIGNALS: readonly string[] = [
  'SIGSEGV',
  'SIGBUS',
  'SIGABRT',
  'SIGILL',
  'SIGFPE',
  'SIGTRAP',
];
const GDB_TIMEOUT_MS = 120_000;
const FRAMES_MAX = 30;
/** Shell script that allows core files, and runs a command in the directory `$0`. */
const ALLOW_CORE = 'ulimit -Sc "$(ulimit -Hc)" && cd "$0" && exec "$@"';

/** Death of an agent by a fault. */
export interface Crash {
  readonly host: string;
  readonly signal: string;
  /** Working directory of the agent. Only a core file appears there. */
  readonly directory: string;
  /** End of the agent's standard error. */
  readonly log: string;
}

export function isCrash(signal: string | null): signal is string {
  return signal !== null && CRASH_SIGNALS.includes(signal);
}

/**
 * Changes an agent's command so that a crash leaves a core file in `directory`. The change applies
 * right before Node, because `nsenter` would leave the directory and dump a core of its own.
 */
export function withCoreFile(command: readonly string[], directory: string): readonly string[] {
  const at = Math.max(0, command.indexOf(process.execPath));
  return command.toSpliced(at, 0, '/bin/sh', '-c', ALLOW_CORE, directory);
}

/** Moves a crash's core file to a directory that outlasts the test, and describes the crash. */
export function reportCrash({ host, signal, directory, log }: Crash): string {
  const head = `The agent of ${host} died of ${signal}. Its log ends with:\n${log}`;
  const [name] = readdirSync(directory);
  if (name === undefined) {
    const pattern = readFileSync('/proc/sys/kernel/core_pattern', 'utf8').trim();
    return `${head}\nThe agent's directory has no core file: see core_pattern "${pattern}" and "ulimit -Hc"`;
  }
  const core = join(mkdtempSync(join(tmpdir(), 'weft-core-')), name);
  renameSync(join(directory, name), core);
  return `${head}\nCore file: ${core}\n${stackOf(core)}`;
}

/**
 * Returns the native stack of each thread. Thread 1 has crashed. Compiled JavaScript has no
 * symbols, so its frames appear as `??`.
 */
function stackOf(core: string): string {
  const backtrace = `thread apply all -ascending backtrace ${FRAMES_MAX}`;
  const commands = ['-iex', 'set debuginfod enabled off', '-ex', backtrace];
  const { error, stdout, stderr } = spawnSync(
    'gdb',
    ['--batch', '--nx', ...commands, process.execPath, core],
    { encoding: 'utf8', timeout: GDB_TIMEOUT_MS },
  );
  if (error !== undefined) return `Cannot read the stack: ${error.message}`;
  return /^Thread 1 .*/ms.exec(stdout)?.[0] ?? `Cannot read the stack: ${stderr}`;
}
