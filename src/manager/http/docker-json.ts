/** RFC 3339, as Docker writes times. */
export function timestamp(epochMs: number): string {
  return new Date(epochMs).toISOString();
}
