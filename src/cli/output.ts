import type { Command, Option } from 'commander';
import { forEachTarget } from './command.ts';
import { formatOption, SHORT_FORMAT, writeObjects, writeRows } from './format-flag.ts';
import { formatTable } from './table.ts';
import type { Terminal } from './terminal.ts';

/** Output flags of a command that prints a list. */
export interface ListOptions {
  /** Output format: `table`, `json` or a Go template. */
  readonly format?: string;
  readonly quiet?: boolean;
}

/**
 * One row of a listing such as `service ls`. Maps Docker's field names to cell texts, as `--format
 * json` prints them.
 */
export type Row = Readonly<Record<string, string | boolean>> & { readonly ID?: string };

/** Table column: a heading, and either a field name or a function that computes the cell. */
export type Column = readonly [heading: string, cell: string | ((row: Row) => string)];

/** Prints a listing as a table, as one JSON object per line, with a Go template, or as IDs only. */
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

/**
 * Prints API objects as an indented JSON array (like `docker inspect`), as JSON lines, or with a Go
 * template.
 */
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
 * Reads and prints the API objects whose names or IDs the user gave to an `inspect` command.
 *
 * @throws {CliError} after printing, if some objects do not exist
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
 * Prints flows, endpoints or similar items from the agent as JSON lines, with a Go template, or as
 * a table.
 *
 * @param format - Output format: `table`, `json` or a Go template.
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

/** Adds `--quiet` and `--format` to a command that prints a list. */
export function addListOptions(command: Command): Command {
  return command.option('-q, --quiet', 'Only display IDs').addOption(listFormat());
}

/** Creates the `--format` flag of a command that prints a list. */
export function listFormat(): Option {
  return formatOption(['table', 'json'], 'table, json (one object per line)');
}

/** Adds `--format` to an `inspect` command. */
export function addInspectOptions(command: Command): Command {
  return command.addOption(formatOption(['json'], 'json (one object per line)', SHORT_FORMAT));
}

/** Number of ID characters that tables show (Docker's `stringid.TruncateID`). */
const SHORT_ID_LENGTH = 12;

/** Truncates an ID to a prefix that is long enough to identify the object in a cluster. */
export function shortId(id: string): string {
  return id.slice(0, SHORT_ID_LENGTH);
}

/** Converts the first letter to upper case. */
export function capitalize(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** Compares names in natural order, so `web.2` sorts before `web.10`. */
export function compareNames(a: string, b: string): number {
  return NAME_ORDER.compare(a, b);
}
const NAME_ORDER = new Intl.Collator('en', { numeric: true });
