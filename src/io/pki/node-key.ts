import { createPublicKey, generateKeyPair, type KeyObject, sign } from 'node:crypto';
import { promisify } from 'node:util';
import { operationFailed } from '../../core/coded-error.ts';
import {
  DER_BIT_STRING,
  DER_CONTEXT_0,
  DER_INTEGER,
  DER_SEQUENCE,
  derParts,
  encodeDer,
} from './der.ts';
import { readCertificates, toPem } from './pem.ts';
import type { TlsIdentity } from './tls-identity.ts';

/** AlgorithmIdentifier of ecdsa-with-SHA256 (RFC 5758 3.2). */
const ECDSA_WITH_SHA256 = Buffer.from('300a06082a8648ce3d040302', 'hex');

/** A node's new private key and its certificate signing request, both in PEM. The key is secret. */
export interface CertificateRequest {
  /** ECDSA P-256 private key in PKCS #8. */
  readonly key: string;
  /** Certificate signing request in PKCS #10. */
  readonly request: string;
}

/**
 * Generates a node's private key and a certificate signing request (CSR). The CSR has no subject,
 * because the issuing manager fills in the node's identity. The CSR is encoded by hand, so that
 * agents need no X.509 library.
 */
export async function newCertificateRequest(): Promise<CertificateRequest> {
  const { privateKey } = await promisify(generateKeyPair)('ec', { namedCurve: 'P-256' });
  return {
    key: privateKey.export({ type: 'pkcs8', format: 'pem' }).toString(),
    request: signRequest(privateKey, [], []),
  };
}

/** Returns the CSR of an EC key in PEM. The parts of the subject and the attributes are DER. */
export function signRequest(
  privateKey: KeyObject,
  subject: readonly Uint8Array[],
  attributes: readonly Uint8Array[],
): string {
  const info = encodeDer(
    DER_SEQUENCE, // This DER sequence is the CSR's CertificationRequestInfo (RFC 2986 4.1).
    encodeDer(DER_INTEGER, Buffer.of(0)),
    encodeDer(DER_SEQUENCE, ...subject),
    createPublicKey(privateKey).export({ type: 'spki', format: 'der' }),
    encodeDer(DER_CONTEXT_0, ...attributes),
  );
  const signature = sign('sha256', info, privateKey);
  const request = encodeDer(
    DER_SEQUENCE,
    info,
    ECDSA_WITH_SHA256,
    encodeDer(DER_BIT_STRING, Buffer.of(0), signature),
  );
  return toPem('CERTIFICATE REQUEST', request);
}

/** Subject and public key, both as base64-encoded DER (Docker `TLSInfo`). */
export interface Issuer {
  readonly subject: string;
  readonly publicKey: string;
}

/** Throws if the issuer of a host's certificate is neither in its chain nor among its roots. */
export function issuerOf({
  certificate,
  trust,
}: Pick<TlsIdentity, 'certificate' | 'trust'>): Issuer {
  const [own, ...others] = readCertificates(`${certificate}\n${trust}`);
  const issuer = others.find(({ publicKey }) => own?.verify(publicKey) === true);
  if (own === undefined || issuer === undefined) {
    throw operationFailed('Cannot identify the issuer: the issuing CA certificate is missing');
  }
  const [statement = own.raw] = derParts(own.raw);
  const [, , , subject = statement] = derParts(statement); // Take the issuer name from the TBSCertificate (RFC 5280 4.1).
  return {
    subject: Buffer.from(subject).toString('base64'),
    publicKey: issuer.publicKey.export({ type: 'spki', format: 'der' }).toString('base64'),
  };
}
