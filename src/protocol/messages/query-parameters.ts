import * as z from 'zod';
import { optional, text } from '../../core/schemas.ts';

const NAME_EXPECTED = 'expected a name or an id';

export const nameParameter = z.string(NAME_EXPECTED).min(1, NAME_EXPECTED);

export function filterParameter(kind: string, name = nameParameter) {
  return optional(name, `Filter by ${kind} name or ID.`);
}

export function integerParameter(minimum: number, maximum = Number.MAX_SAFE_INTEGER) {
  const error = `expected a whole number from ${minimum} to ${maximum}`;
  const isValid = (given: string): boolean =>
    /^\d+$/.test(given) && Number(given) >= minimum && Number(given) <= maximum;
  return z
    .string(error)
    .refine(isValid, error)
    .transform(Number)
    .meta({ type: 'integer', minimum, maximum });
}

/** Returns a boolean parameter that accepts any text, for `isFlagSet`. */
export function flagParameter(description: string) {
  return text.optional().meta({ description, type: 'boolean', default: false });
}
