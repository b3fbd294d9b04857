/** Pattern of one CSV field (RFC 4180) and the following comma or end of text. */
const FIELD = /(?:"((?:[^"]|"")*)"|([^",][^,]*)?)(,|$)/y;

/** Splits one line of CSV, as Docker's flags use it. Returns undefined for an unclosed quote. */
export function splitCsv(text: string): string[] | undefined {
  const fields: string[] = []; // The list is BOUNDED by the length of the CSV text.
  FIELD.lastIndex = 0;
  for (;;) {
    const match = FIELD.exec(text);
    if (match === null) return undefined;
    const [, quoted, plain = '', end] = match;
    fields.push(quoted?.replaceAll('""', '"') ?? plain);
    if (end === '') return fields;
  }
}

export function joinCsv(fields: readonly string[]): string {
  return fields
    .map((field) => (/[",]/.test(field) ? `"${field.replaceAll('"', '""')}"` : field))
    .join(',');
}
