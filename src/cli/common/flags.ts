// A list of flags is their only declaration: `Parsed` derives the type of their values from it.

import { Option } from 'commander';
import type { OptionRow } from '../../protocol/options/option.ts';
import { refused } from './cli-error.ts';
import { collect, type Parse } from './values.ts';

/** Flag whose type has the name and the type of its parsed value. */
export interface Flag<Name extends string = never, Value = unknown> extends Option {
  /** Exists only as a type. */
  readonly parsed?: { readonly name: Name; readonly value: Value };
}

type CamelCase<Text> = Text extends `${infer First}-${infer Rest}`
  ? `${First}${Capitalize<CamelCase<Rest>>}`
  : Text & string;

/** Name under which commander stores a flag's value: `taskIds` for `--no-task-ids`. */
export type NameOf<Syntax> = Syntax extends `${string}--${infer Long} ${string}`
  ? CamelCase<Long>
  : Syntax extends `${string}--${infer Long}`
    ? CamelCase<Long extends `no-${infer Name}` ? Name : Long>
    : never;

/** Value of a flag without a parser. A `--no-` flag is true unless it is given. */
type PlainValue<Syntax> = Syntax extends `--no-${string}`
  ? boolean
  : (Syntax extends `${string}<${string}` ? string : boolean) | undefined;

type Values<Flags extends readonly Flag<string>[]> = {
  [One in NonNullable<Flags[number]['parsed']> as One['name']]: One['value'];
};

type OptionalIfUndefined<T> = {
  readonly [Name in keyof T as undefined extends T[Name] ? never : Name]: T[Name];
} & {
  readonly [Name in keyof T as undefined extends T[Name] ? Name : never]?: NonNullable<T[Name]>;
};

/** Values of a list of flags, as a command's action receives them. */
export type Parsed<Flags extends readonly Flag<string>[]> = OptionalIfUndefined<Values<Flags>>;

export function flag<S extends string>(syntax: S, help: string): Flag<NameOf<S>, PlainValue<S>>;
export function flag<S extends string, T>(
  syntax: S,
  help: string,
  parse: (text: string, previous: T | undefined) => T,
): Flag<NameOf<S>, T | undefined>;
export function flag<S extends string, T>(
  syntax: S,
  help: string,
  parse: (text: string, previous: T) => T,
  usual: NoInfer<T>,
): Flag<NameOf<S>, T>;
export function flag(
  syntax: string,
  help: string,
  parse?: Option['parseArg'],
  usual?: unknown,
): Option {
  const option = new Option(syntax, help);
  if (parse !== undefined) option.argParser(parse);
  return usual === undefined ? option : option.default(usual);
}

export function choice<S extends string, const T extends string>(
  syntax: S,
  help: string,
  choices: readonly T[],
): Flag<NameOf<S>, T | undefined> {
  return new Option(syntax, help).choices(choices);
}

/** Creates a flag that collects its values in a list. */
export function repeatable<S extends string, T>(
  syntax: S,
  help: string,
  parse: Parse<T>,
): Flag<NameOf<S>, readonly T[]> {
  return flag<S, readonly T[]>(syntax, `${help} (repeatable)`, collect(parse), []);
}

/** Creates a repeatable flag whose value may also be a list with commas. */
export function commaList<S extends string, T>(
  syntax: S,
  help: string,
  parse: Parse<T>,
): Flag<NameOf<S>, readonly T[]> {
  return repeatable(syntax, help, parse).argParser((text, previous: readonly T[]) => [
    ...previous,
    ...text.split(',').map((item) => parse(item)),
  ]);
}

/** Creates a flag of Docker that weft lacks. The help omits the flag, and its use gives `reason`. */
export function unsupported(syntax: string, reason: string): Flag {
  const option = new Option(syntax).hideHelp();
  return option.argParser(() => {
    throw refused(`Cannot use ${option.long}: ${reason}`);
  });
}

/** Copies a flag, which keeps its class. */
export function copyOf<T extends Option>(option: T): T {
  return Object.assign(Object.create(Object.getPrototypeOf(option)), option);
}

/** Copies a flag without the default in its help, for a command in which omitting it changes nothing. */
export function withoutDefault<T extends Option>(option: T): T {
  const description = option.description.replace(/ \(default: [^)]*\)/, '');
  return Object.assign(copyOf(option), { description });
}

/** Returns the help of an option's flag, with the range of a number and with the default. */
export function helpOf(row: OptionRow): string {
  const help = helpWithRange(row);
  return row.default === undefined ? help : `${help} (default: ${row.default})`;
}

export function helpWithRange({ help, expected }: OptionRow): string {
  const [, range] = /^a [a-z ]+ from (\S+ to \S+)/.exec(expected) ?? [];
  return range === undefined ? help : `${help}. Values: ${range}`;
}

/** Returns the text that parsed flags give to an option's label. A bare flag means `on`. */
export function labelText(row: { readonly flag: string }, parsed: object): string | undefined {
  const value: unknown = Reflect.get(parsed, new Option(row.flag).attributeName());
  if (typeof value === 'boolean') return value ? 'on' : 'off';
  return value === undefined ? undefined : String(value);
}
