// The setting with which a script gets the exit codes and listings of the release that it expects.

export const COMPAT_VARIABLE = 'WEFT_COMPAT';
/** Header with the same value, for the listings of the API. */
export const COMPAT_HEADER = 'Weft-Compat';
/** The setting's only value. Scripts for 0.1.0 use it too. */
export const COMPAT_RELEASE = 'da68d879';

/** Describes an invalid value of the variable or header `name`. An empty value is no setting. */
export function compatProblem(name: string, value: string | null | undefined): string | undefined {
  if (!value || value === COMPAT_RELEASE) return undefined;
  return `Cannot use ${name} ${JSON.stringify(value)}: expected ${COMPAT_RELEASE}, or no value`;
}
