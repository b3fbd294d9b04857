import { basename } from 'node:path';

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

/** Pattern of a word that is code: a flag, a path, a variable, or one with a character of syntax. */
const CODE_WORD =
  /^--?[a-z]|^[/$.]\w|^\*|[=_*<>{[\\@]|\w:[\w/:]|[A-Za-z]\.\w|\d\.\.\d|\w\/\w+\/|\d\/\w/;

/** Converts the plain text of a help or an alert to Markdown. Quoted text becomes code, and a page a link. */
export function prose(text: string): string {
  const marked = text.replaceAll(
    /"([^"]+)"|(?<!\w)'([^']+)'(?!\w)|[^\s"()]+/g,
    (word, double, single) => {
      const quoted: string | undefined = double ?? single;
      if (quoted !== undefined) return code(quoted);
      const [, bare = '', punctuation] = /^(.*?)([.,;:]*)$/.exec(word) ?? [];
      if (/^docs\/reference\/[\w-]+\.md$/.test(bare))
        return `[${bare}](${basename(bare)})${punctuation}`;
      return CODE_WORD.test(bare) ? `${code(bare)}${punctuation}` : word;
    },
  );
  return marked.replaceAll(/(`-[\w-]+)` `(?!-)/g, '$1 '); // Joins a flag with its value.
}
