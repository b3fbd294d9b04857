/** Words by which Docker's API tells its refusals apart. It has no codes, so clients match them. */
export const DOCKER_REFUSALS = {
  OUT_OF_SEQUENCE: 'update out of sequence',
  NODE_NOT_DOWN: "is not down and can't be removed",
  NODE_IS_MANAGER: 'must be demoted to worker before removal',
  AMBIGUOUS: 'is ambiguous (',
  NO_ROUTE: 'page not found',
} as const;

export type DockerRefusal = keyof typeof DOCKER_REFUSALS;

/** Returns the code of an error message from Docker's API, if it has one. */
export function dockerRefusalOf(message: string): DockerRefusal | undefined {
  const codes = Object.keys(DOCKER_REFUSALS) as DockerRefusal[];
  return codes.find((code) => message.includes(DOCKER_REFUSALS[code]));
}

/** Checks for a registry's refusal of a client, which the engine may pass on with status 500. */
export function isRegistryDenial(message: string): boolean {
  return /no basic auth credentials|\bunauthorized\b|\bdenied:|\b403 Forbidden/i.test(message);
}
