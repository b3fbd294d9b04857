/** One shell token: whitespace, a quoted string, an escaped character or unquoted text. */
const TOKEN = /\s+|"((?:[^"\\]|\\.)*)"|'([^']*)'|\\(.)|([^\s"'\\]+)/gsy;

/** Splits by the shell's quoting rules, without expansion. Undefined for an unclosed quote. */
export function shellWords(text: string): string[] | undefined {
  const words: string[] = [];
  let word: string | undefined;
  let end = 0;
  for (const match of text.matchAll(TOKEN)) {
    const [token, doubleQuoted, singleQuoted, escaped, plain] = match;
    end = match.index + token.length;
    const part = doubleQuoted?.replaceAll(/\\(["\\$`])/g, '$1') ?? singleQuoted ?? escaped ?? plain;
    if (part !== undefined) {
      word = (word ?? '') + part;
    } else if (word !== undefined) {
      words.push(word);
      word = undefined;
    }
  }
  if (end !== text.length) return undefined;
  return word === undefined ? words : [...words, word];
}
