import { Ajv2020, type ErrorObject, type ValidateFunction } from 'ajv/dist/2020.js';
import { nearestName } from '../../../core/nearest-name.ts';
import composeSpec from './compose-spec.json' with { type: 'json' };
import type { Problem } from './stack-error.ts';
import { formatPath, type MapNode, nearestTo, type TreePath, toPlain } from './tree.ts';

/** One file (`part`), which may leave required keys to another, or all merged (`whole`). */
export type Completeness = 'part' | 'whole';

let compiled: ValidateFunction | undefined;

/** Compiles the validator on first use, which takes about 100 ms. */
function validator(): ValidateFunction {
  compiled ??= new Ajv2020({ allErrors: true, strict: false, verbose: true }).compile(composeSpec);
  return compiled;
}

/** Returns the violations of the Compose specification's JSON schema, at most one per value. */
export function schemaProblems(root: MapNode, completeness: Completeness): Problem[] {
  const validate = validator();
  if (validate(toPlain(root))) return [];
  const failures = new Map<string, Failure>(); // The map of schema violations is BOUNDED by the Compose file's size.
  const waived = new Set<string>();
  for (const error of validate.errors ?? []) {
    if (IGNORED.has(error.keyword)) continue;
    const path = pathOf(root, error);
    const key = JSON.stringify(path);
    // Ignore the errors of a value that lacks a required key, which another file may supply.
    if (completeness === 'part' && error.keyword === 'required') waived.add(key);
    const failure = failures.get(key);
    if (failure === undefined) failures.set(key, { path, errors: [error] });
    else failure.errors.push(error);
  }
  for (const key of waived) failures.delete(key);
  return deepest([...failures.values()]).map(({ path, errors }) => ({
    place: nearestTo(root, path).place,
    path,
    message: describe(path, errors),
  }));
}

interface Failure {
  readonly path: TreePath;
  readonly errors: ErrorObject[];
}

/** Keywords whose errors only summarize the more specific errors of their subschemas. */
const IGNORED: ReadonlySet<string> = new Set(['oneOf', 'anyOf', 'allOf', 'if']);

/** Keeps only the most deeply nested violations, because they are the most specific. */
function deepest(failures: readonly Failure[]): Failure[] {
  const above = new Set<string>();
  for (const { path } of failures) {
    for (let length = 0; length < path.length; length += 1) {
      above.add(JSON.stringify(path.slice(0, length)));
    }
  }
  return failures.filter(({ path }) => !above.has(JSON.stringify(path)));
}

function pathOf(root: MapNode, error: ErrorObject): TreePath {
  const steps = error.instancePath
    .split('/')
    .slice(1)
    .map((step) => step.replaceAll('~1', '/').replaceAll('~0', '~'));
  const path: (string | number)[] = [];
  for (const step of steps) {
    path.push(nearestTo(root, path).kind === 'list' ? Number(step) : step);
  }
  return error.keyword === 'additionalProperties'
    ? [...path, String(error.params.additionalProperty)]
    : path;
}

function describe(path: TreePath, errors: readonly ErrorObject[]): string {
  const unknown = errors.find((error) => error.keyword === 'additionalProperties');
  if (unknown !== undefined) return unknownKey(path, unknown);
  const [first] = errors;
  const types = errors.filter((error) => error.keyword === 'type');
  if (first !== undefined && types.length === errors.length) {
    const expected = types.flatMap((error) => error.params.type as string | string[]);
    return `expected ${expectedTypes(expected)}, not ${given(first.data)}`;
  }
  const error = errors.find(({ keyword }) => keyword !== 'type') ?? first;
  return error === undefined ? 'is not valid' : reason(error);
}

function reason(error: ErrorObject): string {
  const { keyword, params, data } = error;
  if (keyword === 'enum') {
    return `expected ${(params.allowedValues as unknown[]).join(', ')}, not ${given(data)}`;
  }
  if (keyword === 'required') return `${params.missingProperty} is missing`;
  if (keyword === 'uniqueItems') {
    return `item ${params.j} is the same as item ${params.i}: expected each once`;
  }
  if (keyword === 'pattern')
    return `expected a string that matches ${params.pattern}, not ${given(data)}`;
  if (keyword === 'minimum') return `expected ${params.limit} or more, not ${given(data)}`;
  if (keyword === 'maximum') return `expected ${params.limit} or less, not ${given(data)}`;
  return `${error.message ?? 'is not valid'}, not ${given(data)}`;
}

/** Builds the message for an unknown key, and suggests a similarly spelled valid one. */
function unknownKey(path: TreePath, error: ErrorObject): string {
  const key = String(path.at(-1));
  const parent = path.length === 1 ? 'the top level' : formatPath(path.slice(0, -1));
  const known = Object.keys((error.parentSchema?.properties as object | undefined) ?? {});
  if (known.length === 0) {
    return `${JSON.stringify(key)} is not a valid name: expected letters, digits, ".", "_" and "-"`;
  }
  const near = nearestName(key, known);
  return `is not a key of ${parent}${near === undefined ? '' : `: did you mean ${near}?`}`;
}

const TYPE_NAMES: Readonly<Record<string, string>> = {
  object: 'a mapping',
  array: 'a list',
  string: 'a string',
  number: 'a number',
  integer: 'a whole number',
  boolean: 'true or false',
  null: 'nothing',
};

function expectedTypes(types: readonly string[]): string {
  const names = [...new Set(types)].map((type) => TYPE_NAMES[type] ?? type);
  const last = names.pop() ?? '';
  return names.length === 0 ? last : `${names.join(', ')} or ${last}`;
}

const SHOWN_CHARACTERS = 60;

function given(data: unknown): string {
  if (data === null || data === undefined) return 'nothing';
  if (Array.isArray(data)) return 'a list';
  if (typeof data === 'object') return 'a mapping';
  const text = JSON.stringify(data);
  return text.length > SHOWN_CHARACTERS ? `${text.slice(0, SHOWN_CHARACTERS)}…` : text;
}
