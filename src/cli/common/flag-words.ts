import { type Command, Option } from 'commander';

/** Flag that offers some values in shell completion, but also accepts other values. */
export class SuggestingOption extends Option {
  readonly suggestions: readonly string[];

  constructor(flags: string, description: string, suggestions: readonly string[]) {
    super(flags, description);
    this.suggestions = suggestions;
  }
}

export type Word =
  /** `value` is undefined for a boolean flag without `=`, and for a flag that lacks its value. */
  | { readonly kind: 'flag'; readonly option: Option; readonly value: string | undefined }
  /** An argument, `--`, or a flag that the command does not have. */
  | { readonly kind: 'argument' | 'separator' | 'unknown'; readonly text: string };

/**
 * Splits a command's words into flags and arguments, by the rules of Docker's flag parser (pflag).
 * These rules allow `--name=value`, `-n=value`, `-nvalue` and groups such as `-dq`.
 *
 * @param flagsEndAtArgument - True if every word after the first argument is also an argument.
 */
export function readWords(
  command: Command,
  texts: readonly string[],
  flagsEndAtArgument: boolean,
): Word[] {
  const words: Word[] = [];
  const rest = [...texts];
  for (let text = rest.shift(); text !== undefined; text = rest.shift()) {
    if (/^-(?!-$)./s.test(text)) {
      const flags = text.startsWith('--') ? longFlag(command, text) : shortFlags(command, text);
      if (flags === undefined) words.push({ kind: 'unknown', text });
      for (const [option, attached] of flags ?? []) {
        const isValueNext = option.required || (option.optional && !rest[0]?.startsWith('-'));
        const value = attached ?? (isValueNext ? rest.shift() : undefined);
        words.push({ kind: 'flag', option, value });
      }
      continue;
    }
    words.push({ kind: text === '--' ? 'separator' : 'argument', text });
    if (text === '--' || flagsEndAtArgument) break;
  }
  return [...words, ...rest.map((text) => ({ kind: 'argument' as const, text }))];
}

/** Flag and the value that is in the same word. */
type Attached = readonly [option: Option, value: string | undefined];

function longFlag(command: Command, text: string): Attached[] | undefined {
  const [, name, value] = /^([^=]*)(?:=(.*))?$/s.exec(text) ?? [];
  const option = command.options.find(({ long }) => long === name);
  return option === undefined ? undefined : [[option, value]];
}

function shortFlags(command: Command, text: string): Attached[] | undefined {
  const flags: Attached[] = [];
  for (let index = 1; index < text.length; index += 1) {
    const option = command.options.find(({ short }) => short === `-${text[index]}`);
    if (option === undefined) return undefined;
    const rest = text.slice(index + 1);
    if (rest.startsWith('=')) return [...flags, [option, rest.slice(1)]];
    if (rest !== '' && !isBoolean(option)) return [...flags, [option, rest]];
    flags.push([option, undefined]);
  }
  return flags;
}

/** Checks whether a flag takes no separate value. Flags such as `--no-trunc` are boolean too. */
export function isBoolean(option: Option): boolean {
  return !option.required && !option.optional;
}
