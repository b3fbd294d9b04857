import { execFile } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { promisify } from 'node:util';
import type { Chapter, Outcome, Step } from '../docker/docker-cli.ts';

const FOLDER = new URL('./docker-cli-golden', import.meta.url).pathname;

/**
 * Returns the recorded Docker Swarm output for each step of a chapter. Uses the recording whose CLI
 * major version is nearest to `cliMajor`.
 */
export function readGolden(chapter: Chapter, cliMajor: number): readonly string[] {
  const majors = readdirSync(FOLDER).map(Number);
  const [nearest = cliMajor] = majors.sort(
    (a, b) => Math.abs(a - cliMajor) - Math.abs(b - cliMajor),
  );
  return readFileSync(pathOf(chapter, nearest), 'utf8')
    .trimEnd()
    .split(/\n\n(?=host\d\$ docker )/);
}

/** Returns the major version of a docker CLI. */
export async function cliMajorOf(cli: string): Promise<number> {
  const { stdout } = await promisify(execFile)(cli, ['--version']);
  const [, major] = /^Docker version (\d+)\./.exec(stdout) ?? [];
  if (major === undefined) throw new Error(`Cannot parse the version of ${cli}: ${stdout}`);
  return Number(major);
}

/** Overwrites the golden file of a chapter. */
export function writeGolden(chapter: Chapter, cliMajor: number, blocks: readonly string[]): void {
  const path = pathOf(chapter, cliMajor);
  mkdirSync(path.replace(/\/[^/]*$/, ''), { recursive: true });
  writeFileSync(path, `${blocks.join('\n\n')}\n`);
}

/**
 * Formats a step and its outcome as a block of a golden file. The block holds the command, stdout,
 * stderr with the prefix `!`, and any nonzero exit code.
 */
export function blockOf({ on, args }: Step, { exitCode, stdout, stderr }: Outcome): string {
  const lines = (text: string, prefix: string): string[] =>
    text === '' ? [] : text.split('\n').map((line) => `${prefix}${line}`);
  return [
    `host${on}$ docker ${args}`,
    ...lines(stdout, '  '),
    ...lines(stderr, '! '),
    ...(exitCode === 0 ? [] : [`exit code ${exitCode}`]),
  ].join('\n');
}

/**
 * Adapts a step to run against weft. Drops the `until` pattern if weft intentionally responds
 * differently from Docker Swarm.
 */
export function askedOf(step: Step): Step {
  if (step.weft === undefined) return step;
  const { until: _, ...rest } = step;
  return rest;
}

/**
 * Returns the block expected from weft: the golden block, unless the step declares an intentional
 * difference.
 */
export function expectedOf(step: Step, golden: string): string {
  if (step.weft === undefined) return golden;
  const { exitCode, stdout = '', stderr = '' } = step.weft;
  return blockOf(step, { exitCode, stdout, stderr });
}

/** Strips the ": expected …" details that weft appends to the engine's error messages. */
export function withoutExpectation(block: string): string {
  return block.replaceAll(/^(! .*?): expected .*$/gm, '$1');
}

function pathOf({ name }: Chapter, cliMajor: number): string {
  return `${FOLDER}/${cliMajor}/${name}.txt`;
}
