import { InvalidArgumentError } from 'commander';
import { shellWords } from '../../protocol/docker/command-words.ts';

/**
 * Splits by a shell's rules for quotes and backslashes, without expansion. Throws an
 * `InvalidArgumentError` if a quote is not closed.
 */
export function splitWords(text: string): string[] {
  const words = shellWords(text);
  if (words === undefined) throw new InvalidArgumentError('expected every quote to be closed');
  return words;
}
