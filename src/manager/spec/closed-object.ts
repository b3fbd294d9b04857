import { z } from 'zod';

/**
 * Makes the schema of an object that refuses each unknown key, also with an empty value.
 * Use the schema for maps of options and for weft's own requests. Docker's structs need
 * `z.strictObject`: Go clients send their unset fields.
 *
 * @param offered - Keys that a refusal lists.
 */
export function closedObject<Shape extends z.ZodRawShape>(
  shape: Shape,
  offered: readonly string[] = Object.keys(shape),
): z.ZodObject<Shape, z.core.$catchall<z.ZodCustom<never, never>>> {
  const unknownKey = z.custom<never>(() => false, {
    error: `expected one of ${offered.join(', ')}`,
    params: { isUnknownKey: true },
  });
  return z.object(shape, 'expected a JSON object').catchall(unknownKey);
}

/** Tells whether an issue reports an unknown key of a {@link closedObject}. */
export function isUnknownKey(issue: z.core.$ZodIssue): boolean {
  return issue.code === 'custom' && issue.params?.isUnknownKey === true;
}
