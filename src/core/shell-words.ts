import { escapeControls } from './control-characters.ts';

/** Joins words to a command line that a shell splits into the same words. */
export function shellCommand(words: readonly string[]): string {
  return words.map(quote).join(' ');
}

function quote(word: string): string {
  if (/^[\w@%+=:,./-]+$/.test(word)) return word;
  if (escapeControls(word) === word) return `'${word.replaceAll("'", "'\\''")}'`;
  // Only ANSI-C quotes keep a control character without printing it.
  return `$'${escapeControls(word.replace(/['\\]/g, '\\$&'))}'`;
}
