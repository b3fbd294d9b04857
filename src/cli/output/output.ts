import { humanDuration } from '../../core/durations.ts';
import { sortedEntries } from '../../core/go-template/format.ts';
import type { Labels } from '../../protocol/docker/docker-api.ts';
import { usageError } from '../common/cli-error.ts';
import { forEachTarget } from '../common/command.ts';
import { type Flag, flag } from '../common/flags.ts';
import type { Terminal } from '../common/terminal.ts';
import type { Pair } from '../common/values.ts';
import {
  formatOption,
  LABELS,
  type Row,
  SHORT_FORMAT,
  writeData,
  writeObjects,
  writeRows,
} from './format-flag.ts';
import { formatTable } from './table.ts';

export interface ListOptions {
  /** Output format: `table`, `json` or a Go template. */
  readonly format?: string;
  readonly quiet?: boolean;
}

export interface FilteredListOptions extends ListOptions {
  readonly filter: readonly Pair[];
}

export interface InspectOptions {
  /** Output format: `json`, `pretty` or a Go template. */
  readonly format?: string;
  readonly pretty?: boolean;
}

export type { Row };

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

/** Prints an indented JSON array (like `docker inspect`), JSON lines, or a Go template. */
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

/** Functions with which an `inspect` command reads and formats one kind of API object. */
interface Inspected<T> {
  readonly read: (reference: string) => Promise<T>;
  /** Formatter for `--pretty`. */
  readonly toPretty?: (object: T) => string | Promise<string>;
}

/** Reads and prints the objects of an `inspect` command. Then throws if some do not exist. */
export async function inspectEach<T>(
  terminal: Terminal,
  references: readonly string[],
  { format, pretty }: InspectOptions,
  { read, toPretty }: Inspected<T>,
): Promise<void> {
  const isPretty = pretty === true || format === 'pretty';
  if (isPretty && (format ?? 'pretty') !== 'pretty') {
    throw usageError('Cannot use --format with --pretty: expected one of them');
  }
  const found: T[] = [];
  try {
    await forEachTarget(references, async (reference) => {
      found.push(await read(reference));
    });
  } finally {
    if (!isPretty || toPretty === undefined) await printObjects(terminal, found, format);
    else for (const object of found) writeData(terminal, await toPretty(object));
  }
}

/** Prints flows, endpoints or similar items as a `table`, as `json` lines or with a template. */
export async function printRecords<T>(
  terminal: Terminal,
  records: readonly T[],
  format: string | undefined,
  toTable: (records: readonly T[]) => string,
): Promise<void> {
  if (format === undefined || format === 'table') terminal.write(toTable(records));
  else await printObjects(terminal, records, format);
}

/** Labels of the lines of `--format raw`, and the row fields that the lines show. */
export type RawFields = Readonly<Record<string, string>>;

export const ONLY_IDS = flag('-q, --quiet', 'Only display IDs');

/** Creates the `--format` flag of a command that prints a list. `raw` becomes a Go template. */
export function listFormat(raw?: RawFields): Flag<'format', string | undefined> {
  const description = 'table, json (one object per line)';
  if (raw === undefined) return formatOption(['table', 'json'], description);
  const option = formatOption(['table', 'json', 'raw'], `${description}, raw (one field per line)`);
  const { parseArg } = option;
  const lines = Object.entries(raw).map(([label, field]) => `${label}: {{.${field}}}\\n`);
  return option.argParser((text) => parseArg?.(text === 'raw' ? lines.join('') : text, ''));
}

export const INSPECT_FORMAT = formatOption(['json'], 'json (one object per line)', SHORT_FORMAT);

export const PRETTY_FLAGS = [
  formatOption(['json', 'pretty'], 'json (one object per line), pretty', SHORT_FORMAT),
  flag('--pretty', 'Print the information in a human-friendly format'),
];

/** Returns the fields of a row that `{{.Labels}}` and `{{.Label "name"}}` read. */
export function labelFields(labels: Labels | undefined): Row {
  const pairs = sortedEntries(labels ?? {}).map(([name, value]) => `${name}=${value}`);
  return { Labels: pairs.join(','), [LABELS]: labels ?? {} };
}

/** Formats the time since `timestamp`, such as `5 seconds ago`. Returns '' without a valid time. */
export function age(timestamp: string | undefined, nowMs: number): string {
  const sinceMs = Date.parse(timestamp ?? '');
  return Number.isNaN(sinceMs) ? '' : `${humanDuration(Math.max(0, nowMs - sinceMs))} ago`;
}
