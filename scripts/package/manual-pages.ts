// Writes weft's manual pages from the definitions of the command line.
//
//     node scripts/package/manual-pages.ts FOLDER
import { join } from 'node:path';
import type { Option } from 'commander';
import { CONFIG_PATH_DEFAULT } from '../../src/cli/common/agent-paths.ts';
import { fullName, pageName, type WeftCommand } from '../../src/cli/common/command.ts';
import { formOf, settingsOf } from '../../src/cli/host/agent-settings.ts';
import {
  aliasesOf,
  allCommands,
  blocksOf,
  flagGroups,
  subcommands,
  UNGROUPED,
  usageLines,
} from '../reference/command-help.ts';
import { MANIFEST, put, sourceDateSeconds } from './files.ts';
import {
  bold,
  example,
  indented,
  items,
  page,
  paragraphs,
  type Roff,
  section,
  subsection,
  text,
} from './roff.ts';

const SETTINGS_PAGE = 'weft-agent.yaml';

const ENVIRONMENT = {
  WEFT_HOST: 'Agent socket to connect to, unless --host is given.',
  WEFT_COMPAT: 'With "0.2.0", commands have the exit codes and listings of that release.',
  WEFT_CONFIG: `Configuration file to read instead of ${CONFIG_PATH_DEFAULT}; "none" reads no file.`,
};
const FILES = {
  [CONFIG_PATH_DEFAULT]: 'Settings of the agent. Other commands read the path of the socket there.',
  '/var/lib/weft': 'Default directory for persistent state.',
  '/run/weft': "Default directory for runtime state, and for the agent's socket.",
  '/usr/share/doc/weft': 'Documentation.',
};

const SETTINGS_DESCRIPTION = `The file is a YAML map. Each setting has the name of a flag of "weft agent".
A flag takes precedence over its setting, and replaces a whole list.

Values are read as text, so off, no and 1.10 need no quotes.
Put quotes around IPv6 addresses, as in "[::]:2377".

The agent reads the file when it starts. "weft agent --check" validates the file and prints the effective settings.`;
const SETTINGS_EXAMPLE = `advertise-addr: eth1
label:
  disk: ssd
join:
  - 192.0.2.11
  - "[2001:db8::12]:2377"
join-token-file: /etc/weft/join-token`;

/** Writes `man1/weft*.1` and `man5/weft-agent.yaml.5` into `folder`, without compression. */
export async function writeManualPages(folder: string): Promise<void> {
  const date = new Date(sourceDateSeconds() * 1_000).toISOString().slice(0, 10);
  const write = (name: string, number: number, sections: readonly Roff[]): void => {
    const head = { name, number, date, source: `weft ${MANIFEST.version}` };
    put(join(folder, `man${number}/${name}.${number}`), page(head, sections));
  };
  for (const command of await allCommands()) {
    write(pageName(command), 1, commandSections(command));
    if (isAgent(command)) write(SETTINGS_PAGE, 5, settingsSections(command));
  }
}

function commandSections(command: WeftCommand): readonly Roff[] {
  const help = command.createHelp();
  const isRoot = command.parent === null;
  const aliases = aliasesOf(command);
  const { help: explanation = '', manual = {} } = command.explanation;
  const description = [
    `${command.description()}.`,
    explanation,
    aliases.length === 0 ? '' : `Aliases: ${aliases.join(', ')}`,
  ];
  const related = [
    ...(command.parent === null ? [] : [`${pageName(command.parent)}(1)`]),
    ...subcommands(command).map((one) => `${pageName(one)}(1)`),
    ...(isRoot || isAgent(command) ? [`${SETTINGS_PAGE}(5)`] : []),
  ];
  const parameters = help.visibleArguments(command);
  const options = Array.from(flagGroups(command), ([heading, flags]) => {
    const list = items(flags.map((one) => [one.flags, help.optionDescription(one)]));
    return heading === UNGROUPED ? list : subsection(heading, list);
  });
  return [
    section('NAME', text(`${pageName(command)} - ${command.description()}`)),
    section('SYNOPSIS', usageLines(command).map(bold).join('.br\n')),
    section('DESCRIPTION', helpText(description.join('\n\n'))),
    section('COMMANDS', items(subcommands(command).map((one) => [one.name(), one.description()]))),
    section(
      'ARGUMENTS',
      items(parameters.map((one) => [one.name(), help.argumentDescription(one)])),
    ),
    section('OPTIONS', options.join('')),
    ...Object.entries(manual).map(([title, body]) => section(title.toUpperCase(), helpText(body))),
    section('ENVIRONMENT', isRoot ? items(Object.entries(ENVIRONMENT)) : ''),
    section('FILES', isRoot ? items(Object.entries(FILES)) : ''),
    section('SEE ALSO', text(related.join(', '))),
  ];
}

function settingsSections(agent: WeftCommand): readonly Roff[] {
  const help = agent.createHelp();
  const settings = settingsOf(agent).map((option): [string, string] => [
    `${option.name()}: ${valueSyntax(option)}`,
    help
      .optionDescription(option)
      .replace(/ \(repeatable\)|; repeatable/, '')
      .replace(/--(?=[a-z])/g, ''),
  ]);
  return [
    section('NAME', text(`${SETTINGS_PAGE} - Settings of the weft agent`)),
    section('SYNOPSIS', bold(CONFIG_PATH_DEFAULT)),
    section('DESCRIPTION', paragraphs(SETTINGS_DESCRIPTION)),
    section('SETTINGS', items(settings)),
    section('EXAMPLES', example(SETTINGS_EXAMPLE)),
    section('SEE ALSO', text('weft(1), weft-agent(1)')),
  ];
}

function valueSyntax(option: Option): string {
  const value = option.flags.slice(option.flags.indexOf('<'));
  const list = `[${value}, ...]`;
  const map = `{${value.replace('=', '>: <')}, ...}`;
  return { boolean: '<true|false>', text: value, list, pairs: `${map} or ${list}` }[formOf(option)];
}

/** Formats a command's text. Its indented lists and examples keep their alignment. */
function helpText(plain: string): Roff {
  return blocksOf(plain)
    .map((block) => (block.isIndented ? indented(example(block.text)) : text(block.text)))
    .join('.PP\n');
}

function isAgent(command: WeftCommand): boolean {
  return fullName(command) === 'weft agent';
}

if (import.meta.main) {
  const [folder, ...more] = process.argv.slice(2);
  if (folder === undefined || more.length > 0) {
    console.error('Usage: node scripts/package/manual-pages.ts FOLDER');
    process.exitCode = 1;
  } else await writeManualPages(folder);
}
