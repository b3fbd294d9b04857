/** Formats a time as RFC 3339, the format of the Docker API. */
export function timestamp(epochMs: number): string {
  return new Date(epochMs).toISOString();
}
