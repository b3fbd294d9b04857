import { InvalidArgumentError } from 'commander';

/** Pattern of one CSV field (RFC 4180) and the following comma or end of text. */
const FIELD = /(?:"((?:[^"]|"")*)"|([^",][^,]*)?)(,|$)/y;

/**
 * Splits `key=value,key=value` as Docker does: a field in double quotes may contain commas.
 *
 * @throws {InvalidArgumentError} if a quote is not closed
 */
export function csvFields(text: string): string[] {
  const fields: string[] = []; // The list is BOUNDED by the length of the CSV text.
  FIELD.lastIndex = 0;
  for (;;) {
    const match = FIELD.exec(text);
    if (match === null) throw new InvalidArgumentError('expected every quote to be closed');
    const [, quoted, plain = '', end] = match;
    fields.push(quoted?.replaceAll('""', '"') ?? plain);
    if (end === '') return fields;
  }
}

/** Splits `key=value` at the first `=`. The value is undefined if there is no `=`. */
export function keyAndValue(field: string): readonly [key: string, value: string | undefined] {
  const split = field.indexOf('=');
  return split < 0 ? [field, undefined] : [field.slice(0, split), field.slice(split + 1)];
}
