// The setting with which a script gets the exit codes and listings of the release that it expects.

export const COMPAT_VARIABLE = 'WEFT_COMPAT';
/** Header with the same value, for the listings of the API. */
export const COMPAT_HEADER = 'Weft-Compat';
/** The only release that the setting can name. Scripts for 0.1.0 use it too. */
const COMPAT_RELEASE = '0.2.0';
/**
 * First spelling of that release, which stays valid for good. The command line sends it in the
 * header, because builds between 0.3.0 and 0.4.0 refuse any other. Releases up to 0.3.0 ignore the
 * header.
 */
export const COMPAT_WIRE_VALUE = 'da68d879';

/** Checks whether a value of the variable or header asks for the earlier behavior. */
export function asksForCompat(value: string | null | undefined): boolean {
  return value === COMPAT_RELEASE || value === COMPAT_WIRE_VALUE;
}

/** Describes an invalid value of the variable or header `name`. An empty value is no setting. */
export function compatProblem(name: string, value: string | null | undefined): string | undefined {
  if (!value || asksForCompat(value)) return undefined;
  return `Cannot use ${name} ${JSON.stringify(value)}: expected ${COMPAT_RELEASE}, or no value`;
}
