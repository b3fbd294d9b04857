import type { OptionRow } from '../../src/protocol/options/option.ts';
import { OPTIONS, type OptionHolder } from '../../src/protocol/options/option-tables.ts';
import { code, table } from './markdown.ts';

const COLUMNS: Readonly<Record<string, (row: OptionRow) => string | undefined>> = {
  name: ({ label }) => code(label),
  flag: ({ flag }) => flag && code(flag.replace(/ .*/, '')),
  'Compose key': ({ composeKey }) => composeKey && code(composeKey),
  values: ({ expected }) => marked(expected),
  default: ({ default: usual }) => usual && code(usual),
  meaning: ({ help }) => marked(help),
};

/** Lists the options that one kind of object stores. Omits the empty columns. */
export function generate(holder: OptionHolder): string {
  const rows = OPTIONS[holder];
  const columns = Object.entries(COLUMNS).filter(([, cell]) => rows.some(cell));
  return table(
    columns.map(([head]) => head),
    rows.map((row) => columns.map(([, cell]) => cell(row) ?? '')),
  );
}

/** Formats the quoted values, flags and examples of a help text as code. */
function marked(text: string): string {
  return text.replaceAll(
    /"(.*?)"|--[\w-]+|\S*\w(?:=|:\w|\[)\S*[^\s,;]|\S*\w\.\.\w+/g,
    (word, quoted: string | undefined) => code(quoted ?? word),
  );
}
