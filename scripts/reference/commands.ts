import type { Argument, Option } from 'commander';
import { fullName, pageName, type WeftCommand } from '../../src/cli/common/command.ts';
import {
  aliasesOf,
  allCommands,
  blocksOf,
  flagGroups,
  subcommands,
  UNGROUPED,
  usageLines,
  withDescendants,
} from './command-help.ts';
import { code, prose, table } from './markdown.ts';

/** Pattern of the default that the description of a flag or an argument states. */
const DEFAULT = / \(default: ([^)]*)\)/;

/** Returns an index of the commands, and a section for each. */
export async function generate(): Promise<string> {
  const commands = await allCommands();
  const families = commands.filter(({ parent }) => parent?.parent === null);
  return [overview(families), ...commands.flatMap(sectionOf)].join('\n\n');
}

function overview(commands: readonly WeftCommand[]): string {
  const link = (command: WeftCommand, above: WeftCommand['parent']): string => {
    const name = fullName(command).slice(above === null ? 0 : fullName(above).length + 1);
    return `[${code(name)}](#${pageName(command)})`;
  };
  const rows = commands.map((command) => [
    link(command, command.parent),
    prose(command.description()),
    withDescendants(command)
      .filter((one) => one !== command && subcommands(one).length === 0)
      .map((one) => link(one, command))
      .join(', '),
  ]);
  return filledTable(['command', 'purpose', 'subcommands'], rows);
}

function sectionOf(command: WeftCommand): string[] {
  const aliases = aliasesOf(command);
  const parameters = command.createHelp().visibleArguments(command);
  const { help = '', manual = {} } = command.explanation;
  return [
    `## ${fullName(command)}`,
    indented(usageLines(command).join('\n')),
    `${prose(command.description())}.${aliases.length === 0 ? '' : ` Other names: ${code(...aliases)}.`}`,
    command.parent === null ? '' : overview(subcommands(command)),
    filledTable(
      ['argument', 'meaning', 'default'],
      parameters.map((one) => rowOf(one.name(), one)),
    ),
    ...flagTables(command),
    ...paragraphs(help),
    ...Object.entries(manual).flatMap(([title, text]) => [`### ${title}`, ...paragraphs(text)]),
  ].filter((part) => part !== '');
}

/** Returns a table for each group of flags. Only the section of `weft` itself has `--help`. */
function flagTables(command: WeftCommand): string[] {
  return [...flagGroups(command)].flatMap(([heading, flags]) => {
    const rows = flags
      .filter(({ long }) => long !== '--help' || command.parent === null)
      .map((flag) => rowOf(flag.flags, flag));
    const head = heading === UNGROUPED ? '' : `**${heading}**`;
    return [head, filledTable(['flag', 'meaning', 'default'], rows)];
  });
}

function rowOf(name: string, subject: Option | Argument): string[] {
  const { description, argChoices = [] } = subject;
  const preset = 'presetArg' in subject ? subject.presetArg : undefined;
  const meaning = [
    prose(description.replace(DEFAULT, '')),
    name.includes(argChoices.join('|')) ? [] : `Values: ${code(...argChoices)}`,
    preset === undefined ? [] : `Without a value: ${code(`${preset}`)}`,
  ];
  return [code(name), meaning.flat().join('. '), defaultOf(subject)];
}

function defaultOf({
  description,
  defaultValue,
  defaultValueDescription,
}: Option | Argument): string {
  const text = DEFAULT.exec(description)?.[1] ?? defaultValueDescription ?? `${defaultValue ?? ''}`;
  return /^(?!unlimited$|random$|none$)\S+$/.test(text) ? code(text) : prose(text);
}

/** Formats a table without its empty columns. Returns '' if it has no rows. */
function filledTable(head: readonly string[], rows: readonly (readonly string[])[]): string {
  const filled = (cells: readonly string[]) => cells.filter((_, at) => rows.some((row) => row[at]));
  return rows.length === 0 ? '' : table(filled(head), rows.map(filled));
}

function paragraphs(help: string): string[] {
  return blocksOf(help).map(({ text, isIndented }) =>
    isIndented && !text.startsWith('- ') ? indented(text) : prose(text),
  );
}

function indented(text: string): string {
  return text.replace(/^/gm, '    ');
}
