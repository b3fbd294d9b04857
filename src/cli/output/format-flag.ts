import { InvalidArgumentError } from 'commander';
import { DOCKER_FUNCTIONS, type TemplateFunctions } from '../../core/go-template/functions.ts';
import { TemplateError } from '../../core/go-template/syntax.ts';
import { GoTemplate, type TemplateOptions } from '../../core/go-template/template.ts';
import type { Json } from '../../core/store.ts';
import { readApiDocument } from '../../io/api-document.ts';
import type { Labels } from '../../protocol/docker/docker-api.ts';
import { usageError } from '../common/cli-error.ts';
import { SuggestingOption } from '../common/flag-words.ts';
import type { Flag } from '../common/flags.ts';
import type { Terminal } from '../common/terminal.ts';
import { formatTable } from './table.ts';

/** As in Docker, only commands without `--filter` accept `-f` for `--format`. */
export const SHORT_FORMAT = '-f, --format <format>';
/** Prefix of a `--format` template that prints a table. */
const TABLE = /^table(?=\s|\{\{)/;

/** Key of a row's labels. The key is a symbol, so `--format json` does not print the labels twice. */
export const LABELS: unique symbol = Symbol('labels');

/** Row of a listing: cell texts by Docker's field names, as `--format json` prints them. */
export type Row = Readonly<Record<string, string | boolean>> & {
  readonly ID?: string;
  readonly [LABELS]?: Labels;
};

/** Checks whether a `--format` value prints a table. Undefined selects the default table. */
export function isTable(format: string | undefined): boolean {
  return format === undefined || format === 'table' || TABLE.test(format);
}

/**
 * Creates a `--format` flag that takes templates and `words`, such as `json`. `flags` includes `-f`
 * if the equivalent Docker command does.
 */
export function formatOption(
  words: readonly string[],
  description: string,
  flags = '--format <format>',
): Flag<'format', string | undefined> {
  const expected = `expected ${words.join(', ')}, or a Go template such as '{{.ID}}'`;
  const help = `Output format: ${description}, or a Go template`;
  return new SuggestingOption(flags, help, words).argParser((text) => {
    if (words.includes(text)) return text;
    if (!text.includes('{{')) throw new InvalidArgumentError(expected);
    if (TABLE.test(text) && !words.includes('table')) throw new InvalidArgumentError(expected);
    const fault = faultOf(templateOf(text));
    if (fault !== undefined) throw new InvalidArgumentError(fault);
    return text;
  });
}

/** Returns the syntax error in a Go template, or undefined if the template is valid. */
function faultOf(text: string): string | undefined {
  try {
    new GoTemplate(text, { functions: DOCKER_FUNCTIONS });
    return undefined;
  } catch (error) {
    if (error instanceof TemplateError) return error.message;
    throw error;
  }
}

/**
 * Extracts the Go template from a `--format` value. Expands `\t` and `\n`, which shells pass on
 * literally.
 */
function templateOf(format: string): string {
  return format.replace(TABLE, '').trim().replaceAll('\\t', '\t').replaceAll('\\n', '\n');
}

/**
 * Prints the rows of a listing with the Go template from `--format`, as plain lines or as a table.
 *
 * @param headings - Column headings by field name. Other headings are derived from the field names.
 * @throws {CliError} if the template uses a field that the rows lack
 */
export function writeRows(
  terminal: Terminal,
  rows: readonly Row[],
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

/** Returns the method `.Label "name"`, with which a template reads one label, as in Docker. */
function methodsOf({ [LABELS]: labels }: Row): object {
  if (labels === undefined) return {};
  return { Label: (name: string) => (Object.hasOwn(labels, name) ? labels[name] : '') };
}

/**
 * Prints API objects with a Go template. An omitted field prints as empty, but one that no type in
 * the API has throws a `CliError`.
 *
 * @param openMap - Part of an object that may lack any key.
 */
export async function writeObjects(
  terminal: Terminal,
  objects: readonly unknown[],
  format: string,
  openMap?: object,
): Promise<void> {
  const missing = new Set<string>(); // The set is BOUNDED by the template's field names.
  const template = makeTemplate(format, {
    functions: DOCKER_FUNCTIONS,
    missingField: (name, fields) => {
      // Docker's templates use Go field names, whose case can differ from the JSON names (ID, Id).
      const key = Object.keys(fields).find((one) => one.toLowerCase() === name.toLowerCase());
      if (key === undefined && fields !== openMap) missing.add(name);
      return key === undefined ? undefined : fields[key];
    },
  });
  const lines = objects.map((object) => execute(template, object));
  if (missing.size > 0) await refuseUnknown(missing);
  write(terminal, { format, lines, headings: new Map() });
}

async function refuseUnknown(names: ReadonlySet<string>): Promise<void> {
  const known = new Set<string>(); // The set is BOUNDED by the size of the API specification.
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

/** @throws {CliError} if the data does not fit the template */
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
  writeData(terminal, lines.map((line) => `${line}\n`).join(''));
}

/**
 * Prints text that contains users' values. Escapes control characters only if the output is a
 * terminal. Pipes and files get raw values, as from Docker.
 */
export function writeData(terminal: Terminal, text: string): void {
  if (terminal.isInteractive) terminal.write(text);
  else terminal.writeRaw(text);
}

/** Builds the heading line: executes the row's template with each field set to its heading. */
function headingOf(format: string, headings: ReadonlyMap<string, string>): string {
  const template = new GoTemplate(templateOf(format), {
    functions: HEADING_FUNCTIONS,
    missingField: (name) => headings.get(name) ?? name.replace(WORD_START, ' ').toUpperCase(),
  });
  // The heading of a label is the last part of its name: `com.example.cost-center` is `cost center`.
  const Label = (name: unknown) => String(name).replace(/^.*\./s, '').replace(/[-_]/g, ' ');
  return execute(template, { Label, Self: '' });
}

/** Pattern of the start of a word inside a field name, as in `CreatedAt` and `TLSStatus`. */
const WORD_START = /(?<=[a-z\d])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z]{2})/g;

/** Template functions for the heading line. All but `pad` return their first argument. */
const HEADING_FUNCTIONS: TemplateFunctions = Object.fromEntries(
  Object.entries(DOCKER_FUNCTIONS).map(([name, own]) => [
    name,
    name === 'pad' ? own : (value) => value,
  ]),
);
