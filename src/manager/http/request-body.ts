import type { z } from 'zod';
import { isUnknownKey } from '../spec/closed-object.ts';
import { engineRefusalOf } from '../spec/engine-messages.ts';
import { malformed, refusal } from '../spec/manager-error.ts';

/** Nesting that no request of the Docker API comes near. */
const DEPTH_MAX = 32;
/** Characters of an offending value that are repeated in a message. */
const SHOWN_LENGTH_MAX = 80;
/** Characters of a field's path in a message: names in it may be of any length. */
const PATH_LENGTH_MAX = 200;

/** How a message says what was given, after `joint`. */
type Show = (joint: string, value: unknown) => string;

/**
 * Reads a request's JSON body against `schema`. Null fields count as absent, as in Go. A field that
 * the schema does not know is fine while it asks for nothing (the stock docker CLI sends many such),
 * and refused by its path when it does: better than a wish that is silently dropped.
 * A `closedObject` refuses each unknown key.
 *
 * @param text - The body; empty counts as `{}`.
 * @param options - `isSecret`: messages must not repeat anything of the body.
 * @throws {ManagerError} MALFORMED naming the field, what was given and what is expected; where the
 *   engine has words for it they come first, and the code is the engine's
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
    // The engine's message and its cause quote the text.
    if (isSecret) throw malformed('Cannot read the request body as JSON');
    throw malformed(`Cannot read the request body as JSON: ${(cause as Error).message}`);
  }
  return parseValue(schema, withoutNulls(body, []), isSecret ? () => '' : wasGiven);
}

/**
 * The same for a value that has been parsed already.
 *
 * @param show - How a message goes on about a value.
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
  const asking = unknownFields.find((path) => !asksForNothing(valueAt(value, path)));
  if (asking !== undefined) {
    const field = formatPath(asking);
    throw malformed(`${field} is not supported${show(': ', valueAt(value, asking))}`, field);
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

/** `A.B[0].C`, as people write paths. */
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

/** Whether a value is the zero of its type all the way down: Go clients send those for unset fields. */
function asksForNothing(value: unknown): boolean {
  if (Array.isArray(value)) return value.length === 0;
  if (isObject(value)) return Object.values(value).every(asksForNothing);
  return value === undefined || value === null || value === '' || value === 0 || value === false;
}

/**
 * @param path - Where `value` is in the body.
 * @throws {ManagerError} MALFORMED if it is nested too deep, or has a field that JavaScript gives a meaning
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

/** `value` without the fields at `paths`; what is on no path is kept as it is. */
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
 * `value` with its fields named as `schema` names them, whatever case they came in: Go reads JSON so
 * (`encoding/json`, Unmarshal), and clients rely on it. The docker CLI writes `Healthcheck` for what
 * the API's document calls `HealthCheck`. A field that is there in its own case stays what it is, and
 * so does one that the schema does not know.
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
