import { InvalidArgumentError } from 'commander';
import { refused } from '../common/cli-error.ts';
import { readInputFile } from '../common/input-file.ts';
import type { Terminal } from '../common/terminal.ts';

type Environment = Terminal['env'];

const VARIABLE = /^[^=\s]+(=|$)/;
const EXPECTED = 'expected NAME=value, or NAME';
/** Maximum size of an `--env-file`. Linux limits a program's environment to less. */
const FILE_BYTES_MAX = 8 * 1024 * 1024;

export function environmentVariable(text: string): string {
  if (!VARIABLE.test(text)) throw new InvalidArgumentError(EXPECTED);
  return text;
}

/**
 * Reads files of `NAME=value` lines. Skips empty lines, lines that begin with `#`, and bare names
 * that the CLI's environment lacks.
 */
export async function readEnvironmentFiles(
  terminal: Terminal,
  files: readonly string[],
): Promise<string[]> {
  const variables: string[] = []; // The list is BOUNDED by the size of the env files.
  for (const file of files) {
    const data = await readInputFile(terminal, file, FILE_BYTES_MAX);
    const lines = new TextDecoder().decode(data).split(/\r\n?|\n/);
    for (const [index, line] of lines.entries()) {
      const text = line.trimStart();
      if (text === '' || text.startsWith('#')) continue;
      if (!VARIABLE.test(text)) {
        throw refused(`Cannot use line ${index + 1} of ${file}: ${EXPECTED}`);
      }
      const variable = withValue(text, terminal.env);
      if (variable.includes('=')) variables.push(variable);
    }
  }
  return variables;
}

interface EnvironmentChanges {
  readonly add: readonly string[];
  readonly remove?: readonly string[];
  /** True for a service of processes, which has no image. */
  readonly isProcess: boolean;
}

/**
 * Adds and removes environment variables of a service. The last value for a name wins.
 *
 * A bare `NAME` takes its value from `environment`. If unset there, a container keeps the bare
 * name, which removes the value that the image sets.
 */
export function changeEnvironment(
  current: readonly string[],
  { add, remove = [], isProcess }: EnvironmentChanges,
  environment: Environment,
): string[] {
  const kept = current.filter((variable) => !remove.includes(nameOf(variable)));
  const variables = [...kept, ...add.map((text) => withValue(text, environment))];
  const byName = new Map(variables.map((variable) => [nameOf(variable), variable]));
  return [...byName.values()].filter((variable) => !isProcess || variable.includes('='));
}

function withValue(text: string, environment: Environment): string {
  const value = Object.hasOwn(environment, text) ? environment[text] : undefined;
  return value === undefined ? text : `${text}=${value}`;
}

function nameOf(variable: string): string {
  return variable.split('=', 1)[0] ?? '';
}
