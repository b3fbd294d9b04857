// Fills the figures into limits.template.md. There, `{{FORMAT FILE EXPRESSION}}` stands for an
// expression of the constants of a source file, as in `{{duration own-ejections.ts EJECTION_MS}}`.
import { readFileSync } from 'node:fs';
import { numberIn } from './constants.ts';

const TEMPLATE = new URL('limits.template.md', import.meta.url);

const count = (value: number): string => value.toLocaleString('en-US');

/** Formats bytes in the largest unit that divides them. */
function size(bytes: number): string {
  if (bytes % 2 ** 20 === 0) return `${count(bytes / 2 ** 20)} MiB`;
  if (bytes % 2 ** 10 === 0) return `${count(bytes / 2 ** 10)} KiB`;
  if (bytes % 1e6 === 0) return `${count(bytes / 1e6)} MB`;
  return `${count(bytes)} bytes`;
}

/** Formats milliseconds in the largest unit that divides them. One minute is 60 s, and one day 24 h. */
function duration(ms: number): string {
  if (ms % 86_400_000 === 0 && ms > 86_400_000) return `${count(ms / 86_400_000)} days`;
  if (ms % 3_600_000 === 0) return `${count(ms / 3_600_000)} h`;
  if (ms % 60_000 === 0 && ms > 60_000) return `${count(ms / 60_000)} minutes`;
  return ms < 1_000 ? `${count(ms)} ms` : `${count(ms / 1_000)} s`;
}

const FORMATS = new Map(Object.entries({ count, size, duration }));

/** Replaces each placeholder of a text with its figure. */
export function fillFigures(text: string): string {
  return text.replaceAll(/\{\{(.*?)\}\}/g, (placeholder, content: string) => {
    const [name = '', file = '', ...expression] = content.split(' ');
    const format = FORMATS.get(name);
    if (format !== undefined) return format(numberIn(file, expression.join(' ')));
    throw new Error(`Cannot fill ${placeholder}: expected ${[...FORMATS.keys()].join(', ')}`);
  });
}

/** Returns the tables of limits and timeouts, by subject. */
export function generate(): string {
  return fillFigures(readFileSync(TEMPLATE, 'utf8'));
}
