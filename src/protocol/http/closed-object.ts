import * as z from 'zod';

/**
 * Creates a JSON object schema that refuses every unknown field, even one with an empty value. Use
 * it for option maps and weft's own requests. Docker's structs need `z.strictObject`, whose unknown
 * fields `parseDockerBody` logs and ignores.
 *
 * @param offered - Valid field names that the error message lists.
 */
export function closedObject<Shape extends z.ZodRawShape>(
  shape: Shape,
  offered: readonly string[] = Object.keys(shape),
): z.ZodObject<Shape, z.core.$strict> {
  const unknownKey = z.custom<never>(() => false, {
    error: `expected one of ${offered.join(', ')}`,
    params: { isUnknownKey: true },
  });
  return z.object(shape, 'expected a JSON object').catchall(unknownKey) as never;
}

/** Checks whether a schema validation error reports an unknown field of a {@link closedObject}. */
export function isUnknownKey(issue: z.core.$ZodIssue): boolean {
  return issue.code === 'custom' && issue.params?.isUnknownKey === true;
}

/**
 * Creates the schema of a field that Docker defines but weft cannot honor. A request that sets the
 * field is refused. A zero value counts as absent, because Go clients also send unset fields.
 *
 * @param reason - End of the error message, such as "weft runs no plugins".
 */
export function unsupportedField(reason: string): z.ZodExactOptional<z.ZodCustom<never, never>> {
  return z
    .custom<never>(() => false, { error: reason, params: { isUnsupportedField: true } })
    .exactOptional();
}

/** Checks whether a schema validation error reports an {@link unsupportedField}. */
export function isUnsupportedField(issue: z.core.$ZodIssue): boolean {
  return issue.code === 'custom' && issue.params?.isUnsupportedField === true;
}
