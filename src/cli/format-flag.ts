import { InvalidArgumentError, Option } from 'commander';
import { DOCKER_FUNCTIONS, type TemplateFunctions } from '../core/go-template/functions.ts';
import { TemplateError } from '../core/go-template/syntax.ts';
import { GoTemplate, type TemplateOptions } from '../core/go-template/template.ts';
import type { Json } from '../core/store.ts';
import { readApiDocument } from '../io/api-document.ts';
import { usageError } from './cli-error.ts';
import { formatTable } from './table.ts';
import type { Terminal } from './terminal.ts';

/** Flags of `--format` for commands without `--filter`, as in Docker. */
export const SHORT_FORMAT = '-f, --format <format>';
/** Start of a `--format` that prints a table. */
const TABLE = /^table(?=\s|\{\{)/;

/**
 * `--format` of a command.
 *
 * @param words - The formats that the command has beside templates, such as `json`.
 * @param flags - With `-f` where Docker's command has that.
 */
export function formatOption(
  words: readonly string[],
  description: string,
  flags = '--format <format>',
): Option {
  const expected = `expected ${words.join(', ')}, or a Go template such as '{{.ID}}'`;
  return new Option(flags, `${description}; or a Go template`).argParser((text) => {
    if (words.includes(text)) return text;
    if (!text.includes('{{')) throw new InvalidArgumentError(expected);
    if (TABLE.test(text) && !words.includes('table')) throw new InvalidArgumentError(expected);
    const fault = faultOf(templateOf(text));
    if (fault !== undefined) throw new InvalidArgumentError(fault);
    return text;
  });
}

/** Finds the error in a template; undefined if there is none. */
function faultOf(text: string): string | undefined {
  try {
    new GoTemplate(text, { functions: DOCKER_FUNCTIONS });
    return undefined;
  } catch (error) {
    if (error instanceof TemplateError) return error.message;
    throw error;
  }
}

/** The template in a format. Shells pass `\t` and `\n` on as they are written. */
function templateOf(format: string): string {
  return format.replace(TABLE, '').trim().replaceAll('\\t', '\t').replaceAll('\\n', '\n');
}

/**
 * Writes the rows of a list by a template: a line for each, or a table.
 *
 * @param headings - Headings by the fields of rows; others follow from the fields' names.
 * @throws {CliError} if rows have no such field
 */
export function writeRows(
  terminal: Terminal,
  rows: readonly Readonly<Record<string, string | boolean>>[],
  format: string,
  headings: ReadonlyMap<string, string>,
): void {
  const template = makeTemplate(format, {
    functions: DOCKER_FUNCTIONS,
    missingField: (name) => {
      const fields = Object.keys(rows[0] ?? {}).join(', ');
      throw new TemplateError(`there is no field ${name}, expected one of ${fields}`);
    },
  });
  write(terminal, {
    format,
    lines: rows.map((row) => execute(template, { ...row, ...methodsOf(row) })),
    headings,
  });
}

/** `.Label "name"`, as Docker's rows have it. */
function methodsOf({ Labels: labels }: Readonly<Record<string, string | boolean>>): object {
  if (typeof labels !== 'string') return {};
  const pairs = new Map(
    labels.split(',').map((text) => [text.split('=', 1)[0], text.replace(/^[^=]*=?/, '')]),
  );
  return { Label: (name: unknown) => pairs.get(String(name)) ?? '' };
}

/**
 * Writes objects of the API by a template. A field that an object leaves out is empty.
 *
 * @throws {CliError} if no object of the API has a field of that name
 */
export async function writeObjects(
  terminal: Terminal,
  objects: readonly unknown[],
  format: string,
): Promise<void> {
  const missing = new Set<string>(); // BOUNDED by the names in the template
  const template = makeTemplate(format, {
    functions: DOCKER_FUNCTIONS,
    missingField: (name, fields) => {
      // Docker's templates name the fields of Go, whose letters' case differs: ID, Id.
      const key = Object.keys(fields).find((one) => one.toLowerCase() === name.toLowerCase());
      if (key === undefined) missing.add(name);
      return key === undefined ? undefined : fields[key];
    },
  });
  const lines = objects.map((object) => execute(template, object));
  if (missing.size > 0) await refuseUnknown(missing);
  write(terminal, { format, lines, headings: new Map() });
}

async function refuseUnknown(names: ReadonlySet<string>): Promise<void> {
  const known = new Set<string>(); // BOUNDED by the document
  const collect = (value: Json | undefined): void => {
    if (typeof value !== 'object' || value === null) return;
    for (const [key, inner] of Object.entries(value)) {
      known.add(key.toLowerCase());
      collect(inner);
    }
  };
  collect(await readApiDocument());
  const unknown = [...names].find((name) => !known.has(name.toLowerCase()));
  if (unknown !== undefined) throw usageError(`Cannot use --format: there is no field ${unknown}`);
}

function makeTemplate(format: string, options: TemplateOptions): GoTemplate {
  return new GoTemplate(templateOf(format), options);
}

/** @throws {CliError} if the data do not fit the template */
function execute(template: GoTemplate, data: unknown): string {
  try {
    return template.execute(data);
  } catch (error) {
    if (error instanceof TemplateError) throw usageError(`Cannot use --format: ${error.message}`);
    throw error;
  }
}

interface Written {
  readonly format: string;
  readonly lines: readonly string[];
  readonly headings: ReadonlyMap<string, string>;
}

function write(terminal: Terminal, { format, lines, headings }: Written): void {
  if (TABLE.test(format)) {
    const cells = lines.flatMap((line) => line.split('\n')).map((line) => line.split('\t'));
    terminal.write(formatTable(headingOf(format, headings).split('\t'), cells));
    return;
  }
  const text = lines.map((line) => `${line}\n`).join('');
  // A program gets the values as they are, as from Docker; a person's terminal is not to be controlled.
  if (terminal.isInteractive) terminal.write(text);
  else terminal.writeRaw(text);
}

/** The heading is what the template makes of the headings of its fields. */
function headingOf(format: string, headings: ReadonlyMap<string, string>): string {
  const template = new GoTemplate(templateOf(format), {
    functions: HEADING_FUNCTIONS,
    missingField: (name) =>
      headings.get(name) ?? name.replace(/(?<=[a-z\d])(?=[A-Z])/g, ' ').toUpperCase(),
  });
  return execute(template, { Label: (name: unknown) => String(name) });
}

/** In a heading a function stands for its first value. */
const HEADING_FUNCTIONS: TemplateFunctions = {
  ...Object.fromEntries(Object.keys(DOCKER_FUNCTIONS).map((name) => [name, (value) => value])),
};
