import type { Command, Option } from 'commander';
import { fullName } from '../../src/cli/common/command.ts';
import { processTerminal } from '../../src/cli/common/terminal.ts';
import { commandTree } from '../../src/cli/main.ts';
import { code } from './markdown.ts';

/** Commands whose flags the page describes, because Docker has none like them. */
const DESCRIBED = ['agent', 'capture', 'doctor', 'flows', 'trace'];
/** Flags that the page explains once for all commands. */
const COMMON = ['--help', '--format', '--filter', '--pretty', '--no-trunc', '--quiet'];

/** Lists all commands with the names of their flags, or describes the flags of one command. */
export async function generate(name?: string): Promise<string> {
  const { commands } = await commandTree(processTerminal({ WEFT_CONFIG: 'none' }, 'localhost'));
  const command = commands.find((one) => one.name() === name);
  if (command === undefined) return commands.map(summary).join('\n');
  const help = command.createHelp();
  return flagsOf(command)
    .map((flag) => `- ${code(flag.flags)}: ${help.optionDescription(flag).replaceAll('"', '`')}`)
    .join('\n');
}

function summary(command: Command): string {
  const name = command.name();
  const head = `- **${name}**: ${command.description()}.`;
  if (DESCRIBED.includes(name)) return `${head} [Flags](#weft-${name})`;
  const below = descendants(command);
  const plain = below.filter((one) => flagsOf(one).length === 0);
  const lines = [
    ...(plain.length === 0 ? [] : [plain.map(subcommandName).join(', ')]),
    ...below
      .filter((one) => !plain.includes(one))
      .map((one) => `${subcommandName(one)}: ${flagNames(one)}`),
  ];
  return [`${head} ${flagNames(command)}`.trim(), ...lines].join('\n  - ');
}

function descendants(command: Command): Command[] {
  const visible = command.createHelp().visibleCommands(command);
  return visible.flatMap((one) => (one.commands.length === 0 ? one : descendants(one)));
}

function subcommandName(command: Command): string {
  return `**${fullName(command).split(' ').slice(2).join(' ')}**`;
}

function flagsOf(command: Command): Option[] {
  return command.options.filter(({ hidden, long = '' }) => !hidden && !COMMON.includes(long));
}

/** Names a command's flags. A pair such as `--env-add` and `--env-rm` becomes `--env-{add,rm}`. */
function flagNames(command: Command): string {
  const names = code(...flagsOf(command).map(({ long = '' }) => long));
  return names.replaceAll(/`(--[\w-]+)-add`, `\1-rm`/g, '`$1-{add,rm}`');
}
