import type { Labels } from '../core/docker-api.ts';

/** Whose an object is: the name of its stack (docker/cli `compose/convert`). */
export const NAMESPACE_LABEL = 'com.docker.stack.namespace';
/** The image as the file has it: what the manager keeps may name a digest. */
export const IMAGE_LABEL = 'com.docker.stack.image';
/** The label by which a service asks for a runtime. */
export const RUNTIME_LABEL = 'weft.runtime';

/** Names of services and networks: what DNS can carry, as the manager has them. */
const DNS_NAME = /^[a-zA-Z0-9](?:[a-zA-Z0-9_-]*[a-zA-Z0-9])?$/;
const DNS_NAME_LENGTH_MAX = 63;
/** Names of secrets and configs (swarmkit `api/validation`, `controlapi/secret.go`). */
const DATA_NAME = /^[a-zA-Z0-9]+(?:[a-zA-Z0-9-_.]*[a-zA-Z0-9])?$/;
const DATA_NAME_LENGTH_MAX = 64;

/** The name of an object of a stack: `front_web`. */
export function scopedName(stack: string, name: string): string {
  return `${stack}_${name}`;
}

/** `labels`, and whose the object is. */
export function stackLabels(stack: string, labels: Labels): Labels {
  return { ...labels, [NAMESPACE_LABEL]: stack };
}

/** What is wrong with the name of a service or network; undefined if nothing is. */
export function dnsNameProblem(name: string): string | undefined {
  if (name.length > DNS_NAME_LENGTH_MAX) {
    return `the name ${name} is too long: expected ${DNS_NAME_LENGTH_MAX} characters at most`;
  }
  return DNS_NAME.test(name)
    ? undefined
    : `${JSON.stringify(name)} is no name: expected letters, digits, "-" and "_"`;
}

/** What is wrong with the name of a secret or config; undefined if nothing is. */
export function dataNameProblem(name: string): string | undefined {
  if (name.length > DATA_NAME_LENGTH_MAX) {
    return `the name ${name} is too long: expected ${DATA_NAME_LENGTH_MAX} characters at most`;
  }
  return DATA_NAME.test(name)
    ? undefined
    : `${JSON.stringify(name)} is no name: expected letters, digits, "-", "_" and "."`;
}

/** Whether `name` can be that of a stack, the first part of all names in it. */
export function isStackName(name: string): boolean {
  return /^[a-zA-Z0-9][a-zA-Z0-9_-]*$/.test(name) && name.length < DNS_NAME_LENGTH_MAX;
}
