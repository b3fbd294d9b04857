import { CommanderError } from 'commander';
import { packageVersion } from '../io/package-version.ts';
import { describeFailure, isExpected } from './common/cli-error.ts';
import { type Cli, fullName, WeftCommand } from './common/command.ts';
import { escapingTerminal, type ProcessTerminal, type Terminal } from './common/terminal.ts';

type Fill = (command: WeftCommand, cli: Cli) => void;

/** Top-level command, such as `weft service`. Its module loads only when the user runs it. */
export interface Family {
  readonly name: string;
  readonly description: string;
  readonly load: () => Promise<Fill>;
  readonly additions?: readonly Addition[];
}

/** Subcommand that a feature adds to a command of the core. */
interface Addition {
  /** Subcommand that precedes it in the help. */
  readonly after: string;
  readonly load: () => Promise<Fill>;
}

/**
 * Runs `argv`, which lacks the interpreter and the script. Returns the exit code: 0, or 1 after
 * printing the reason to standard error. Throws only for a bug in weft.
 */
export async function runProgram(
  argv: readonly string[],
  processTerminal: ProcessTerminal,
  commands: readonly Family[],
): Promise<number> {
  const terminal = escapingTerminal(processTerminal);
  const { program, close } = createProgram(terminal, commands);
  let running: string | undefined;
  program.hook('preAction', (_, command) => {
    running = fullName(command);
  });
  try {
    // Treat `weft help service create` as `weft service create --help`.
    const [first, ...rest] = argv;
    await program.parseAsync(first === 'help' ? [...rest, '--help'] : [...argv], { from: 'user' });
    return 0;
  } catch (error) {
    // The flag parser (commander) also throws after it has printed the help or the version.
    if (error instanceof CommanderError) return error.exitCode;
    if (!isExpected(error)) throw error;
    terminal.writeError(describeFailure(error, running));
    return 1;
  } finally {
    close();
  }
}

interface Program {
  readonly program: WeftCommand;
  /** Defines the flags and subcommands of a top-level command. */
  readonly load: (command: WeftCommand) => Promise<void>;
  /** Ends the `ssh` process, if a command has started one. */
  readonly close: () => void;
}

/** Creates the command `weft`. */
export function createProgram(terminal: Terminal, commands: readonly Family[]): Program {
  const program = new WeftCommand('weft');
  program
    .description('Overlay networks, services and a routing mesh for plain hosts')
    .option(
      '-H, --host <url>',
      'Agent socket or ssh://user@host to connect to (default: $WEFT_HOST, or unix:///run/weft/weft.sock)',
    )
    .version(packageVersion(), '-v, --version', 'Print version information and quit')
    .helpOption('-h, --help', 'Show this help')
    .helpCommand(false)
    .enablePositionalOptions()
    .exitOverride()
    .configureOutput({
      writeOut: (text) => terminal.write(text),
      writeErr: (text) => terminal.writeError(text),
    });
  let close = (): void => {};
  const families = new Map<unknown, Family>(); // The map is BOUNDED by the CLI's commands.
  const load = async (command: WeftCommand): Promise<void> => {
    const family = families.get(command);
    if (family === undefined) return;
    families.delete(command); // Shell completion may ask for a command that is already defined.
    const [fill, { createCli }] = await Promise.all([
      loadFamily(family),
      import('./common/cli-context.ts'),
    ]);
    const { host } = program.opts<{ readonly host?: string }>();
    const cli = await createCli(terminal, host, family.name);
    close = cli.close;
    command.hook('preAction', cli.checkHost);
    fill(command, cli);
  };
  const completion: Family = {
    name: 'completion',
    description: 'Print a shell completion script for bash, zsh or fish',
    load: async () => (await import('./completion-command.ts')).completionCommand(program, load),
  };
  for (const family of [...commands, completion]) {
    families.set(program.command(family.name).description(family.description), family);
  }
  program.hook('preSubcommand', (_, command) => load(command as WeftCommand));
  return { program, load, close: () => close() };
}

async function loadFamily({ load, additions = [] }: Family): Promise<Fill> {
  const [fill, added] = await Promise.all([
    load(),
    Promise.all(additions.map(async (one) => ({ after: one.after, add: await one.load() }))),
  ]);
  return (command, cli) => {
    fill(command, cli);
    for (const { after, add } of added) command.insertAfter(after, () => add(command, cli));
  };
}
