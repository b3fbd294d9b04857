import { derContent, derParts } from '../../../io/pki/der.ts';
import { readCertificates } from '../../../io/pki/pem.ts';

/** Tags of a certificate's extensions, and of `keyIdentifier` (RFC 5280 sections 4.1 and 4.2.1.1). */
const EXTENSIONS_TAG = 0xa3;
const KEY_IDENTIFIER_TAG = 0x80;
/** Object identifier 2.5.29.35 in DER. */
const AUTHORITY_KEY_OID = '0603551d23';

/**
 * Returns the name by which a CA knows the first certificate of a chain (RFC 9773 section 4.1).
 * A certificate has none unless it names its issuer's key.
 */
export function certificateId(pem: string): string | undefined {
  const partsOf = (der: Uint8Array | undefined) => (der === undefined ? [] : derParts(der));
  const fields = partsOf(partsOf(readCertificates(pem)[0]?.raw)[0]);
  const [extensions] = partsOf(fields.find(([tag]) => tag === EXTENSIONS_TAG));
  const authority = partsOf(extensions)
    .map(partsOf)
    .find(([oid]) => oid?.toHex() === AUTHORITY_KEY_OID);
  const [value] = partsOf(authority?.at(-1));
  const key = partsOf(value).find(([tag]) => tag === KEY_IDENTIFIER_TAG);
  const [, serial] = fields;
  if (key === undefined || serial === undefined) return undefined;
  return [key, serial]
    .map((der) => derContent(der).toBase64({ alphabet: 'base64url', omitPadding: true }))
    .join('.');
}
