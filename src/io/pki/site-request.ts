import { createPrivateKey } from 'node:crypto';
import { DER_SEQUENCE, encodeDer } from './der.ts';
import { signRequest } from './node-key.ts';

const DER_OCTET_STRING = 0x04;
const DER_UTF8_STRING = 0x0c;
const DER_SET = 0x31;
/** Tag of `dNSName` in a GeneralName (RFC 5280 4.2.1.6). */
const DER_DNS_NAME = 0x82;
/** Object identifiers, with tag and length (RFC 5280 appendix A, RFC 2985 5.4.2). */
const COMMON_NAME = Buffer.from('0603550403', 'hex');
const SUBJECT_ALT_NAME = Buffer.from('0603551d11', 'hex');
const EXTENSION_REQUEST = Buffer.from('06092a864886f70d01090e', 'hex');
/** Maximum length of a common name (RFC 5280 appendix A). */
const COMMON_NAME_CHARS_MAX = 64;

/** Returns a certificate request for one host name, in PEM. `key` is an EC key in PEM. */
export function siteRequest(key: string, host: string): string {
  const sequence = (...parts: Uint8Array[]) => encodeDer(DER_SEQUENCE, ...parts);
  const name = Buffer.from(host);
  const commonName = encodeDer(DER_SET, sequence(COMMON_NAME, encodeDer(DER_UTF8_STRING, name)));
  const names = encodeDer(DER_OCTET_STRING, sequence(encodeDer(DER_DNS_NAME, name)));
  const extensions = encodeDer(DER_SET, sequence(sequence(SUBJECT_ALT_NAME, names)));
  const subject = host.length <= COMMON_NAME_CHARS_MAX ? [commonName] : [];
  return signRequest(createPrivateKey(key), subject, [sequence(EXTENSION_REQUEST, extensions)]);
}
