import { Command, Help, type Option, type ParseOptionsResult } from 'commander';
import { invariant } from '../../core/invariant.ts';
import { capitalize } from '../../core/phrases.ts';
import { parseBoolean } from '../../protocol/options/host-config-values.ts';
import type { AgentClient } from './agent-client.ts';
import { CliError, isExpected } from './cli-error.ts';
import { adviceForCommand } from './command-advice.ts';
import { isBoolean, readWords, type Word } from './flag-words.ts';
import { copyOf } from './flags.ts';
import type { SshTarget } from './ssh-tunnel.ts';
import type { Terminal } from './terminal.ts';

/** Context that every CLI command receives: the terminal and access to the agent's API. */
export interface Cli {
  readonly terminal: Terminal;
  /** Returns a client for `--host` or `WEFT_HOST`. Throws a `CliError` if that is invalid. */
  client(): AgentClient;
  /** Other host on which the agent runs, if `--host` or `WEFT_HOST` selects one through ssh. */
  readonly ssh?: SshTarget | undefined;
}

/** Text about a command's behavior. Lines have at most 80 columns, and lists are indented by two. */
export interface Explanation {
  /** Text that `--help` prints after the flags. */
  readonly help?: string;
  /** Further sections by title, which only the manual page and the reference have. */
  readonly manual?: Readonly<Record<string, string>>;
}

/** Command that throws a {@link CliError} for an invalid command line instead of exiting. */
export class WeftCommand extends Command {
  declare readonly commands: WeftCommand[];
  #isPassingThrough = false;
  #explanation: Explanation = {};

  override createCommand(name?: string): WeftCommand {
    return new WeftCommand(name).helpOption('-h, --help', 'Show this help').helpCommand(false);
  }

  override passThroughOptions(isOn = true): this {
    this.#isPassingThrough = isOn;
    return super.passThroughOptions(isOn);
  }

  /** Adds copies, because commands share their lists, and may hide or group a flag. */
  addFlags(...flags: readonly (Option | readonly Option[])[]): this {
    for (const option of flags.flat()) this.addOption(copyOf(option));
    return this;
  }

  get explanation(): Explanation {
    return this.#explanation;
  }

  /** Describes the command's behavior. The help names the manual page if that has more. */
  explain(explanation: Explanation): this {
    this.#explanation = explanation;
    const { help = '', manual } = explanation;
    const more = manual === undefined ? '' : `\n\nSee man ${pageName(this)}`;
    return this.addHelpText('after', `\n${help.trim()}${more}`);
  }

  /** Places the subcommands that `define` adds behind the subcommand `name`. */
  insertAfter(name: string, define: () => void): void {
    const at = this.commands.findIndex((command) => command.name() === name);
    invariant(at >= 0, `${this.name()} has the subcommand ${name}`);
    const later = this.commands.splice(at + 1);
    define();
    this.commands.push(...later);
  }

  /** Splits the words after the command's name into flags and arguments. */
  readWords(texts: readonly string[]): Word[] {
    return readWords(this, texts, this.#isPassingThrough || this.commands.length > 0);
  }

  /**
   * Parses the flags as Docker does: every boolean flag accepts `=true` and `=false`, and a short
   * flag accepts `=`. The last value of a repeated boolean flag applies.
   */
  override parseOptions(texts: string[]): ParseOptionsResult {
    const booleans = new Map<Option, boolean>(); // The map is BOUNDED by the command's flags.
    const plain = this.readWords(texts).flatMap((word) => {
      if (word.kind !== 'flag') return [word.text];
      const { option, value } = word;
      const name = option.long ?? option.short ?? '';
      if (!isBoolean(option)) return [value === undefined ? name : `${name}=${value}`];
      const isOn = parseBoolean(value ?? 'true');
      if (isOn === undefined) this.error(`Cannot use ${name}=${value}: expected true or false`);
      booleans.set(option, isOn);
      return isOn ? [name] : [];
    });
    const result = super.parseOptions(plain);
    for (const [option, isOn] of booleans) {
      if (!isOn) this.setOptionValueWithSource(option.attributeName(), option.negate, 'cli');
    }
    return result;
  }

  override createHelp(): Help {
    return Object.assign(new WeftHelp(), this.configureHelp());
  }

  /** Throws commander's message in weft's style, and may suggest a flag or command. */
  override error(message: string): never {
    const sentence = message
      .replace(/^error: /, '')
      .replace(/\. Allowed choices are (.*)\.$/, ': expected one of $1')
      .replace(/( is invalid(?: for argument '\S+')?)\. /, '$1: ')
      .replace(/\n\(Did you mean (.*)\?\)/s, ', did you mean $1?')
      .replace(
        /^(unknown option '(--[\w-]+)(?:=.*)?').*$/s,
        (whole, start: string, flag: string) =>
          this.options.some(({ long }) => long === `${flag}-add`)
            ? `${start}, did you mean ${flag}-add?`
            : whole,
      )
      .replace(/^(unknown command '(\S+)').*$/s, (_, start: string, name: string) => {
        const known = this.createHelp().visibleCommands(this);
        const names = known.flatMap((command) => [command.name(), ...command.aliases()]);
        return start + adviceForCommand(name, this.name(), names);
      });
    throw new CliError({ code: 'USAGE', command: fullName(this) }, capitalize(sentence));
  }
}

/** Help that lists subcommands by name only, and omits the empty default of repeatable flags. */
class WeftHelp extends Help {
  override subcommandTerm(command: Command): string {
    return command.name();
  }

  override optionDescription(option: Option): string {
    const { defaultValue } = option;
    const isEmptyList = Array.isArray(defaultValue) && defaultValue.length === 0;
    const text = isEmptyList ? option.description : super.optionDescription(option);
    // Merge adjacent notes into one pair of parentheses: (default: vip; choices: …).
    return text
      .replaceAll(/\) \((?=choices|repeatable)/g, '; ')
      .replace(', preset: ', '; without a value: ');
  }
}

/** Returns the name of a command with its parents, such as `weft service create`. */
export function fullName(command: Command): string {
  const parent = command.parent === null ? '' : `${fullName(command.parent)} `;
  return parent + command.name();
}

/** Returns the name of a command's manual page, such as `weft-service-create`. */
export function pageName(command: Command): string {
  return fullName(command).replaceAll(' ', '-');
}

/** Calls `act` for each target in order, also after a failure. Then throws all failures. */
export async function forEachTarget(
  targets: readonly string[],
  act: (target: string) => Promise<void>,
): Promise<void> {
  const failures: Error[] = [];
  for (const target of targets) {
    try {
      await act(target);
    } catch (error) {
      if (!isExpected(error)) throw error;
      failures.push(error);
      if (error.detail.code === 'UNREACHABLE') break; // The other objects need the agent too.
    }
  }
  const [first, ...more] = failures;
  if (first === undefined) return;
  if (more.length === 0) throw first;
  const message = [...new Set(failures.map((failure) => failure.message))].join('\n');
  throw new CliError({ code: 'TARGETS' }, message, { cause: first });
}

/** Looks up each target, and calls `act` once if any exist. Then throws the failed lookups. */
export async function withFound<T>(
  targets: readonly string[],
  find: (target: string) => Promise<T>,
  act: (found: readonly T[]) => Promise<void>,
): Promise<void> {
  const found: T[] = [];
  try {
    await forEachTarget(targets, async (target) => {
      found.push(await find(target));
    });
  } finally {
    if (found.length > 0) await act(found);
  }
}
