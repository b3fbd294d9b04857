// Judges a certificate that a user brings, as a client will see it.

import type { KeyObject, X509Certificate } from 'node:crypto';
import { rootCertificates } from 'node:tls';
import type { OwnBundle } from '../../protocol/pki/site-certificate.ts';
import { readCertificates } from './pem.ts';
import { hasIssued, readSiteBundle, type SiteBundle } from './site-bundle.ts';

/** OpenSSL's names of the keys that all clients accept: RSA, P-256 and P-384. */
const COMMON_KEYS = ['rsa', 'prime256v1', 'secp384r1'];
/** Keys that programs such as curl accept, but Chromium does not. */
const RARE_KEYS = ['secp521r1', 'ed25519', 'ed448', 'rsa-pss'];
const BROKEN_HASH_PATTERN = /md[245]|sha1/i;
/** OIDs of the purpose serverAuth and the extension keyUsage (RFC 5280 4.2.1.12, 4.2.1.3). */
const SERVER_AUTH = '1.3.6.1.5.5.7.3.1';
const KEY_USAGE = '2.5.29.15';
/** First bit of keyUsage, which follows the tag, the length and the number of unused bits. */
const DIGITAL_SIGNATURE = { byte: 3, mask: 0x80 } as const;
/** OID of the timestamps of Certificate Transparency (RFC 6962 3.3), which public CAs add. */
const PUBLIC_LOGS = '1.3.6.1.4.1.11129.2.4.2';
const ISSUER_LENGTH_MAX = 80;

/** Certificate with a field that the types of Node.js lack. */
type WithExtensions = X509Certificate & {
  readonly extensions?: readonly { readonly oid: string; readonly value: Uint8Array }[];
};

/**
 * Reads a new secret like {@link readSiteBundle}, and also refuses what no client accepts.
 *
 * @param bytes - Data of the secret, with one character per byte.
 * @throws {RangeError} with what was found and what was expected
 */
export function readOwnBundle(bytes: string): OwnBundle {
  const { facts, pem, chain, isPlainPem } = readSiteBundle(bytes);
  const [leaf] = chain;
  const key = keyName(leaf.publicKey);
  const isRare = RARE_KEYS.includes(key);
  if (!isRare && !COMMON_KEYS.includes(key)) {
    throw new RangeError(`clients refuse its key of type ${key}, expected RSA, P-256 or P-384`);
  }
  checkUse(leaf);
  const missingIssuer = missingIssuerOf(chain);
  const certificate = {
    ...facts,
    ...(pem !== bytes && { data: btoa(pem) }),
    ...(missingIssuer !== undefined && { missingIssuer }),
    ...(isRare && { rareKey: key }),
  };
  return { certificate, isPlainPem };
}

function keyName({ asymmetricKeyDetails, asymmetricKeyType }: KeyObject): string {
  return asymmetricKeyDetails?.namedCurve ?? asymmetricKeyType ?? 'unknown';
}

function checkUse(leaf: X509Certificate): void {
  // Node.js gives the extended key usage this name.
  const { keyUsage: purposes = [SERVER_AUTH], signatureAlgorithm = '' } = leaf;
  if (!purposes.includes(SERVER_AUTH)) {
    throw new RangeError(
      'its certificate is not for servers, expected serverAuth in extendedKeyUsage',
    );
  }
  const usage = extensionOf(leaf, KEY_USAGE);
  if (usage !== undefined && !((usage[DIGITAL_SIGNATURE.byte] ?? 0) & DIGITAL_SIGNATURE.mask)) {
    throw new RangeError('its key may not sign handshakes, expected digitalSignature in keyUsage');
  }
  // No client checks the signature of a certificate that it trusts directly.
  if (BROKEN_HASH_PATTERN.test(signatureAlgorithm) && !isSelfSigned(leaf)) {
    throw new RangeError(
      `its certificate is signed by ${signatureAlgorithm}, expected SHA-256 or a stronger hash`,
    );
  }
}

/**
 * Names the issuer at which the chain ends too early. The chain of a public CA must reach a public
 * root. A private CA's root is unknown, so any issuer of the leaf may be the last one.
 */
function missingIssuerOf(chain: SiteBundle['chain']): string | undefined {
  const [leaf] = chain;
  const isPublic = extensionOf(leaf, PUBLIC_LOGS) !== undefined;
  if (chain.some(isSelfSigned) || (chain.length > 1 && !isPublic)) return undefined;
  const roots = readCertificates(rootCertificates.join('\n'));
  if (chain.some((one) => roots.some((root) => hasIssued(root, one)))) return undefined;
  const { issuer = '' } = chain.at(-1) ?? leaf;
  const name = /^CN=(.+)$/m.exec(issuer)?.[1] ?? issuer.replaceAll('\n', ', ');
  return name.replaceAll(/[^ -~]/g, '?').slice(0, ISSUER_LENGTH_MAX);
}

/** Compares the names, because OpenSSL takes no certificate without keyCertSign for an issuer. */
function isSelfSigned(certificate: X509Certificate): boolean {
  return certificate.subject === certificate.issuer && certificate.verify(certificate.publicKey);
}

function extensionOf({ extensions }: WithExtensions, oid: string): Uint8Array | undefined {
  return extensions?.find((extension) => extension.oid === oid)?.value;
}
