import { Command, Help, Option } from 'commander';
import type { AgentClient } from './agent-client.ts';
import { CliError, isExpected } from './cli-error.ts';
import type { Terminal } from './terminal.ts';
import { collect, type Parse } from './values.ts';

/** What every command is given. */
export interface Cli {
  readonly terminal: Terminal;
  /** The agent that `--host` or `WEFT_HOST` names. @throws {CliError} if that is no address */
  client(): AgentClient;
}

/** Commands of weft by what users of Docker, Swarm and systemd type at the first level. */
const KNOWN_ELSEWHERE: Readonly<Record<string, string>> = {
  backup: 'store backup',
  demote: 'node demote',
  deploy: 'stack deploy',
  info: 'status',
  inspect: 'service inspect',
  list: 'service ls',
  logs: 'service logs',
  ls: 'service ls',
  nodes: 'node ls',
  promote: 'node promote',
  ps: 'service ps',
  restore: 'init --restore',
  rm: 'service rm',
  rollback: 'service rollback',
  run: 'service create',
  scale: 'service scale',
  services: 'service ls',
  start: 'agent',
  swarm: 'init',
  tasks: 'service ps',
  token: 'join-token',
  top: 'status',
};

/** A command that reports a wrong command line by throwing, and knows its own full name. */
export class WeftCommand extends Command {
  override createCommand(name?: string): WeftCommand {
    return new WeftCommand(name).helpOption('-h, --help', 'Show this help').helpCommand(false);
  }

  override createHelp(): Help {
    return Object.assign(new WeftHelp(), this.configureHelp());
  }

  /** @throws {CliError} always, in weft's form of commander's message */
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
      .replace(/^(unknown command '(\S+)').*$/s, (whole, start: string, name: string) =>
        this.parent === null && Object.hasOwn(KNOWN_ELSEWHERE, name)
          ? `${start}, did you mean ${KNOWN_ELSEWHERE[name]}?`
          : whole,
      );
    throw new CliError(
      { code: 'USAGE', command: fullName(this) },
      sentence.charAt(0).toUpperCase() + sentence.slice(1),
    );
  }
}

/** Commander's help with less noise: commands by name, no default of flags that start as a list. */
class WeftHelp extends Help {
  override subcommandTerm(command: Command): string {
    return command.name();
  }

  override optionDescription(option: Option): string {
    const { defaultValue } = option;
    const isEmptyList = Array.isArray(defaultValue) && defaultValue.length === 0;
    return isEmptyList ? option.description : super.optionDescription(option);
  }
}

/** `weft service create`. */
export function fullName(command: Command): string {
  const parent = command.parent === null ? '' : `${fullName(command.parent)} `;
  return parent + command.name();
}

/** A flag that may be given several times; its values make a list. */
export function repeatable<T>(flags: string, description: string, parse: Parse<T>): Option {
  return new Option(flags, `${description} (repeatable)`).argParser(collect(parse)).default([]);
}

/**
 * Adds a flag without a value that also takes `=true` and `=false`, as Docker's flags do.
 *
 * @param flags - Such as `-t, --tty`.
 */
export function addSwitch(command: Command, flags: string, description: string): void {
  const option = new Option(flags, description);
  command.addOption(option);
  for (const value of [true, false]) {
    const written = new Option(`${option.long}=${value}`).hideHelp();
    command.addOption(written.implies({ [option.attributeName()]: value }));
  }
}

/** Flags of commands that wait for services. */
export interface WaitFlags {
  readonly detach?: boolean;
  readonly quiet?: boolean;
}

/** Flags of commands that send the name of an image. */
export interface ImageFlags {
  readonly withRegistryAuth?: boolean;
}

/** Adds the flags of {@link ImageFlags}. */
export function addImageFlags(command: Command): void {
  addSwitch(command, '--with-registry-auth', "Pass the login of 'docker login' on to the nodes");
  // Scripts for Docker have it. The nodes resolve images here, so it changes nothing.
  command.addOption(new Option('--no-resolve-image').hideHelp());
}

/** Adds the flags of {@link WaitFlags}. */
export function addWaitFlags(command: Command): void {
  addSwitch(command, '-d, --detach', 'Do not wait until the tasks run');
  addSwitch(command, '-q, --quiet', 'Do not show progress');
}

/**
 * Does `act` for each of `targets` in turn, and goes on when one fails.
 *
 * @throws {CliError} at the end, with the messages of all that failed
 */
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
      if (error.detail.code === 'UNREACHABLE') break; // the others would say the same
    }
  }
  const [first, ...more] = failures;
  if (first === undefined) return;
  if (more.length === 0) throw first;
  const message = failures.map((failure) => failure.message).join('\n');
  throw new CliError({ code: 'TARGETS' }, message, { cause: first });
}
