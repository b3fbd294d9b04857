/** Header with a JSON list of warnings in ASCII, for Docker's responses that have no such field. */
export const WARNINGS_HEADER = 'weft-warnings';

export function warningsHeader(warnings: readonly string[]): Record<string, string> {
  return warnings.length === 0 ? {} : { [WARNINGS_HEADER]: JSON.stringify(warnings) };
}

/** Reads the value of {@link WARNINGS_HEADER} in a manager's response. */
export function readWarnings(value: unknown): string[] {
  return typeof value === 'string' ? JSON.parse(value) : [];
}
