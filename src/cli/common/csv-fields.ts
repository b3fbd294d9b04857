import { InvalidArgumentError } from 'commander';
import { splitCsv } from '../../core/csv.ts';

/** Splits `key=value,key=value` as Docker does: a quoted field may contain commas. */
export function csvFields(text: string): string[] {
  const fields = splitCsv(text);
  if (fields === undefined) throw new InvalidArgumentError('expected every quote to be closed');
  return fields;
}

/** Splits `key=value` at the first `=`. The value is undefined if there is no `=`. */
export function keyAndValue(field: string): readonly [key: string, value: string | undefined] {
  const split = field.indexOf('=');
  return split < 0 ? [field, undefined] : [field.slice(0, split), field.slice(split + 1)];
}
