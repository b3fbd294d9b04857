import { createPrivateKey, type KeyObject, type X509Certificate } from 'node:crypto';
import type { SiteCertificate } from '../../protocol/pki/site-certificate.ts';
import { readCertificates, toPem } from './pem.ts';

/** Maximum size of a bundle, which must fit into one of HAProxy's buffers of 16 KiB. */
const BUNDLE_BYTES_MAX = 15_000;
/** Size below which OpenSSL's security level 2 refuses a key. */
const RSA_BITS_MIN = 2_048;
const KEY_PATTERN = /-----BEGIN ([A-Z]+ )?PRIVATE KEY-----[^-]+-----END \1PRIVATE KEY-----/g;
const ENCRYPTED_PATTERN = /BEGIN ENCRYPTED PRIVATE KEY|Proc-Type: *4,ENCRYPTED/;

export interface SiteBundle {
  readonly facts: SiteCertificate;
  /** The site's certificate, the others and the key, in this order and without other text. */
  readonly pem: string;
}

/**
 * Reads a site's certificate chain and key from PEM blocks in any order.
 *
 * @throws {RangeError} with what was found and what was expected. It never quotes the text.
 */
export function readSiteBundle(text: string): SiteBundle {
  const certificates = certificatesIn(text);
  const key = keyIn(text);
  const { modulusLength = RSA_BITS_MIN } = key.asymmetricKeyDetails ?? {};
  if (modulusLength < RSA_BITS_MIN) {
    throw new RangeError(`its key has ${modulusLength} bits, expected at least ${RSA_BITS_MIN}`);
  }
  const leaf = certificates.find((certificate) => certificate.checkPrivateKey(key));
  if (leaf === undefined) {
    throw new RangeError("its key matches no certificate, expected the certificate's own key");
  }
  // Node.js escapes a comma within a name.
  const names = (leaf.subjectAltName ?? '')
    .split(', ')
    .flatMap((name) => /^DNS:([\w*.-]+)$/.exec(name)?.[1]?.toLowerCase() ?? []);
  if (names.length === 0) {
    throw new RangeError('its certificate names no host, expected a DNS name in subjectAltName');
  }
  const chain = [leaf, ...certificates.filter((certificate) => certificate !== leaf)];
  const pem =
    chain.map(({ raw }) => toPem('CERTIFICATE', raw)).join('') +
    key.export({ type: 'pkcs8', format: 'pem' });
  if (pem.length > BUNDLE_BYTES_MAX) {
    throw new RangeError(
      `its certificates and key have ${pem.length} bytes, expected ${BUNDLE_BYTES_MAX} at most`,
    );
  }
  const notBeforeMs = leaf.validFromDate.getTime();
  return { facts: { names, notBeforeMs, notAfterMs: leaf.validToDate.getTime() }, pem };
}

function certificatesIn(text: string): X509Certificate[] {
  let certificates: X509Certificate[];
  try {
    certificates = readCertificates(text);
  } catch (cause) {
    throw new RangeError('a certificate is malformed, expected X.509 in PEM', { cause });
  }
  if (certificates.length > 0) return certificates;
  throw new RangeError('it has no certificate, expected a chain and its key in PEM');
}

function keyIn(text: string): KeyObject {
  if (ENCRYPTED_PATTERN.test(text)) {
    throw new RangeError('its key is encrypted, expected one without a passphrase');
  }
  const [key, ...others] = text.match(KEY_PATTERN) ?? [];
  if (key === undefined || others.length > 0) {
    const found = key === undefined ? 'no private key' : 'several private keys';
    throw new RangeError(`it has ${found}, expected a chain and its key in PEM`);
  }
  try {
    return createPrivateKey(key);
  } catch (cause) {
    throw new RangeError('its key is malformed, expected a private key in PEM', { cause });
  }
}
