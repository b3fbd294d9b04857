import type { RegistryAuthChange } from '../objects/registry-auths.ts';
import { malformed } from '../spec/manager-error.ts';

const HEADER = 'X-Registry-Auth';
/** More than any registry's token takes. */
const LENGTH_MAX = 32_768;
/** The alphabet of URLs (RFC 4648 section 5), as the docker CLI writes it, and the usual one. */
const BASE64 = /^[A-Za-z0-9_+/-]+={0,2}$/;

/**
 * Reads the credentials that a request has for the registry of an image. Messages do not repeat them.
 *
 * @param header - Of `X-Registry-Auth`: JSON in base64.
 * @param source - Of `registryAuthFrom`: what is used if the request has none.
 * @throws {ManagerError} MALFORMED
 */
export function readRegistryAuth(header = '', source = ''): RegistryAuthChange {
  if (!['', 'spec', 'previous-spec'].includes(source)) {
    throw malformed(
      `unsupported registryAuthFrom value ${source}: expected "spec" or "previous-spec"`,
      'registryAuthFrom',
    );
  }
  if (header === '') {
    return { kind: 'kept', from: source === 'previous-spec' ? 'previous' : 'current' };
  }
  const fields = fieldsOf(header);
  if (fields === undefined) {
    throw malformed(`invalid ${HEADER} header: expected a JSON object in URL-safe base64`, HEADER);
  }
  // What a client sends that was told to send credentials, and has none.
  const isEmpty = Object.values(fields).every((value) => value === '' || value === null);
  return { kind: 'given', value: isEmpty ? undefined : header };
}

function fieldsOf(header: string): object | undefined {
  if (header.length > LENGTH_MAX || !BASE64.test(header)) return undefined;
  try {
    const text = atob(header.replaceAll('-', '+').replaceAll('_', '/'));
    const value: unknown = JSON.parse(text);
    return typeof value === 'object' && value !== null && !Array.isArray(value) ? value : undefined;
  } catch {
    return undefined; // The errors of both quote what they have read.
  }
}
