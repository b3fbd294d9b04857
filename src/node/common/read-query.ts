import type { z } from 'zod';
import { LocalApiError } from './local-api-error.ts';

/**
 * Validates the query parameters of a request to the agent's own routes.
 *
 * @throws {LocalApiError} 400 with the first invalid parameter
 */
export function readQuery<Query>(
  query: Readonly<Record<string, string>>,
  schema: z.ZodType<Query>,
): Query {
  const parsed = schema.safeParse(query);
  if (parsed.success) return parsed.data;
  const issue = parsed.error.issues[0];
  const field = issue?.path.join('.') ?? '';
  const given = query[field] === undefined ? 'nothing' : JSON.stringify(query[field]);
  throw new LocalApiError(400, `Invalid ${field}: ${issue?.message}, received ${given}`);
}
