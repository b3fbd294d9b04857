import type { Command, Option } from 'commander';
import { forEachTarget } from './command.ts';
import { formatOption, SHORT_FORMAT, writeObjects, writeRows } from './format-flag.ts';
import { formatTable } from './table.ts';
import type { Terminal } from './terminal.ts';

/** How a list is shown. */
export interface ListOptions {
  /** `table`, `json` or a template. */
  readonly format?: string;
  readonly quiet?: boolean;
}

/** One object as Docker's `{{json .}}` shows it: texts as in the table, under Docker's names. */
export type Row = Readonly<Record<string, string | boolean>> & { readonly ID?: string };

/** A table column: its heading, and the field of the row or a function of it. */
export type Column = readonly [heading: string, cell: string | ((row: Row) => string)];

/** Prints a list as a table, as one JSON object per line, by a template, or as ids only. */
export function printList(
  terminal: Terminal,
  columns: readonly Column[],
  rows: readonly Row[],
  options: ListOptions,
): void {
  if (options.quiet === true) {
    terminal.write(rows.map((row) => `${row.ID ?? ''}\n`).join(''));
  } else if (options.format === 'json') {
    terminal.write(rows.map((row) => `${JSON.stringify(row)}\n`).join(''));
  } else if (options.format !== undefined && options.format !== 'table') {
    const headings = columns.flatMap(([heading, cell]) =>
      typeof cell === 'string' ? [[cell, heading] as const] : [],
    );
    writeRows(terminal, rows, options.format, new Map(headings));
  } else {
    const cells = rows.map((row) =>
      columns.map(([, cell]) => (typeof cell === 'string' ? String(row[cell] ?? '') : cell(row))),
    );
    terminal.write(
      formatTable(
        columns.map(([heading]) => heading),
        cells,
      ),
    );
  }
}

/** Prints whole objects: an indented array as Docker does, one JSON object per line, or by a template. */
export async function printObjects(
  terminal: Terminal,
  objects: readonly unknown[],
  format: string | undefined,
): Promise<void> {
  if (format !== undefined && format !== 'json') {
    await writeObjects(terminal, objects, format);
  } else if (format === 'json') {
    terminal.write(objects.map((object) => `${JSON.stringify(object)}\n`).join(''));
  } else {
    terminal.write(`${JSON.stringify(objects, undefined, 4)}\n`);
  }
}

/**
 * Reads and prints the objects that `references` name.
 *
 * @throws {CliError} at the end, if some are not there
 */
export async function inspectEach(
  terminal: Terminal,
  references: readonly string[],
  format: string | undefined,
  read: (reference: string) => Promise<unknown>,
): Promise<void> {
  const found: unknown[] = [];
  try {
    await forEachTarget(references, async (reference) => {
      found.push(await read(reference));
    });
  } finally {
    await printObjects(terminal, found, format);
  }
}

/**
 * Prints records of the agent as one JSON object per line, by a template, or as the table that `toTable` makes.
 *
 * @param format - `table`, `json` or a template.
 */
export async function printRecords<T>(
  terminal: Terminal,
  records: readonly T[],
  format: string | undefined,
  toTable: (records: readonly T[]) => string,
): Promise<void> {
  if (format === undefined || format === 'table') terminal.write(toTable(records));
  else await printObjects(terminal, records, format);
}

/** Adds the flags of {@link ListOptions} to a command. */
export function addListOptions(command: Command): Command {
  return command.option('-q, --quiet', 'Only display IDs').addOption(listFormat());
}

/** `--format` of a command that prints a list. */
export function listFormat(): Option {
  return formatOption(['table', 'json'], 'Print a table, or one JSON object per line (json)');
}

/** Adds `--format` to a command that prints whole objects. */
export function addInspectOptions(command: Command): Command {
  return command.addOption(
    formatOption(
      ['json'],
      'Print one JSON object per line (json), not an indented array',
      SHORT_FORMAT,
    ),
  );
}

/** Characters of an id that tables show (Docker's `stringid.TruncateID`). */
const SHORT_ID_LENGTH = 12;

/** The first characters of an id: enough to name the object on this cluster. */
export function shortId(id: string): string {
  return id.slice(0, SHORT_ID_LENGTH);
}

/** `running` as `Running`. */
export function capitalise(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** Orders names as people count: `web.2` before `web.10`. */
export function compareNames(a: string, b: string): number {
  return NAME_ORDER.compare(a, b);
}
const NAME_ORDER = new Intl.Collator('en', { numeric: true });
