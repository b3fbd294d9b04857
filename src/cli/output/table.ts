import { escapeControls } from '../../core/control-characters.ts';

/** Minimum column width in characters. The width and the gap match Docker's tabwriter settings. */
const CELL_WIDTH_MIN = 10;

const CELL_GAP = 3;

/**
 * Formats a table as Docker does: each column is as wide as its longest cell plus a gap. It has no
 * borders and no trailing spaces, and each line ends with a newline.
 */
export function formatTable(
  headers: readonly string[],
  rows: readonly (readonly string[])[],
): string {
  const lines = [headers, ...rows].map((cells) => cells.map(escapeControls));
  const widths = headers.map((_, column) => {
    const longest = lines.reduce((max, cells) => Math.max(max, lengthOf(cells[column])), 0);
    return Math.max(CELL_WIDTH_MIN, longest + CELL_GAP);
  });
  return lines
    .map((cells) => {
      const line = widths.map((width, column) => padEnd(cells[column] ?? '', width)).join('');
      return `${line.trimEnd()}\n`;
    })
    .join('');
}

/** Formats `name: value` pairs, one per line, with the values aligned. */
export function formatPairs(
  pairs: readonly (readonly [name: string, value: string])[],
  indent = ' ',
): string {
  const width = pairs.reduce((max, [name]) => Math.max(max, lengthOf(name)), 0) + 2;
  return pairs
    .map(([name, value]) => `${indent}${padEnd(`${name}:`, width)}${escapeControls(value)}\n`)
    .join('');
}

/** Returns the length in code points, so that an emoji counts as one character. */
function lengthOf(text: string | undefined): number {
  return text === undefined ? 0 : [...text].length;
}

function padEnd(text: string, width: number): string {
  return text + ' '.repeat(Math.max(0, width - lengthOf(text)));
}
