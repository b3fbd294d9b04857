// Flags that derive from the rows of options.

import { Option } from 'commander';
import type { OptionRow } from '../../core/options/option.ts';

/** Returns the help of an option's flag, with the default. */
export function helpOf({ help, default: usual }: OptionRow): string {
  return usual === undefined ? help : `${help} (default: ${usual})`;
}

/** Returns the text that the parsed `flags` give to an option's label. A bare flag means `on`. */
export function flagText({ flag }: { readonly flag: string }, flags: object): string | undefined {
  const value: unknown = Reflect.get(flags, new Option(flag).attributeName());
  if (typeof value === 'boolean') return value ? 'on' : 'off';
  return value === undefined ? undefined : String(value);
}
