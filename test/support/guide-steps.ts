// Takes the files and commands from a page of docs/guide, so that a test runs them as they stand.
// test/README.md describes the notation.
import { readFileSync } from 'node:fs';
import type { Test } from 'tap';
import type { Output } from './lab/lab.ts';

/** A fenced block, which is a file if it begins with `# PATH` and any remark, or a command. */
const BLOCK =
  /^```(?<type>\w+)\n(?:# (?<path>\S+)(?<remark>.*?)\n)?(?<text>.*?)^```$|^ {4}(?<line>\S.*?(?<![\\|]))$/gms;
/** Parts of an output that differ between runs, and their placeholders. */
const VARYING: readonly (readonly [RegExp, string])[] = [
  [/\b[a-z0-9]{25}\b|^[a-z0-9]{12}(?= {2})/gm, 'ID'],
  [/\b\d+(?:\.\d+){3}\b/g, 'ADDRESS'],
  [/\d{4}-\d\d-\d\dT[\d:.]+Z|\b[A-Z][a-z]{2} +\d+ [\d:.]{12}/g, 'TIME'],
  [/(?:less than a|about a|\d+) (?:second|minute)s? ago|\d+ µs/gi, 'DURATION'],
  [/\bhost\d\b/g, 'HOST'],
  [/[ \t]+$/gm, ''],
  [/[ \t]+/g, ' '],
];
const COMMENT_CHARS_MAX = 2_000;

export interface Step {
  /** Shell command. A file becomes a command that writes it, with the remark as its comment. */
  readonly command: string;
  /** Output that the guide shows. */
  readonly shown?: string;
}

type Shell = (command: string) => Promise<Output>;

export function readGuide(name: string): string {
  return readFileSync(new URL(`../../docs/guide/${name}`, import.meta.url), 'utf8');
}

export function stepsOf(guide: string): Step[] {
  const steps: Step[] = [];
  for (const { groups = {} } of guide.matchAll(BLOCK)) {
    const { type, path, remark, text = '', line } = groups;
    if (line !== undefined) steps.push({ command: line });
    else if (type === 'text') steps.push({ ...steps.pop()!, shown: text });
    else if (path !== undefined)
      steps.push({ command: `cat >${path} <<'END' #${remark}\n${text}END` });
  }
  return steps;
}

/** Selects the hosts that a command's comment names. Without such a comment, it runs on `manager`. */
export function hostsOf(command: string, hosts: readonly string[], manager: string): string[] {
  const [, where = manager] =
    /^.*#.*\bon (host\d|every host|every other host)\b/m.exec(command) ?? [];
  if (where === 'every host') return [...hosts];
  return where === 'every other host' ? hosts.filter((host) => host !== manager) : [where];
}

/** Checks whether `output` has the lines that a guide shows. */
export function looksLike(output: string, shown: string): boolean {
  const plain = (text: string): string =>
    VARYING.reduce((result, [part, name]) => result.replace(part, name), text).trim();
  const pieces = plain(shown).split(/\s*…\s*/);
  return new RegExp(`^${pieces.map(RegExp.escape).join('[^]*')}$`).test(plain(output));
}

/**
 * Returns a function that removes and runs `steps` up to the one whose first line contains its
 * argument, and returns the output of that step. Without an argument, it runs all remaining steps.
 */
export function stepRunner(t: Test, steps: Step[], shell: Shell) {
  return async (words?: string): Promise<string> => {
    for (let step = steps.shift(); step !== undefined; step = steps.shift()) {
      const output = await runStep(t, step, shell);
      if (words !== undefined && step.command.split('\n')[0]!.includes(words)) return output;
    }
    if (words === undefined) return '';
    throw new Error(`The guide has no further command with "${words}"`);
  };
}

async function runStep(t: Test, { command, shown }: Step, shell: Shell): Promise<string> {
  const [line = ''] = command.split('\n');
  const { stdout, stderr } = await (/#.*\bfails\b/.test(line) ? failing(shell) : shell)(command);
  // After a carriage return in a comment, tap's parser loses the rest of the subtest.
  const output = (stdout + stderr).replaceAll(/\r\n?/g, '\n');
  t.comment(`$ ${line}\n${output}`.slice(0, COMMENT_CHARS_MAX));
  if (shown !== undefined) {
    t.ok(looksLike(output, shown), `the guide shows the output of: ${line}`, { shown, output });
  }
  return output;
}

/** Returns a shell whose commands must fail. */
function failing(shell: Shell): Shell {
  return (command) =>
    shell(command).then(
      () => Promise.reject(new Error(`Expected this command to fail: ${command}`)),
      (error: Error & Partial<Output>) => {
        if (error.stderr === undefined) throw error;
        return { stdout: error.stdout ?? '', stderr: error.stderr };
      },
    );
}
