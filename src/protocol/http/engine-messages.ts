import * as z from 'zod';

/**
 * Error that the Docker Engine returns for an invalid request value. weft's error starts with the
 * same message, because clients match on it.
 */
export interface EngineRefusal {
  /** Builds the Docker Engine's error message for the given invalid value. */
  readonly words: (given: string) => string;
  /**
   * Origin of the error in Docker: the engine (MALFORMED), swarmkit (INVALID), or swarmkit without
   * a gRPC code (UNCODED).
   */
  readonly code: 'MALFORMED' | 'INVALID' | 'UNCODED';
}

/** Accepts only `texts`. `words` builds the Docker Engine's message for any other value. */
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

/** Returns the Zod `params` that make a failed check report the engine's message and code. */
export function refusedAs(
  code: EngineRefusal['code'],
  words: EngineRefusal['words'],
): { readonly engine: EngineRefusal } {
  return { engine: { code, words } };
}

/** Returns the Docker Engine's error for a failed check, if Docker has an equivalent. */
export function engineRefusalOf(issue: z.core.$ZodIssue): EngineRefusal | undefined {
  if (issue.code !== 'custom') return undefined;
  return (issue.params as Partial<ReturnType<typeof refusedAs>> | undefined)?.engine;
}
