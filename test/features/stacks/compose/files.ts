// Helpers that load Compose projects from in-memory files under /home/user/app.
import { parse } from 'yaml';
import {
  type Project,
  type ProjectOptions,
  readProject,
} from '../../../../src/features/stacks/compose/project.ts';
import { formatProblem, StackError } from '../../../../src/features/stacks/compose/stack-error.ts';
import { planStack, type StackPlan } from '../../../../src/features/stacks/compose/stack-plan.ts';
import { writeYaml } from '../../../../src/features/stacks/compose/write-yaml.ts';

/** File contents by path. A path is absolute or relative to {@link DIRECTORY}. */
export type Files = Readonly<Record<string, string | Uint8Array>>;

export const DIRECTORY = '/home/user/app';

/** Project options that a test overrides. `paths` defaults to all top-level `*.yml` files. */
export interface Given extends Partial<Omit<ProjectOptions, 'readFile'>> {}

export function readFiles(files: Files, given: Given = {}): Promise<Project> {
  const all = new Map(
    Object.entries(files).map(([path, content]) => [
      path.startsWith('/') ? path : `${DIRECTORY}/${path}`,
      typeof content === 'string' ? new TextEncoder().encode(content) : content,
    ]),
  );
  const paths = Object.keys(files).filter((path) => /^[^/]+\.yml$/.test(path));
  return readProject({
    paths: paths.map((path) => `${DIRECTORY}/${path}`),
    workingDirectory: DIRECTORY,
    envFiles: [],
    profiles: [],
    environment: {},
    ...given,
    readFile: async (path) => all.get(path),
  });
}

/** Loads a project from a single `stack.yml` with the given text. */
export function readText(text: string, given: Given = {}): Promise<Project> {
  return readFiles({ 'stack.yml': text }, given);
}

/** Loads a project and returns the parsed output of `weft stack config`. */
export async function configOf(files: Files, given: Given = {}): Promise<Config> {
  return parse(writeYaml((await readFiles(files, given)).model));
}

// biome-ignore lint/suspicious/noExplicitAny: parsed YAML has no static type
export type Config = any;

export async function planOf(
  text: string,
  given: Given = {},
  files: Files = {},
): Promise<StackPlan> {
  return planStack('st', await readFiles({ 'stack.yml': text, ...files }, given));
}

/** Returns the spec of a service `web` with the given extra YAML keys. */
export async function specOf(service: string, given: Given = {}): Promise<Config> {
  const plan = await planOf(`services: {web: {image: nginx, ${service}}}`, given);
  return plan.services[0]?.spec;
}

/**
 * Returns the formatted problems of the StackError that a promise rejects with, or an empty list on
 * success.
 */
export async function problemsOf(doing: Promise<unknown>): Promise<string[]> {
  try {
    await doing;
    return [];
  } catch (error) {
    if (!(error instanceof StackError)) throw error;
    return error.detail.problems.map(formatProblem);
  }
}
