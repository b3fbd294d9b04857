/** Formats a Markdown table. Escapes `|` in the cells. */
export function table(head: readonly string[], rows: readonly (readonly string[])[]): string {
  const line = (cells: readonly string[]): string =>
    `|${cells.map((cell) => (cell === '' ? ' ' : ` ${cell.replaceAll('|', '\\|')} `)).join('|')}|`;
  return [line(head), `|${'---|'.repeat(head.length)}`, ...rows.map(line)].join('\n');
}

/** Formats names as code, with commas between them. */
export function code(...names: readonly string[]): string {
  return names.map((name) => `\`${name}\``).join(', ');
}
