import { X509Certificate } from 'node:crypto';
import { operationFailed } from '../../core/coded-error.ts';

const CERTIFICATE_PATTERN = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g;
/** Text that OpenSSL prints for an invalid date in a certificate (`ASN1_TIME_print`). */
const MALFORMED_TIME = 'Bad time value';

/** Encodes DER as PEM (RFC 7468). */
export function toPem(label: string, der: Uint8Array): string {
  const lines =
    Buffer.from(der)
      .toString('base64')
      .match(/.{1,64}/g) ?? [];
  return `-----BEGIN ${label}-----\n${lines.join('\n')}\n-----END ${label}-----\n`;
}

/** Parses all certificates in a PEM text, in order. Throws if one is malformed. */
export function readCertificates(pem: string): X509Certificate[] {
  return Array.from(pem.matchAll(CERTIFICATE_PATTERN), ([text]) => readCertificate(text));
}

function readCertificate(pem: string): X509Certificate {
  const certificate = new X509Certificate(pem);
  // For an invalid date, Node.js would return one built from uninitialized memory.
  if ([certificate.validFrom, certificate.validTo].includes(MALFORMED_TIME)) {
    throw operationFailed('Cannot read a certificate: its dates are malformed');
  }
  return certificate;
}
