import { z } from 'zod';
import { NANOSECONDS_PER_MS } from '../../core/durations.ts';
import { refusedAs } from './engine-messages.ts';

/** User metadata. */
export const labelsSchema: z.ZodRecord<z.ZodString, z.ZodString> = z.record(
  z.string('expected a label name'),
  z.string('expected a string'),
);

/** RFC 1123: a DNS label. */
const NAME_LENGTH_MAX = 63;
const DNS_NAME = /^[a-zA-Z0-9](?:[a-zA-Z0-9_-]*[a-zA-Z0-9])?$/;

/** Names of services and networks: what DNS can carry (swarmkit `validateAnnotations`). */
export const nameSchema: z.ZodString = z
  .string('expected a string')
  .refine((name) => name.length <= NAME_LENGTH_MAX, {
    error: 'expected a shorter one',
    params: refusedAs('INVALID', () => `name must be ${NAME_LENGTH_MAX} characters or fewer`),
    abort: true,
  })
  .refine((name) => DNS_NAME.test(name), {
    error: 'expected letters, digits, "-" and "_"',
    params: refusedAs('INVALID', () => 'name must be valid as a DNS name component'),
  });

/** RFC 1035: characters of a whole name. */
const ALIAS_LENGTH_MAX = 253;

/**
 * Names by which others find a service on a network. An alias may have dots, such as `web.example.com`. Names
 * below `weft` are those of nodes and networks.
 */
export const aliasSchema: z.ZodString = z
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
    error: 'expected one that does not end in ".weft"',
    params: refusedAs('INVALID', () => 'names below weft are those of nodes and networks'),
  });

/** A string that can be handed to the kernel: no NUL in it. */
export const cStringSchema: z.ZodString = z
  .string('expected a string')
  .regex(/^[^\0]*$/, 'expected a string without NUL characters');

/** A yes or no. */
export const flagSchema: z.ZodBoolean = z.boolean('expected true or false');

/** A count. */
export const countSchema: z.ZodNumber = z
  .number('expected a whole number of 0 or more')
  .int('expected a whole number')
  .min(0, 'expected 0 or more');

/** A whole number, of either sign. */
export const integerSchema: z.ZodNumber = z
  .number('expected a whole number')
  .int('expected a whole number');

/** A duration in nanoseconds, as Go counts them. */
export const nanosecondsSchema: z.ZodNumber = z
  .number('expected a duration in nanoseconds')
  .int('expected a whole number of nanoseconds')
  .min(0, 'expected a duration of 0 or more nanoseconds');

/** Milliseconds of a Go duration, rounded up so that a short wait does not become none. */
export function millisecondsOf(nanoseconds: number): number {
  return Math.ceil(nanoseconds / NANOSECONDS_PER_MS);
}
