import { z } from 'zod';

/** How the engine refuses a value: programs look for its words, so a message begins with them. */
export interface EngineRefusal {
  /** Its sentence about what was given. */
  readonly words: (given: string) => string;
  /** Where the refusal comes from in the engine: itself, swarmkit, or swarmkit without a code. */
  readonly code: 'MALFORMED' | 'INVALID' | 'UNCODED';
}

/** Reads one of some texts; `words` is the engine's sentence about another one. */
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

/** What a custom check of a schema carries as its parameters, to be refused in the engine's words. */
export function refusedAs(
  code: EngineRefusal['code'],
  words: EngineRefusal['words'],
): { readonly engine: EngineRefusal } {
  return { engine: { code, words } };
}

/** The engine's words for a problem that a schema has found; undefined if there are none. */
export function engineRefusalOf(issue: z.core.$ZodIssue): EngineRefusal | undefined {
  if (issue.code !== 'custom') return undefined;
  return (issue.params as Partial<ReturnType<typeof refusedAs>> | undefined)?.engine;
}
