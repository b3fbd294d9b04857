import { generateKeyPair, sign } from 'node:crypto';
import { promisify } from 'node:util';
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

/** A node's new private key, and its request for a certificate. PEM both; the key is secret. */
export interface CertificateRequest {
  /** PKCS #8, ECDSA P-256. */
  readonly key: string;
  /** PKCS #10. */
  readonly request: string;
}

/**
 * Makes a key and the request for its certificate. The request has no subject: whoever issues the certificate knows
 * who asks. It is written by hand, as it is all that an agent needs of X.509 beyond what Node has.
 */
export async function newCertificateRequest(): Promise<CertificateRequest> {
  const { publicKey, privateKey } = await promisify(generateKeyPair)('ec', { namedCurve: 'P-256' });
  const noSubject = encodeDer(DER_SEQUENCE);
  const noAttributes = encodeDer(DER_CONTEXT_0);
  const info = encodeDer(
    DER_SEQUENCE, // CertificationRequestInfo (RFC 2986 4.1)
    encodeDer(DER_INTEGER, Buffer.of(0)),
    noSubject,
    publicKey.export({ type: 'spki', format: 'der' }),
    noAttributes,
  );
  const signature = sign('sha256', info, privateKey);
  const request = encodeDer(
    DER_SEQUENCE,
    info,
    ECDSA_WITH_SHA256,
    encodeDer(DER_BIT_STRING, Buffer.of(0), signature),
  );
  return {
    key: privateKey.export({ type: 'pkcs8', format: 'pem' }).toString(),
    request: toPem('CERTIFICATE REQUEST', request),
  };
}

/** Who has signed a certificate: DER in base64, both (Docker `TLSInfo`). */
export interface Issuer {
  readonly subject: string;
  readonly publicKey: string;
}

/**
 * Who has signed a host's own certificate.
 *
 * @throws {Error} if none of the certificates that it holds has
 */
export function issuerOf({
  certificate,
  trust,
}: Pick<TlsIdentity, 'certificate' | 'trust'>): Issuer {
  const [own, ...others] = readCertificates(`${certificate}\n${trust}`);
  const issuer = others.find(({ publicKey }) => own?.verify(publicKey) === true);
  if (own === undefined || issuer === undefined) {
    throw new Error('Cannot tell who has signed the certificate: its issuer is missing');
  }
  const [statement = own.raw] = derParts(own.raw);
  const [, , , subject = statement] = derParts(statement); // TBSCertificate (RFC 5280 4.1)
  return {
    subject: Buffer.from(subject).toString('base64'),
    publicKey: issuer.publicKey.export({ type: 'spki', format: 'der' }).toString('base64'),
  };
}
