// Runs `weft` commands in the test's process, with the program's own `main`. A new process needs a
// quarter of a second of CPU time, and the system tests run thousands of commands.
import { AsyncLocalStorage } from 'node:async_hooks';
import { hostname } from 'node:os';
import { setTimeout as delay } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import type { ProcessTerminal } from '../../../src/cli/common/terminal.ts';
import { readBoundedFile } from '../../../src/io/bounded-file.ts';
import type { Output } from './lab.ts';

/** Pattern of the commands that change a cluster through the agent's socket alone. */
const CHANGES =
  /^(init|join|join-token|leave|update|gossip key|http (enable|disable)|stack (deploy|rm)|(network|node|service) (create|update|scale|rollback|rm))( |$)/;
/** Pattern of the commands that print the managers' objects. */
const LISTS = /^(network|node|service|stack) (ls|ps|inspect)( |$)/;
/** Pattern of the commands that only read from the agent's socket, and so need no lab host. */
const ONLY_ASKS = /^(status|endpoints|flows|\w+ (ls|ps|inspect|logs|members|status))( |$)/;

/** Set during each probe of a wait. */
export const probing: AsyncLocalStorage<true> = new AsyncLocalStorage();

/** Checks whether a command runs inline. Any other command runs as a process on its lab host. */
export function runsInline(args: readonly string[]): boolean {
  const line = args.join(' ');
  return CHANGES.test(line) || (probing.getStore() ? ONLY_ASKS : LISTS).test(line);
}

/**
 * @param program - Path of the `weft.mjs` of a bundle.
 * @throws {Error} with the output if the command fails, as `Lab.exec` does
 */
export async function runInline(
  program: string,
  args: readonly string[],
  timeoutMs: number,
  adapt?: (terminal: ProcessTerminal) => ProcessTerminal,
): Promise<Output> {
  const module = new URL('../dist/src/cli/main.js', pathToFileURL(program));
  const { main } = (await import(module.href)) as typeof import('../../../src/cli/main.ts');
  return await runWith(main, args, timeoutMs, adapt);
}

/** Runs a command with a program's `main`. `adapt` can lead it to a simulated agent. */
export async function runWith(
  main: (args: readonly string[], terminal: ProcessTerminal) => Promise<number>,
  args: readonly string[],
  timeoutMs: number,
  adapt = (terminal: ProcessTerminal): ProcessTerminal => terminal,
): Promise<Output> {
  const output = { stdout: '', stderr: '' };
  const timeout = AbortSignal.timeout(timeoutMs);
  const code = await Promise.race([
    main(args, adapt(terminalOf(output, timeout))),
    new Promise((resolve) => timeout.addEventListener('abort', () => resolve('timeout'))),
  ]);
  if (code === 0) return output;
  const message = `Command failed: weft ${args.join(' ')}\n${output.stderr}`;
  throw Object.assign(new Error(message), { code, ...output });
}

export function quietTerminal(): ProcessTerminal {
  return terminalOf({ stdout: '', stderr: '' }, new AbortController().signal);
}

/** Returns a terminal without input. After `timeout`, a command that sleeps never wakes up. */
function terminalOf(output: { stdout: string; stderr: string }, timeout: AbortSignal) {
  const write = (text: string): void => {
    output.stdout += text;
  };
  return {
    write,
    writeBytes: (bytes) => write(Buffer.from(bytes).toString()),
    writeError: (text) => {
      output.stderr += text;
    },
    drained: async () => {},
    streams: () => process,
    requireOutput: () => {},
    redirectedInput: () => undefined,
    isInteractive: false,
    env: process.env,
    hostname: hostname(),
    directory: process.cwd(),
    readFile: readBoundedFile,
    readSecret: async () => '',
    readLine: async () => '',
    epochMs: Date.now,
    nowMs: () => performance.now(),
    // Hundreds of tests create services. A command that runs as a process verifies for 5 s.
    verifyMs: 750,
    sleep: (ms, signal) =>
      timeout.aborted ? new Promise(() => {}) : delay(ms, undefined, { signal }).catch(() => {}),
    onInterrupt: () => () => {},
  } satisfies ProcessTerminal;
}
