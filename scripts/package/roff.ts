// Formats text with the macros of man(7).

/** Source of a manual page, in whole lines. */
export type Roff = string;

/** Characters that roff would interpret, or would replace by typographic glyphs (groff_char(7)). */
const ESCAPES: Readonly<Record<string, string>> = {
  '\\': '\\e',
  '-': '\\-',
  '"': '\\(dq',
  "'": '\\(aq',
  '`': '\\(ga',
  '^': '\\(ha',
  '~': '\\(ti',
};
/** Maximum length of a source line, above which mandoc(1) warns. */
const LINE_BYTES_MAX = 79;

/** Formats a whole page. Hyphenation and justification are off, because they garble flags. */
export function page(
  head: { name: string; number: number; date: string; source: string },
  sections: readonly Roff[],
): Roff {
  const title = escapeText(head.name.toUpperCase());
  const header = `.TH "${title}" ${head.number} ${head.date} "${escapeText(head.source)}" "weft Manual"`;
  return `${header}\n.nh\n.ad l\n${sections.join('')}`;
}

/** Formats a section. Omits a section without a body. */
export function section(title: string, body: Roff): Roff {
  return body === '' ? '' : `.SH "${title}"\n${body}`;
}

export function subsection(title: string, body: Roff): Roff {
  return `.SS "${escapeText(title)}"\n${body}`;
}

export function indented(body: Roff): Roff {
  return `.RS 2\n${body}.RE\n`;
}

/** Formats running text. */
export function text(plain: string): Roff {
  const lines: string[] = [];
  for (const word of plain.trim().split(/\s+/).map(escapeText)) {
    const last = lines.at(-1);
    if (last === undefined || last.length + word.length >= LINE_BYTES_MAX) lines.push(word);
    else lines[lines.length - 1] = `${last} ${word}`;
  }
  return lines.map((line) => `${line}\n`).join('');
}

/** Formats text whose paragraphs are separated by blank lines. */
export function paragraphs(plain: string): Roff {
  return plain
    .trim()
    .split(/\n\s*\n/)
    .map(text)
    .join('.PP\n');
}

/** Formats one line in bold. */
export function bold(plain: string): Roff {
  return `.B "${escapeText(plain)}"\n`;
}

/** Formats a list of terms with their descriptions. */
export function items(list: readonly (readonly [term: string, description: string])[]): Roff {
  return list.map(([term, description]) => `.TP\n${bold(term)}${text(description)}`).join('');
}

/** Formats lines that keep their breaks and indentation. */
export function example(plain: string): Roff {
  return `.nf\n${plain.split('\n').map(escapeText).join('\n')}\n.fi\n`;
}

function escapeText(plain: string): string {
  const escaped = plain.replace(/[\\\-"'`^~]|[^ -~]/gu, (character) => {
    const hex = (character.codePointAt(0) ?? 0).toString(16).toUpperCase().padStart(4, '0');
    return ESCAPES[character] ?? `\\[u${hex}]`;
  });
  // A period at the start of a line would begin a request.
  return escaped.startsWith('.') ? `\\&${escaped}` : escaped;
}
