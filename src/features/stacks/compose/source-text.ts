/** Decodes the text files of a stack, and finds the damage that copying from a web page causes. */

import { stackError } from './stack-error.ts';

/**
 * Decodes a file in UTF-8 or UTF-16. Removes the byte order mark, and converts the line ends CRLF
 * and CR to LF.
 *
 * @param file - File name to show in messages.
 * @throws {StackError} if the file has another encoding
 */
export function decodeText(bytes: Uint8Array, file: string): string {
  const encoding = encodingOf(bytes);
  const decode = (fatal: boolean) =>
    new TextDecoder(encoding, { fatal }).decode(bytes).replaceAll(/\r\n?/g, '\n');
  const refusal = (text: string, character: string, cause?: unknown) => {
    const place = { file, line: lineAt(text, text.indexOf(character)) };
    return stackError(place, [], 'expected text in UTF-8 or UTF-16', { cause });
  };
  let text: string;
  try {
    text = decode(true);
  } catch (error) {
    throw refusal(decode(false), '\uFFFD', error);
  }
  // UTF-32 and binary files decode to text with NUL characters.
  if (text.includes('\0')) throw refusal(text, '\0');
  return text;
}

/** Detects UTF-16 by the byte order mark, or by a first character in ASCII (YAML 1.2, 5.2). */
function encodingOf([first, second]: Uint8Array): string {
  if ((first === 0xfe && second === 0xff) || first === 0) return 'utf-16be';
  return (first === 0xff && second === 0xfe) || second === 0 ? 'utf-16le' : 'utf-8';
}

/** Returns the number of the line that holds an offset, starting at 1. */
function lineAt(text: string, offset: number): number {
  return text.slice(0, Math.max(0, offset)).split('\n').length;
}

/** Pattern of a line that opens or closes a block of code in Markdown. */
export const FENCE: RegExp = /^(?:```|~~~)[\w .-]*$/;
export const FENCE_MESSAGE = 'is a Markdown fence: expected only the lines between the fences';

/** Characters that look like syntax, but are text. Each row has a pattern, a name and a remedy. */
const LOOKALIKES: readonly (readonly [RegExp, string, string])[] = [
  [/[\u00a0\u2007\u202f]/, 'a no-break space', 'a plain space'],
  [/[\u2000-\u200a\u205f\u3000]/, 'a typographic space', 'a plain space'],
  [/[\u200b\u2060\ufeff]/, 'an invisible character', 'its removal'],
  [/^[\u2018\u201c\u201e]/, 'a typographic quote', 'a plain quote'],
  [/^[\u2013\u2014](?= )/, 'a typographic dash', 'a plain "-"'],
];

/** Finds a character in unquoted text that only looks like a space, a quote or a dash. */
export function findLookalike(text: string): { offset: number; message: string } | undefined {
  for (const [pattern, name, remedy] of LOOKALIKES) {
    const offset = text.search(pattern);
    if (offset === -1) continue;
    const code = text.charCodeAt(offset).toString(16).toUpperCase().padStart(4, '0');
    const message = `has ${name} (U+${code}), which counts as text: expected ${remedy}, or quotes around the value`;
    return { offset, message };
  }
  return undefined;
}
