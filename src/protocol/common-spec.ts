import * as z from 'zod';
import { NANOSECONDS_PER_MS } from '../core/durations.ts';
import { INT64_MAX, isIntegerIn, UINT64_MAX } from '../core/int64.ts';
import { refusedAs } from './http/engine-messages.ts';

/** Schema of labels and other string-to-string maps. */
export const labelsSchema = z.record(
  z.string('expected a label name'),
  z.string('expected a string'),
);

/** Maximum length of a DNS label (RFC 1123). */
const NAME_LENGTH_MAX = 63;
const DNS_NAME = /^[a-zA-Z0-9](?:[a-zA-Z0-9_-]*[a-zA-Z0-9])?$/;

/** A service or network name must be a valid DNS label (swarmkit `validateAnnotations`). */
export const nameSchema = z
  .string('expected a string')
  .refine((name) => name.length <= NAME_LENGTH_MAX, {
    error: 'expected a shorter name',
    params: refusedAs('INVALID', () => `name must be ${NAME_LENGTH_MAX} characters or fewer`),
    abort: true,
  })
  .refine((name) => DNS_NAME.test(name), {
    error: 'expected letters, digits, "-" and "_"',
    params: refusedAs('INVALID', () => 'name must be valid as a DNS name component'),
  });

/** Maximum length of a full DNS name (RFC 1035). */
const ALIAS_LENGTH_MAX = 253;

/**
 * Schema of a service's DNS alias on a network. An alias may have dots, as in `web.example.com`.
 * The `.weft` domain is reserved for nodes and networks.
 */
export const aliasSchema = z
  .string('expected a string')
  .refine(
    (alias) =>
      alias.length <= ALIAS_LENGTH_MAX &&
      alias.split('.').every((label) => nameSchema.safeParse(label).success),
    {
      error: 'expected a name such as "db" or "db.example.com": letters, digits, "-" and "_"',
      params: refusedAs('INVALID', () => 'alias must be valid as a DNS name'),
      abort: true,
    },
  )
  .refine((alias) => !/\.weft$/i.test(alias), {
    error: 'expected an alias that does not end in ".weft"',
    params: refusedAs('INVALID', () => 'the weft domain is reserved for nodes and networks'),
  });

/** Schema of a string without NUL characters, which is safe to pass to the kernel. */
export const cStringSchema = z
  .string('expected a string')
  .regex(/^[^\0]*$/, 'expected a string without NUL characters');

export const variableSchema = cStringSchema.regex(/^[^=]+/, 'expected NAME=value, or NAME');

/** Accepts a keyword in any letter case, as the engine does. '' selects `standard`. */
export function inAnyCase<T extends string>(schema: z.ZodType<T>, standard = ''): z.ZodType<T> {
  return z.preprocess(
    (given) => (typeof given === 'string' ? given.toLowerCase() || standard : given),
    schema,
  );
}

export const flagSchema = z.boolean('expected true or false');

export const countSchema = z
  .number('expected a whole number of 0 or more')
  .int('expected a whole number')
  .min(0, 'expected 0 or more');

export const integerSchema = z.number('expected a whole number').int('expected a whole number');

/** Schema of an exact Go `int64` (core/int64.ts). The error message expects `noun`. */
export function int64Schema(min: number, noun = 'a whole number'): z.ZodType<number> {
  return rangeSchema(BigInt(min), INT64_MAX, noun);
}

/** Schema of a Go `uint64`. The value stays exact: see core/int64.ts. */
export const uint64Schema = rangeSchema(0n, UINT64_MAX, 'a whole number');

/** Schema of a non-negative Go duration, in nanoseconds. */
export const nanosecondsSchema = int64Schema(0, 'a duration in nanoseconds');

function rangeSchema(min: bigint, max: bigint, noun: string): z.ZodType<number> {
  const error = `expected ${noun} from ${min} to ${max}`;
  return z.custom<number>((value) => isIntegerIn(value, min, max), error);
}

/** Rounds up, so that a short duration does not become zero. */
export function millisecondsOf(nanoseconds: number): number {
  return Math.ceil(nanoseconds / NANOSECONDS_PER_MS);
}

/** Checks for only zero values, such as 0, false and "", which Go sends for unset fields. */
export function isZeroValue(value: unknown): boolean {
  if (Array.isArray(value)) return value.length === 0;
  if (typeof value === 'object' && value !== null) return Object.values(value).every(isZeroValue);
  return value === undefined || value === null || value === '' || value === 0 || value === false;
}
