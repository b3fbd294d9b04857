import * as z from 'zod';
import type { Log } from '../../core/capabilities.ts';
import { errorText } from '../../core/coded-error.ts';
import { isLargeInteger, parseExactJson } from '../../core/int64.ts';
import { isZeroValue } from '../common-spec.ts';
import { isUnknownKey, isUnsupportedField } from './closed-object.ts';
import { engineRefusalOf } from './engine-messages.ts';
import { malformed, refusal } from './manager-error.ts';

/** Maximum nesting depth of a request body, far above the depth of any Docker API request. */
const DEPTH_MAX = 32;
/** Maximum length of an invalid value quoted in an error message. */
const SHOWN_LENGTH_MAX = 80;
/** Limit of a field's path in an error. The client's map keys can make it arbitrarily long. */
const PATH_LENGTH_MAX = 200;
/** Maximum number of unknown fields that the log lists for one request. */
const LOGGED_FIELDS_MAX = 20;

/** Quotes an invalid value for an error message. `joint` is the separator before the quote. */
type Show = (joint: string, value: unknown) => string;

type Path = readonly PropertyKey[];

/**
 * Parses the JSON body of a Docker API request as the Docker Engine does. Null fields count as
 * absent, and names match in any letter case. Unknown fields are ignored, and the debug log lists
 * their paths. The schema can still refuse a field with `unsupportedField` or `closedObject`.
 *
 * @param text - Request body. An empty body counts as `{}`.
 * @param options - With `isSecret`, error messages quote no value from the body.
 * @throws {ManagerError} MALFORMED if the body is invalid. Where the Docker Engine has its own
 *   error for the fault, that error's message and code are used.
 */
export function parseDockerBody<S extends z.ZodType>(
  schema: S,
  text: string,
  log: Log,
  { isSecret = false }: { readonly isSecret?: boolean } = {},
): z.output<S> {
  return validate(schema, readJson(text, isSecret), isSecret ? () => '' : wasGiven, (paths) => {
    const fields = paths.slice(0, LOGGED_FIELDS_MAX).map(formatPath);
    log.debug({ fields, count: paths.length }, 'ignoring unknown fields of a request');
  });
}

/**
 * Parses the JSON body of a request to one of weft's own routes. Unlike {@link parseDockerBody},
 * refuses the unknown fields of a `z.strictObject`, unless they have a zero value.
 *
 * @throws {ManagerError} MALFORMED if the body is invalid
 */
export function parseBody<S extends z.ZodType>(
  schema: S,
  text: string,
  { isSecret = false }: { readonly isSecret?: boolean } = {},
): z.output<S> {
  return parseValue(schema, readJson(text, isSecret), isSecret ? () => '' : wasGiven);
}

/** Validates a parsed JSON value, with the rules of {@link parseBody} for unknown fields. */
export function parseValue<S extends z.ZodType>(
  schema: S,
  given: unknown,
  show: Show = wasGiven,
): z.output<S> {
  return validate(schema, given, show, (paths, value) => {
    const unsupported = paths.find((path) => !isZeroValue(valueAt(value, path)));
    if (unsupported === undefined) return;
    const field = formatPath(unsupported);
    throw malformed(`${field} is not supported${show(': ', valueAt(value, unsupported))}`, field);
  });
}

function readJson(text: string, isSecret: boolean): unknown {
  let body: unknown;
  try {
    body = text.trim() === '' ? {} : parseExactJson(text);
  } catch (cause) {
    // The parser's error quotes the body, which may hold a secret.
    if (isSecret) throw malformed('Cannot read the request body as JSON');
    throw malformed(`Cannot read the request body as JSON: ${errorText(cause)}`);
  }
  return withoutNulls(body, []);
}

/**
 * Validates a value without its unknown fields, and without unsupported fields that are unset.
 *
 * @param onUnknown - Receives the paths of the unknown fields, if there are any. May throw.
 */
function validate<S extends z.ZodType>(
  schema: S,
  given: unknown,
  show: Show,
  onUnknown: (paths: readonly Path[], value: unknown) => void,
): z.output<S> {
  const value = withSchemaCase(schema, given);
  const first = schema.safeParse(value);
  if (first.success) return first.data;
  const { issues } = first.error;
  const unknown = issues.flatMap((issue) =>
    issue.code === 'unrecognized_keys' ? issue.keys.map((key) => [...issue.path, key]) : [],
  );
  if (unknown.length > 0) onUnknown(unknown, value);
  const unset = issues
    .filter((issue) => isUnsupportedField(issue) && isZeroValue(valueAt(value, issue.path)))
    .map((issue) => issue.path);
  const second = schema.safeParse(withoutFields(value, [...unknown, ...unset]));
  if (second.success) return second.data;
  throw describeIssue(second.error.issues[0], value, show);
}

function describeIssue(issue: z.core.$ZodIssue | undefined, value: unknown, show: Show): Error {
  if (issue === undefined) return malformed('the request body is not valid');
  const deepest = issue.code === 'invalid_union' ? (issue.errors[0]?.[0] ?? issue) : issue;
  const path = deepest === issue ? issue.path : [...issue.path, ...deepest.path];
  const field = path.length === 0 ? 'the request body' : formatPath(path);
  const given = valueAt(value, path);
  if (isUnknownKey(deepest) || isUnsupportedField(deepest)) {
    return malformed(`${field} is not supported${show(': ', given)}, ${deepest.message}`, field);
  }
  const shown = given === undefined ? '; nothing was given' : show('; ', given);
  const engine = engineRefusalOf(deepest);
  if (engine !== undefined) {
    const words = engine.words(cut(String(given), SHOWN_LENGTH_MAX));
    return refusal(engine.code, `${words}: ${deepest.message} in ${field}${shown}`, field);
  }
  const subject = path.length === 0 ? 'request body' : field;
  return malformed(`Invalid ${subject}: ${expectationOf(deepest)}${shown}`, field);
}

/** Returns an issue's message without the words of zod's default that the caller adds itself. */
export function expectationOf({ message }: z.core.$ZodIssue): string {
  return message.replace(/^Invalid (?:input|option): (expected .*?)(?:, received \w+)?$/, '$1');
}

/** Formats the path of a JSON field, such as `A.B[0].C`. */
function formatPath(path: readonly PropertyKey[]): string {
  const text = path
    .map((part, at) =>
      typeof part === 'number' ? `[${part}]` : `${at === 0 ? '' : '.'}${String(part)}`,
    )
    .join('');
  return cut(text, PATH_LENGTH_MAX);
}

function cut(text: string, lengthMax: number): string {
  return text.length <= lengthMax ? text : `${text.slice(0, lengthMax)}…`;
}

function wasGiven(joint: string, value: unknown): string {
  const text = JSON.stringify(value) ?? String(value);
  return `${joint}${cut(text, SHOWN_LENGTH_MAX)} was given`;
}

function isObject(value: unknown): value is Record<string, unknown> {
  return (
    typeof value === 'object' && value !== null && !Array.isArray(value) && !isLargeInteger(value)
  );
}

function valueAt(value: unknown, path: readonly PropertyKey[]): unknown {
  let at = value;
  for (const part of path) {
    if (typeof at !== 'object' || at === null || !Object.hasOwn(at, part)) return undefined;
    at = (at as Record<PropertyKey, unknown>)[part];
  }
  return at;
}

/** Removes nulls at every depth. Throws MALFORMED for too deep nesting or a `__proto__` key. */
function withoutNulls(value: unknown, path: readonly PropertyKey[]): unknown {
  if (path.length > DEPTH_MAX) {
    const field = formatPath(path);
    throw malformed(`Invalid ${field}: nested deeper than ${DEPTH_MAX} levels`, field);
  }
  if (Array.isArray(value)) return value.map((item, index) => withoutNulls(item, [...path, index]));
  if (!isObject(value)) return value;
  if (Object.hasOwn(value, '__proto__')) {
    const field = formatPath([...path, '__proto__']);
    throw malformed(`Invalid ${field}: this name cannot be used`, field);
  }
  const kept = Object.entries(value).filter(([, item]) => item !== null);
  return Object.fromEntries(kept.map(([key, item]) => [key, withoutNulls(item, [...path, key])]));
}

/** Returns a copy of `value` without the fields at `paths`. */
function withoutFields(value: unknown, paths: readonly Path[]): unknown {
  if (paths.length === 0) return value;
  const byHead = Map.groupBy(paths, ([head]) => head);
  const restOf = (key: PropertyKey): Path[] => (byHead.get(key) ?? []).map((path) => path.slice(1));
  if (Array.isArray(value)) return value.map((item, index) => withoutFields(item, restOf(index)));
  if (!isObject(value)) return value;
  const kept = Object.entries(value).filter(([key]) =>
    restOf(key).every((rest) => rest.length > 0),
  );
  return Object.fromEntries(kept.map(([key, item]) => [key, withoutFields(item, restOf(key))]));
}

/**
 * Renames the fields of `value` to the case that `schema` uses. Go matches JSON fields
 * case-insensitively (`encoding/json`, Unmarshal), and clients rely on that. For example, Docker
 * documents `HealthCheck` but returns `Healthcheck`. An unknown field keeps its name.
 */
export function withSchemaCase(schema: z.core.$ZodType, value: unknown): unknown {
  const { def } = (schema as z.ZodType)._zod;
  if (Array.isArray(value)) {
    const element = 'element' in def ? (def.element as z.core.$ZodType) : undefined;
    if (element !== undefined) return value.map((item) => withSchemaCase(element, item));
  }
  if (schema instanceof z.ZodLazy) return withSchemaCase(schema.unwrap(), value);
  if ('innerType' in def) return withSchemaCase(def.innerType as z.core.$ZodType, value);
  if ('in' in def) return withSchemaCase(def.in as z.core.$ZodType, value);
  if (!('shape' in def)) return value;
  // An object schema would accept a large integer, which is an object at run time.
  if (isLargeInteger(value)) return Number(value);
  if (!isObject(value)) return value;
  return renameFields(def.shape as z.core.$ZodShape, value);
}

/** Field names of each shape, by their lower case. The map is BOUNDED by the schemas. */
const NAMES: WeakMap<z.core.$ZodShape, ReadonlyMap<string, string>> = new WeakMap();

function renameFields(shape: z.core.$ZodShape, value: object): unknown {
  const names =
    NAMES.get(shape) ?? new Map(Object.keys(shape).map((name) => [name.toLowerCase(), name]));
  NAMES.set(shape, names);
  const renamed = new Map<string, unknown>(); // BOUNDED by the size of the request body.
  for (const [given, item] of Object.entries(value)) {
    const known = names.get(given.toLowerCase());
    const field = known === undefined ? undefined : shape[known];
    if (known === undefined || field === undefined) renamed.set(given, item);
    else renamed.set(known, merged(renamed.get(known), withSchemaCase(field, item)));
  }
  return Object.fromEntries(renamed);
}

/** Combines two spellings of one field as Go does: objects merge, and otherwise the later wins. */
function merged(earlier: unknown, later: unknown): unknown {
  if (!isObject(earlier) || !isObject(later)) return later;
  const entries = Object.entries(later).map(([key, item]) => [
    key,
    merged(valueAt(earlier, [key]), item),
  ]);
  return { ...earlier, ...Object.fromEntries(entries) };
}
