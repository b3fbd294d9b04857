import type { z } from 'zod';
import { isUnknownKey } from '../spec/closed-object.ts';
import { engineRefusalOf } from '../spec/engine-messages.ts';
import { malformed, refusal } from '../spec/manager-error.ts';

/** Maximum nesting depth of a request body, far above the depth of any Docker API request. */
const DEPTH_MAX = 32;
/** Maximum length of an invalid value quoted in an error message. */
const SHOWN_LENGTH_MAX = 80;
/**
 * Maximum length of a JSON field's path in an error message. Map keys that the client chooses can
 * make a path arbitrarily long.
 */
const PATH_LENGTH_MAX = 200;

/**
 * Formatter that quotes an invalid value for an error message. `joint` is the separator before the
 * quote.
 */
type Show = (joint: string, value: unknown) => string;

/**
 * Parses a JSON request body and validates it against `schema`. Null fields count as absent, as in
 * Go.
 *
 * Unknown fields with a zero value are ignored, because the docker CLI sends many. Other unknown
 * fields are refused, so that no setting is silently dropped. A `closedObject` schema refuses every
 * unknown field.
 *
 * @param text - Request body. An empty body counts as `{}`.
 * @param options - With `isSecret`, error messages quote no value from the body.
 * @throws {ManagerError} MALFORMED if the body is invalid. Where the Docker Engine has its own
 *   error for the fault, that error's message and code are used.
 */
export function parseBody<S extends z.ZodType>(
  schema: S,
  text: string,
  options: { readonly isSecret?: boolean } = {},
): z.output<S> {
  const { isSecret = false } = options;
  let body: unknown;
  try {
    body = text.trim() === '' ? {} : JSON.parse(text);
  } catch (cause) {
    // The JSON parser's error quotes the request body. If the body holds a secret, do not return
    // that error.
    if (isSecret) throw malformed('Cannot read the request body as JSON');
    throw malformed(`Cannot read the request body as JSON: ${(cause as Error).message}`);
  }
  return parseValue(schema, withoutNulls(body, []), isSecret ? () => '' : wasGiven);
}

/**
 * Validates an already parsed JSON value against `schema`, with the unknown-field rules of
 * {@link parseBody}.
 *
 * @param show - Formatter that quotes an invalid value in error messages.
 */
export function parseValue<S extends z.ZodType>(
  schema: S,
  given: unknown,
  show: Show = wasGiven,
): z.output<S> {
  const value = withSchemaCase(schema, given);
  const first = schema.safeParse(value);
  if (first.success) return first.data;
  const unknownFields = first.error.issues.flatMap((issue) =>
    issue.code === 'unrecognized_keys' ? issue.keys.map((key) => [...issue.path, key]) : [],
  );
  const unsupported = unknownFields.find((path) => !isZeroValue(valueAt(value, path)));
  if (unsupported !== undefined) {
    const field = formatPath(unsupported);
    throw malformed(`${field} is not supported${show(': ', valueAt(value, unsupported))}`, field);
  }
  const second = schema.safeParse(withoutFields(value, unknownFields));
  if (second.success) return second.data;
  throw describeIssue(second.error.issues[0], value, show);
}

function describeIssue(issue: z.core.$ZodIssue | undefined, value: unknown, show: Show): Error {
  if (issue === undefined) return malformed('the request body is not valid');
  const deepest = issue.code === 'invalid_union' ? (issue.errors[0]?.[0] ?? issue) : issue;
  const path = deepest === issue ? issue.path : [...issue.path, ...deepest.path];
  const field = path.length === 0 ? 'the request body' : formatPath(path);
  const given = valueAt(value, path);
  if (isUnknownKey(deepest)) {
    return malformed(`${field} is not supported${show(': ', given)}, ${deepest.message}`, field);
  }
  const shown = given === undefined ? '; nothing was given' : show('; ', given);
  const engine = engineRefusalOf(deepest);
  if (engine !== undefined) {
    const words = engine.words(cut(String(given), SHOWN_LENGTH_MAX));
    return refusal(engine.code, `${words}: ${deepest.message} in ${field}${shown}`, field);
  }
  return malformed(`Invalid ${field}: ${deepest.message}${shown}`, field);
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
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

function valueAt(value: unknown, path: readonly PropertyKey[]): unknown {
  let at = value;
  for (const part of path) {
    if (typeof at !== 'object' || at === null || !Object.hasOwn(at, part)) return undefined;
    at = (at as Record<PropertyKey, unknown>)[part];
  }
  return at;
}

/**
 * Checks whether a JSON value contains only Go zero values, such as 0, false and "". Go clients
 * send zero values for unset fields.
 */
function isZeroValue(value: unknown): boolean {
  if (Array.isArray(value)) return value.length === 0;
  if (isObject(value)) return Object.values(value).every(isZeroValue);
  return value === undefined || value === null || value === '' || value === 0 || value === false;
}

/**
 * Removes null fields from `value` recursively.
 *
 * @param path - Location of `value` in the request body.
 * @throws {ManagerError} MALFORMED if `value` is nested too deeply or has a `__proto__` key
 */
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
function withoutFields(value: unknown, paths: readonly (readonly PropertyKey[])[]): unknown {
  if (paths.length === 0) return value;
  const below = (key: PropertyKey, item: unknown): unknown =>
    withoutFields(
      item,
      paths.filter(([head, ...rest]) => head === key && rest.length > 0).map(([, ...rest]) => rest),
    );
  if (Array.isArray(value)) return value.map((item, index) => below(index, item));
  if (!isObject(value)) return value;
  const dropped = new Set(paths.filter((path) => path.length === 1).map(([key]) => key));
  const kept = Object.entries(value).filter(([key]) => !dropped.has(key));
  return Object.fromEntries(kept.map(([key, item]) => [key, below(key, item)]));
}

/**
 * Renames the fields of `value` to the case that `schema` uses. Go matches JSON fields
 * case-insensitively (`encoding/json`, Unmarshal), and clients rely on that. For example, the
 * docker CLI sends `Healthcheck` for the documented `HealthCheck`. A field keeps its name if it is
 * unknown, or if the schema's exact spelling is also present.
 */
export function withSchemaCase(schema: z.core.$ZodType, value: unknown): unknown {
  const { def } = (schema as z.ZodType)._zod;
  if (Array.isArray(value)) {
    const element = 'element' in def ? (def.element as z.core.$ZodType) : undefined;
    if (element !== undefined) return value.map((item) => withSchemaCase(element, item));
  }
  if ('innerType' in def) return withSchemaCase(def.innerType as z.core.$ZodType, value);
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value;
  if (!('shape' in def)) return value;
  return renameFields(def.shape as z.core.$ZodShape, value);
}

function renameFields(shape: z.core.$ZodShape, value: object): unknown {
  const names = new Map(Object.keys(shape).map((name) => [name.toLowerCase(), name]));
  const renamed = Object.entries(value).map(([given, item]) => {
    const known = names.get(given.toLowerCase());
    if (known === undefined || (known !== given && Object.hasOwn(value, known))) {
      return [given, item] as const;
    }
    const field = shape[known];
    return [known, field === undefined ? item : withSchemaCase(field, item)] as const;
  });
  return Object.fromEntries(renamed);
}
