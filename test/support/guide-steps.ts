// Takes the files and commands from a page of docs/guide, so that a test runs them as they stand.
import { readFileSync } from 'node:fs';
import type { Test } from 'tap';
import type { Output } from './lab/lab.ts';

/** A fenced block, which is a file if it begins with `# PATH` and any remark, or an indented line. */
const STEP =
  /^```\w+\n(?:# (?<path>\S+)(?<remark>.*?)\n)?(?<text>.*?)^```$|^ {4}(?<line>\S.*?)$/gms;
const COMMENT_CHARS_MAX = 2_000;

/** Returns a page of the guide, or its section under a heading of the second level. */
export function readGuide(name: string, heading?: string): string {
  const page = readFileSync(new URL(`../../docs/guide/${name}`, import.meta.url), 'utf8');
  if (heading === undefined) return page;
  const section = page.split(/^## /m).find((text) => text.startsWith(`${heading}\n`));
  if (section === undefined) throw new Error(`Expected the heading "${heading}" in ${name}`);
  return section;
}

/**
 * Lists the steps of a guide as shell commands. A file becomes a command that writes it, with the
 * remark as its comment.
 */
export function stepsOf(guide: string): string[] {
  return [...guide.matchAll(STEP)].flatMap(({ groups = {} }) => {
    const { path, remark, text, line } = groups;
    return path === undefined ? (line ?? []) : `cat >${path} <<'END' #${remark}\n${text}END`;
  });
}

/**
 * Returns a function that removes and runs `steps` up to the one whose first line contains its
 * argument, and returns the output of that step.
 */
export function stepRunner(
  t: Test,
  steps: string[],
  shell: (step: string) => Promise<Output>,
): (words: string) => Promise<string> {
  return async (words) => {
    for (let step = steps.shift(); step !== undefined; step = steps.shift()) {
      const [line = ''] = step.split('\n');
      const { stdout, stderr } = await shell(step);
      t.comment(`$ ${line}\n${stdout}${stderr}`.slice(0, COMMENT_CHARS_MAX));
      if (line.includes(words)) return stdout + stderr;
    }
    throw new Error(`The guide has no further command with "${words}"`);
  };
}
