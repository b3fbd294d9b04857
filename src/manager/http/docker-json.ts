/** A Docker Engine API object (v1.54), ready for JSON. */
export type DockerObject = Readonly<Record<string, unknown>>;

/** RFC 3339, as Docker writes times. */
export function timestamp(epochMs: number): string {
  return new Date(epochMs).toISOString();
}
