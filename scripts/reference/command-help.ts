// Reads the definitions of the command line, for the reference and for the manual pages.
import type { Option } from 'commander';
import type { WeftCommand } from '../../src/cli/common/command.ts';
import { fullName } from '../../src/cli/common/command.ts';
import { processTerminal } from '../../src/cli/common/terminal.ts';
import { commandTree } from '../../src/cli/main.ts';

/** Heading of the flags that have no group. */
export const UNGROUPED = 'Options';

/** Paragraph of a help text. The lines of an indented one keep their breaks. */
export interface Block {
  readonly text: string;
  readonly isIndented: boolean;
}

/** Lists `weft` and all visible commands below it, each before its subcommands. */
export async function allCommands(): Promise<WeftCommand[]> {
  return withDescendants(await commandTree(processTerminal({ WEFT_CONFIG: 'none' }, 'localhost')));
}

export function withDescendants(command: WeftCommand): WeftCommand[] {
  return [command, ...subcommands(command).flatMap(withDescendants)];
}

export function subcommands(command: WeftCommand): readonly WeftCommand[] {
  return command.createHelp().visibleCommands(command) as WeftCommand[];
}

export function usageLines(command: WeftCommand): string[] {
  return `${fullName(command)} ${command.usage()}`.split('\n').map((line) => line.trim());
}

/** Lists the other full names of a command, such as `weft node list`. */
export function aliasesOf(command: WeftCommand): string[] {
  return command.aliases().map((alias) => `${fullName(command.parent ?? command)} ${alias}`);
}

/** Groups the visible flags by their heading in the help, which lacks its colon here. */
export function flagGroups(command: WeftCommand): Map<string, Option[]> {
  const help = command.createHelp();
  const headingOf = ({ helpGroupHeading }: Option) => helpGroupHeading?.slice(0, -1) ?? UNGROUPED;
  return help.groupItems([...command.options], help.visibleOptions(command), headingOf);
}

/** Splits a help text at its blank lines, and where an indentation begins or ends. */
export function blocksOf(text: string): Block[] {
  return Array.from(text.matchAll(/(?:^ {2}.*\n?)+|(?:^\S.*\n?)+/gm), ([lines]) => ({
    text: lines.replace(/^ {2}/gm, '').trimEnd(),
    isIndented: lines.startsWith(' '),
  }));
}
