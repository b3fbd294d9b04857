import type { Labels } from './docker-api.ts';

/** Label that holds the name of an object's stack (docker/cli `compose/convert`). */
export const NAMESPACE_LABEL = 'com.docker.stack.namespace';
/** Label with the image as written in the Compose file. The stored spec may pin a digest. */
export const IMAGE_LABEL = 'com.docker.stack.image';

/** Pattern of service and network names. Like the manager, it allows only a single DNS label. */
const DNS_NAME = /^[a-zA-Z0-9](?:[a-zA-Z0-9_-]*[a-zA-Z0-9])?$/;
const DNS_NAME_LENGTH_MAX = 63;
/** Pattern of secret and config names (swarmkit `api/validation`, `controlapi/secret.go`). */
const DATA_NAME = /^[a-zA-Z0-9]+(?:[a-zA-Z0-9-_.]*[a-zA-Z0-9])?$/;
export const DATA_NAME_LENGTH_MAX = 64;

/** Prefixes an object's name with its stack's name, as in `front_web`. */
export function scopedName(stack: string, name: string): string {
  return `${stack}_${name}`;
}

export function stackLabels(stack: string, labels: Labels): Labels {
  return { ...labels, [NAMESPACE_LABEL]: stack };
}

/** Returns the error message for an invalid service or network name. */
export function dnsNameProblem(name: string): string | undefined {
  if (name.length > DNS_NAME_LENGTH_MAX) {
    return `the name ${name} is too long: expected ${DNS_NAME_LENGTH_MAX} characters at most`;
  }
  return DNS_NAME.test(name)
    ? undefined
    : `${JSON.stringify(name)} is not a valid name: expected letters, digits, "-" and "_"`;
}

/** Returns the error message for an invalid secret or config name. */
export function dataNameProblem(name: string): string | undefined {
  if (name.length > DATA_NAME_LENGTH_MAX) {
    return `the name ${name} is too long: expected ${DATA_NAME_LENGTH_MAX} characters at most`;
  }
  return DATA_NAME.test(name)
    ? undefined
    : `${JSON.stringify(name)} is not a valid name: expected letters, digits, "-", "_" and "."`;
}

/** Checks whether `name` can be a stack's name, which prefixes the names of its objects. */
export function isStackName(name: string): boolean {
  return /^[a-zA-Z0-9][a-zA-Z0-9_-]*$/.test(name) && name.length < DNS_NAME_LENGTH_MAX;
}
