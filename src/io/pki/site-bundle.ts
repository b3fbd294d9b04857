import { createPrivateKey, type KeyObject, type X509Certificate } from 'node:crypto';
import type { SiteCertificate } from '../../protocol/pki/site-certificate.ts';
import { readCertificates, toPem } from './pem.ts';

/** Maximum size of a bundle, which must fit into one of HAProxy's buffers of 16 KiB. */
const BUNDLE_BYTES_MAX = 15_000;
/** Size below which OpenSSL's security level 2 refuses a key. */
const RSA_BITS_MIN = 2_048;
const BLOCK_PATTERN = /-----BEGIN ([A-Z0-9 ]+)-----([^-]+)-----END \1-----/g;
const KEY_LABEL_PATTERN = /^([A-Z]+ )?PRIVATE KEY$/;
/** Text within a block that is not data: white space, and line ends as a string escapes them. */
const FILLER_PATTERN = /\\+[nrt]|[^A-Za-z0-9+/]/g;
const ENCRYPTED_PATTERN = /BEGIN ENCRYPTED PRIVATE KEY|Proc-Type: *4,ENCRYPTED/;
/** Formats in which CAs and Windows save certificates, each with the command that gives PEM. */
const OTHER_FORMATS: readonly (readonly [pattern: RegExp, name: string, command: string])[] = [
  // biome-ignore lint/suspicious/noControlCharactersInRegex: a sequence that begins with version 3
  [/^0(\x80|\x82..|\x83...)\x02\x01\x03/s, 'PKCS #12 (.pfx)', 'pkcs12 -nodes -legacy'],
  [/^0(\x80|\x82..).\t\*\x86H\x86\xf7/s, 'PKCS #7 (.p7b)', 'pkcs7 -print_certs -inform der'],
  [/-----BEGIN PKCS7-----/, 'PKCS #7 (.p7b)', 'pkcs7 -print_certs'],
  [/(^|-----\s*)0[\x81\x82]/, 'DER', 'x509 -inform der'],
];

export interface SiteBundle {
  readonly facts: SiteCertificate;
  /** The site's certificate, its issuers, any others and the key, in this order and only once. */
  readonly pem: string;
  /** The site's certificate and its issuers, in the order of signing. */
  readonly chain: readonly [leaf: X509Certificate, ...issuers: X509Certificate[]];
  /** False if the text needed more repair than line ends and order. An older weft cannot read it. */
  readonly isPlainPem: boolean;
}

interface Block {
  readonly label: string;
  readonly pem: string;
}

/**
 * Reads a site's certificate chain and key from PEM blocks in any order, with any white space.
 * Nodes read stored secrets with it, so it must accept whatever an earlier weft has accepted.
 *
 * @param text - Text in any encoding that is based on ASCII, or the bytes of UTF-16 as characters.
 * @throws {RangeError} with what was found and what was expected. It never quotes the text.
 */
export function readSiteBundle(text: string): SiteBundle {
  // Without its zero bytes, UTF-16 is ASCII. That also holds for files that `cat` has joined.
  const ascii = text.replaceAll('\0', '');
  const blocks = blocksIn(ascii);
  const certificates = certificatesIn(blocks);
  if (certificates.length === 0) throw new RangeError(describeOtherFormat(text));
  if (ENCRYPTED_PATTERN.test(ascii)) {
    throw new RangeError('its key is encrypted, expected one without a passphrase');
  }
  const key = keyIn(blocks);
  const { modulusLength = RSA_BITS_MIN } = key.asymmetricKeyDetails ?? {};
  if (modulusLength < RSA_BITS_MIN) {
    throw new RangeError(`its key has ${modulusLength} bits, expected at least ${RSA_BITS_MIN}`);
  }
  const leaf = certificates.find((certificate) => certificate.checkPrivateKey(key));
  if (leaf === undefined) {
    throw new RangeError("its key matches no certificate, expected the certificate's own key");
  }
  const facts = factsOf(leaf);
  const keyPem = key.export({ type: 'pkcs8', format: 'pem' });
  const join = (all: Iterable<X509Certificate>): string =>
    Array.from(all, ({ raw }) => toPem('CERTIFICATE', raw)).join('') + keyPem;
  const { length } = join(certificates);
  if (length > BUNDLE_BYTES_MAX) {
    throw new RangeError(
      `its certificates and key have ${length} bytes, expected ${BUNDLE_BYTES_MAX} at most`,
    );
  }
  const chain = chainOf(leaf, certificates);
  const lines = text.replaceAll('\r\n', '\n');
  const isPlainPem = blocks.every(({ pem }) => lines.includes(pem.trimEnd()));
  return { facts, pem: join(new Set([...chain, ...certificates])), chain, isPlainPem };
}

/** Checks whether `issuer` has signed a certificate, and did not expire before that began. */
export function hasIssued(issuer: X509Certificate, certificate: X509Certificate): boolean {
  return (
    certificate.checkIssued(issuer) &&
    issuer.validToDate > certificate.validFromDate &&
    certificate.verify(issuer.publicKey)
  );
}

/** Follows the issuers (RFC 5246 7.4.2). A cross-signed certificate precedes the root of its name. */
function chainOf(leaf: X509Certificate, all: readonly X509Certificate[]): SiteBundle['chain'] {
  const isRoot = (one: X509Certificate): number => Number(one.checkIssued(one));
  const issuers = all.toSorted((a, b) => isRoot(a) - isRoot(b));
  const chain = new Set([leaf]);
  for (const certificate of chain) {
    for (const issuer of issuers) if (hasIssued(issuer, certificate)) chain.add(issuer);
  }
  return [leaf, ...chain.values().drop(1)];
}

function factsOf(leaf: X509Certificate): SiteCertificate {
  // Node.js escapes a comma within a name.
  const names = (leaf.subjectAltName ?? '')
    .split(', ')
    .flatMap((name) => /^DNS:([\w*.-]+)$/.exec(name)?.[1]?.toLowerCase() ?? []);
  if (names.length === 0) {
    throw new RangeError('its certificate names no host, expected a DNS name in subjectAltName');
  }
  const notBeforeMs = leaf.validFromDate.getTime();
  return { names, notBeforeMs, notAfterMs: leaf.validToDate.getTime() };
}

/** Lists the distinct blocks, each written anew. */
function blocksIn(text: string): Block[] {
  const blocks = new Map<string, Block>();
  for (const [, label = '', data = ''] of text.matchAll(BLOCK_PATTERN)) {
    const pem = toPem(label, Buffer.from(data.replaceAll(FILLER_PATTERN, ''), 'base64'));
    blocks.set(pem, { label, pem });
  }
  return [...blocks.values()];
}

function certificatesIn(blocks: readonly Block[]): X509Certificate[] {
  try {
    return blocks.flatMap(({ pem }) => readCertificates(pem));
  } catch (cause) {
    throw new RangeError('a certificate is malformed, expected X.509 in PEM', { cause });
  }
}

function describeOtherFormat(text: string): string {
  const [, name, command] = OTHER_FORMATS.find(([pattern]) => pattern.test(text)) ?? [];
  if (name === undefined) return 'it has no certificate, expected a chain and its key in PEM';
  return `it has the format ${name}, expected a chain and its key in PEM: convert it with "openssl ${command} -in FILE"`;
}

function keyIn(blocks: readonly Block[]): KeyObject {
  const [key, ...others] = blocks.filter(({ label }) => KEY_LABEL_PATTERN.test(label));
  if (key === undefined || others.length > 0) {
    const found = key === undefined ? 'no private key' : 'several private keys';
    throw new RangeError(`it has ${found}, expected a chain and its key in PEM`);
  }
  try {
    return createPrivateKey(key.pem);
  } catch (cause) {
    throw new RangeError('its key is malformed, expected a private key in PEM', { cause });
  }
}
