// X.509 certificate signing. Only a dedicated worker thread imports this module, because the X.509
// libraries take 28 MB and half a second to load.
import 'reflect-metadata'; // @peculiar/x509 needs the reflect-metadata polyfill loaded first.
import {
  createPrivateKey,
  createPublicKey,
  generateKeyPairSync,
  type KeyObject,
  randomBytes,
} from 'node:crypto';
import {
  AuthorityKeyIdentifierExtension,
  BasicConstraintsExtension,
  ExtendedKeyUsage,
  ExtendedKeyUsageExtension,
  type Extension,
  type JsonName,
  KeyUsageFlags,
  KeyUsagesExtension,
  type Name,
  Pkcs10CertificateRequest,
  PublicKey,
  SubjectAlternativeNameExtension,
  SubjectKeyIdentifierExtension,
  X509Certificate,
  X509CertificateGenerator,
} from '@peculiar/x509';
import { operationFailed } from '../../core/coded-error.ts';
import type { CertificateOrder, RootAuthority } from '../../protocol/pki/authority.ts';
import type { Validity } from '../../protocol/pki/certificate-life.ts';
import { AUTHORITY_NAME, dnsNamesOf, ROLE_UNITS } from '../../protocol/pki/node-identity.ts';
import { requireStrongKey } from './key-rules.ts';
import { readCertificates } from './pem.ts';

const SERIAL_BYTES = 16;
/** Validity period of a root certificate: 20 years of 365 days (swarmkit `ca/certificates.go`). */
const ROOT_LIFE_MS = 20 * 365 * 24 * 60 * 60 * 1_000;
/** Time before which a clock is certainly wrong. */
const EARLIEST_NOW_MS = Date.UTC(2026, 0);

/** Hash algorithm for ECDSA signatures on each elliptic curve, as Go's crypto/x509 chooses it. */
const CURVES: Readonly<Record<string, { readonly namedCurve: string; readonly hash: string }>> = {
  prime256v1: { namedCurve: 'P-256', hash: 'SHA-256' },
  secp384r1: { namedCurve: 'P-384', hash: 'SHA-384' },
  secp521r1: { namedCurve: 'P-521', hash: 'SHA-512' },
};

const SPKI = { type: 'spki', format: 'der' } as const;
/** OIDs of the subject and authority key identifiers (RFC 5280 4.2.1), new in each certificate. */
const KEY_IDENTIFIERS: readonly string[] = ['2.5.29.14', '2.5.29.35'];

interface Party {
  readonly name: Name | JsonName;
  readonly publicKey: PublicKey;
  /** Hexadecimal. All of weft's root CAs have the same name, so only this tells them apart. */
  readonly keyId: string;
}

/** Contents of a certificate, without the issuer. */
interface Statement extends Validity {
  readonly subject: Party;
  readonly extensions: readonly Extension[];
}

/** Creates a self-signed root CA. See {@link CertificateMaker.newRoot}. */
export function newRoot(nowMs: number): Promise<RootAuthority> {
  return selfSigned(AUTHORITY_NAME, nowMs, [
    new BasicConstraintsExtension(true, undefined, true),
    new KeyUsagesExtension(KeyUsageFlags.keyCertSign | KeyUsageFlags.cRLSign, true),
  ]);
}

/** See {@link CertificateMaker.newPlaceholder}. The name is reserved (RFC 2606). */
export function newPlaceholder(nowMs: number): Promise<RootAuthority> {
  const value = 'weft.invalid';
  return selfSigned(value, nowMs, [new SubjectAlternativeNameExtension([{ type: 'dns', value }])]);
}

async function selfSigned(
  name: string,
  nowMs: number,
  extensions: readonly Extension[],
): Promise<RootAuthority> {
  const { publicKey, privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  const self = await partyOf([{ CN: [name] }], publicKey);
  const statement: Statement = {
    subject: self,
    notBeforeMs: 0, // A root outside its dates stops every session, and so its own rotation.
    notAfterMs: Math.max(nowMs, EARLIEST_NOW_MS) + ROOT_LIFE_MS,
    extensions,
  };
  return {
    certificate: await sign(statement, self, privateKey),
    key: privateKey.export({ type: 'pkcs8', format: 'pem' }).toString(),
  };
}

/** Issues a node certificate. See {@link CertificateMaker.issue}. */
export async function issue(order: CertificateOrder, issuer: RootAuthority): Promise<string> {
  const { nodeId, role, clusterId } = order.identity;
  const publicKey = await requestedKey(order.request);
  const name = [{ O: [clusterId] }, { OU: [ROLE_UNITS[role]] }, { CN: [nodeId] }];
  const statement: Statement = {
    subject: await partyOf(name, publicKey),
    notBeforeMs: order.notBeforeMs,
    notAfterMs: order.notAfterMs,
    extensions: [
      new BasicConstraintsExtension(false, undefined, true),
      new KeyUsagesExtension(KeyUsageFlags.digitalSignature | KeyUsageFlags.keyEncipherment, true),
      new ExtendedKeyUsageExtension([ExtendedKeyUsage.serverAuth, ExtendedKeyUsage.clientAuth]),
      new SubjectAlternativeNameExtension(
        dnsNamesOf(order.identity).map((value) => ({ type: 'dns', value })),
      ),
    ],
  };
  const signer = await ownerOf(authorityIn(issuer.certificate));
  return sign(statement, signer, createPrivateKey(issuer.key));
}

/** Keeps the subject, validity and extensions. See {@link CertificateMaker.crossSign}. */
export async function crossSign(root: RootAuthority, by: RootAuthority): Promise<string> {
  const next = authorityIn(root.certificate);
  const signer = authorityIn(by.certificate);
  if (signer.getExtension(BasicConstraintsExtension)?.pathLength === 0) {
    throw operationFailed(
      `Cannot let ${signer.subject} sign ${next.subject}: its certificate allows no authority below it`,
    );
  }
  const statement: Statement = {
    subject: await ownerOf(next),
    notBeforeMs: next.notBefore.getTime(),
    notAfterMs: next.notAfter.getTime(),
    extensions: next.extensions.filter(({ type }) => !KEY_IDENTIFIERS.includes(type)),
  };
  return sign(statement, await ownerOf(signer), createPrivateKey(by.key));
}

/** Parses the first certificate of a CA's PEM text. Throws if there is none. */
function authorityIn(pem: string): X509Certificate {
  const [certificate] = readCertificates(pem);
  if (certificate === undefined)
    throw operationFailed('Cannot sign: the authority has no certificate');
  return new X509Certificate(certificate.raw);
}

/** Returns the key of a PKCS #10 request. Throws if it is malformed, weak or wrongly signed. */
async function requestedKey(request: string): Promise<KeyObject> {
  const { parsed, key } = readRequest(request);
  requireStrongKey(key);
  if (await parsed.verify().catch(() => false)) return key;
  throw operationFailed('Cannot issue a certificate: the request is not signed by its own key');
}

/** Parses a PKCS #10 request without verifying its signature. Throws if it is malformed. */
export function readRequest(request: string): {
  readonly parsed: Pkcs10CertificateRequest;
  readonly key: KeyObject;
} {
  try {
    const parsed = new Pkcs10CertificateRequest(request);
    const key = createPublicKey({ key: Buffer.from(parsed.publicKey.rawData), ...SPKI });
    return { parsed, key };
  } catch (cause) {
    throw operationFailed('Cannot issue a certificate: expected a PKCS #10 request in PEM', {
      cause,
    });
  }
}

async function partyOf(name: JsonName, key: KeyObject): Promise<Party> {
  const publicKey = new PublicKey(key.export(SPKI));
  return { name, publicKey, keyId: await keyIdOf(publicKey) };
}

/** Returns the subject in its encoding, because some verifiers compare names byte by byte. */
async function ownerOf(certificate: X509Certificate): Promise<Party> {
  const { subjectName: name, publicKey } = certificate;
  const stated = certificate.getExtension(SubjectKeyIdentifierExtension);
  return { name, publicKey, keyId: stated?.keyId ?? (await keyIdOf(publicKey)) };
}

async function keyIdOf(publicKey: PublicKey): Promise<string> {
  return Buffer.from(await publicKey.getKeyIdentifier()).toString('hex');
}

async function sign(statement: Statement, by: Party, key: KeyObject): Promise<string> {
  const { subject, notBeforeMs, notAfterMs, extensions } = statement;
  const curve = CURVES[key.asymmetricKeyDetails?.namedCurve ?? ''];
  const algorithm =
    curve === undefined
      ? { name: 'RSASSA-PKCS1-v1_5', hash: 'SHA-256' }
      : { name: 'ECDSA', ...curve };
  const certificate = await X509CertificateGenerator.create({
    serialNumber: newSerial(),
    subject: subject.name,
    issuer: by.name,
    notBefore: new Date(notBeforeMs),
    notAfter: new Date(notAfterMs),
    publicKey: subject.publicKey,
    signingKey: key.toCryptoKey(algorithm, false, ['sign']),
    signingAlgorithm: algorithm,
    extensions: [
      ...extensions,
      new SubjectKeyIdentifierExtension(subject.keyId),
      new AuthorityKeyIdentifierExtension(by.keyId),
    ],
  });
  return `${certificate.toString('pem')}\n`;
}

/** The first two bits are 01, so the random number is positive and always 16 bytes long. */
function newSerial(): string {
  const bytes = randomBytes(SERIAL_BYTES);
  bytes[0] = ((bytes[0] ?? 0) & 0x3f) | 0x40;
  return bytes.toString('hex');
}
