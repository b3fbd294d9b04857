// Checks docs/reference/commands.md against the commands' own help.
import { readFileSync } from 'node:fs';
import { test } from 'tap';
import { allCommands, blocksOf } from '../../scripts/reference/command-help.ts';
import { prose } from '../../scripts/reference/markdown.ts';
import { fullName, pageName } from '../../src/cli/common/command.ts';

const PAGE = readFileSync(new URL('../../docs/reference/commands.md', import.meta.url), 'utf8');
const commands = await allCommands();

/** Returns the cells of the tables in a command's section, by the text of each row's first cell. */
function rowsOf(name: string): Map<string, string[]> {
  const section = PAGE.split(/^## /m).find((one) => one.startsWith(`${name}\n`)) ?? '';
  const rows = Array.from(section.matchAll(/^\| `(.*)\|$/gm), ([, row = '']) =>
    row.split(/(?<!\\)\|/).map((cell) => cell.trim().replaceAll('\\|', '|')),
  );
  return new Map(rows.map(([first = '', ...cells]) => [first.slice(0, -1), cells]));
}

test('every visible flag and argument of every command has a meaning on the page', async (t) => {
  t.ok(commands.length > 100, 'finds the commands');
  for (const command of commands) {
    const help = command.createHelp();
    const rows = rowsOf(fullName(command));
    const names = [
      ...command.registeredArguments.map((one) => one.name()),
      ...help
        .visibleOptions(command)
        .filter(({ long }) => long !== '--help' || command.parent === null)
        .map(({ flags }) => flags),
    ];
    const unexplained = names.filter((name) => !/^[A-Z][A-Za-z]/.test(rows.get(name)?.[0] ?? ''));
    t.same(unexplained, [], fullName(command));
    t.ok(PAGE.includes(`\n## ${fullName(command)}\n`), `${fullName(command)} has a heading`);
  }
});

test('a default has its own column, and the accepted values follow the meaning', async (t) => {
  const rows = rowsOf('weft service create');
  t.match(rows.get('--restart-condition <condition>'), [/Values: `none`, .*`any`$/, /^`any`$/]);
  t.match(rows.get('--mode <mode>'), [/`global-job`$/, /^`replicated`$/]);
  t.equal(rows.get('--network <network>')?.[1], '');
  t.equal(rowsOf('weft agent').get('--hostname <name>')?.[1], "the host's name");
});

test('every flag of `service create` and `service update` has a subject', async (t) => {
  for (const name of ['weft service create', 'weft service update']) {
    const { options = [] } = commands.find((one) => fullName(one) === name) ?? {};
    t.ok(options.length > 90, `finds the flags of ${name}`);
    const loose = options.filter(({ hidden, helpGroupHeading }) => !hidden && !helpGroupHeading);
    t.same(
      loose.map(({ long }) => long),
      [],
      name,
    );
  }
});

test('the texts of the commands fit a terminal', async (t) => {
  for (const command of commands) {
    const { help = '', manual = {} } = command.explanation;
    const lines = [help, ...Object.values(manual)].flatMap((text) => text.split('\n'));
    t.same(
      lines.filter((line) => line.length > 80),
      [],
      `${fullName(command)} has 80 columns`,
    );
    t.ok(help.trim().split('\n').length <= 25, `${fullName(command)} has a short help`);
  }
});

test('`--help` prints nothing after the flags that the page lacks', async (t) => {
  for (const command of commands) {
    let printed = '';
    command
      .configureOutput({
        writeOut: (part) => {
          printed += part;
        },
      })
      .outputHelp();
    const { help = '', manual } = command.explanation;
    const pointer = manual === undefined ? '' : `\n\nSee man ${pageName(command)}`;
    const after = printed.slice(command.helpInformation().length).trim();
    t.equal(after, help.trim() + pointer, fullName(command));
    for (const { text, isIndented } of blocksOf(help)) {
      const forms = [prose(text), ...(isIndented ? [text.replace(/^/gm, '    ')] : [])];
      t.ok(
        forms.some((form) => PAGE.includes(form)),
        text.slice(0, 30),
      );
    }
  }
});

test('plain text becomes Markdown', async (t) => {
  t.equal(
    prose(`A task's "weft status", --to db:80 (or '-m x'), a * and <name>.`),
    "A task's `weft status`, `--to db:80` (or `-m x`), a `*` and `<name>`.",
  );
  t.same(blocksOf('\nOne\ntwo:\n  a  b\n     c\nThree\n\nFour\n'), [
    { text: 'One\ntwo:', isIndented: false },
    { text: 'a  b\n   c', isIndented: true },
    { text: 'Three', isIndented: false },
    { text: 'Four', isIndented: false },
  ]);
});
