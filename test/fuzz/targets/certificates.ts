// Fuzz targets for certificates from operators and for certificate requests from joining hosts.

import { createPublicKey, X509Certificate } from 'node:crypto';
import { certificateMaker } from '../../../src/io/pki/certificate-maker.ts';
import { readRequest } from '../../../src/io/pki/certificate-signing.ts';
import { toPem } from '../../../src/io/pki/pem.ts';
import { identityOf } from '../../../src/protocol/pki/node-identity.ts';
import { bytesOf, type FuzzTarget, require } from '../target.ts';

const MAKER = certificateMaker();
const SPKI = { type: 'spki', format: 'der', encoding: 'base64' } as const;

/** Valid certificate of a worker node, as base64 DER. */
const CERTIFICATE = `
MIIB7DCCAZKgAwIBAgIQfyUor9gZhN0zBN/cqiWS5zAKBggqhkjOPQQDAjATMREw
DwYDVQQDEwhzd2FybS1jYTAeFw0yNjEyMTgxNDM4MDlaFw0yNjEyMTgxNjM4MDla
MDoxETAPBgNVBAoTCGNsdXN0ZXIxMRUwEwYDVQQLEwxzd2FybS13b3JrZXIxDjAM
BgNVBAMTBW5vZGUxMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEbilDaqGjaTv/
U15Vt7PObQ8UncfZ9TE1R+ss8kd90jGKyfgjbksoronlr8GZP/elcylFBUT2E0qA
w4L0/xj4caOBoDCBnTAMBgNVHRMBAf8EAjAAMA4GA1UdDwEB/wQEAwIFoDAdBgNV
HSUEFjAUBggrBgEFBQcDAQYIKwYBBQUHAwIwHgYDVR0RBBcwFYIMc3dhcm0td29y
a2VyggVub2RlMTAdBgNVHQ4EFgQUzbCUp4jXmpkJUsgnoONm+zVrVtcwHwYDVR0j
BBgwFoAUmc0IV/zQPQk/6AVAbuBr3QwYA9gwCgYIKoZIzj0EAwIDSAAwRQIgJV+6
1UrdSK5eGOPjNaQCkKwSBa2B/adqCyYud3lwmmICIQCYMmBg0RAqdp9Hv5DE//vO
7nkN0eMo3QzDJ6N76m3ZGQ==`;
/** Valid certificate request for a P-256 key with an empty subject, as base64 DER. */
const REQUEST = `
MIG7MGICAQAwADBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABK2pjyzAT1H4uO05
auHcpPfRm0E+Vx3KSs0nCZLLq33ky10cT/Ou6V5T5tv/WdzlXbGrX0rETzMsiGSC
57TBJWagADAKBggqhkjOPQQDAgNJADBGAiEA29cpZeTmYr8k6bWnEKeUAG/i/08O
xTgu5xpn1nxuh8MCIQCrFaMMExpoolKN6RWE0io3G+aXajZWjSZipeG+12rZ6Q==`;

/**
 * Target for the certificate reader. If OpenSSL and weft both accept a certificate, they must find
 * the same public key.
 */
export const certificates: FuzzTarget = {
  name: 'certificates',
  bytesMax: 1_000,
  dictionary: [Uint8Array.of(0x30, 0x80), Uint8Array.of(0, 0), bytesOf('swarm-manager')],
  seeds: () => [Buffer.from(CERTIFICATE, 'base64')],
  run(input) {
    const pem = toPem('CERTIFICATE', input);
    const certificate = attempt(() => new X509Certificate(pem));
    if (certificate === undefined) return { kind: 'refused', detail: '' };
    const facts = attempt(() => MAKER.read(pem), 'Cannot read a certificate: ');
    if (facts === undefined) return { kind: 'unfit', detail: '' };
    const identity = identityOf(certificate.toLegacyObject().subject ?? {});
    const known = attempt(() => certificate.publicKey);
    const read = attempt(() => createPublicKey({ key: facts.publicKey, ...SPKI }));
    require(known === undefined ||
      read?.equals(known) === true, 'the public key matches the key that OpenSSL found');
    return { kind: identity?.role ?? 'nobody', detail: JSON.stringify({ ...facts, identity }) };
  },
};

/**
 * Target for the certificate request reader. The reader must return a key or throw a user-facing
 * error.
 */
export const certificateRequests: FuzzTarget = {
  name: 'certificate-requests',
  bytesMax: 1_000,
  dictionary: [Uint8Array.of(0x30, 0x80), Uint8Array.of(0, 0)],
  seeds: () => [Buffer.from(REQUEST, 'base64')],
  run(input) {
    try {
      const { key } = readRequest(toPem('CERTIFICATE REQUEST', input));
      return {
        kind: key.asymmetricKeyType ?? 'none',
        detail: key.export({ type: 'spki', format: 'pem' }).toString(),
      };
    } catch (error) {
      const { message } = error as Error;
      require(message.startsWith('Cannot issue a certificate: '), message);
      return { kind: 'refused', detail: message };
    }
  },
};

/**
 * Returns the result of `read`, or undefined if `read` throws. If `prefix` is given, the error
 * message must start with `prefix`.
 */
function attempt<Value>(read: () => Value, prefix?: string): Value | undefined {
  try {
    return read();
  } catch (error) {
    const { message } = error as Error;
    require(prefix === undefined || message.startsWith(prefix), message);
    return undefined;
  }
}
