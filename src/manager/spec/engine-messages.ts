import { z } from 'zod';

/**
 * Engine's error for an invalid value. weft's error starts with the same message, because clients
 * match on it.
 */
export interface EngineRefusal {
  /** Builds the engine's message for the given value. */
  readonly words: (given: string) => string;
  /**
   * Origin of the error in Docker: the engine (MALFORMED), swarmkit (INVALID), or swarmkit without
   * a gRPC code (UNCODED).
   */
  readonly code: 'MALFORMED' | 'INVALID' | 'UNCODED';
}

/**
 * Creates a schema that accepts one of `texts`. `words` builds the engine's message for any other
 * value.
 */
export function oneOf<T extends string>(
  texts: readonly T[],
  words: (given: string) => string,
): z.ZodType<T> {
  const shown = texts.filter((text) => text !== '').map((text) => `"${text}"`);
  const last = shown.at(-1);
  return z.custom<T>((value) => texts.some((text) => text === value), {
    error: `expected ${shown.slice(0, -1).join(', ')} or ${last}`,
    params: refusedAs('MALFORMED', words),
  });
}

/** Returns the `params` that make a custom schema check fail with the engine's message and code. */
export function refusedAs(
  code: EngineRefusal['code'],
  words: EngineRefusal['words'],
): { readonly engine: EngineRefusal } {
  return { engine: { code, words } };
}

/**
 * Returns the engine's error for a validation issue, or undefined if the engine has no equivalent.
 */
export function engineRefusalOf(issue: z.core.$ZodIssue): EngineRefusal | undefined {
  if (issue.code !== 'custom') return undefined;
  return (issue.params as Partial<ReturnType<typeof refusedAs>> | undefined)?.engine;
}
