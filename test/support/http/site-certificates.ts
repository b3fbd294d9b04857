import 'reflect-metadata';
import { generateKeyPairSync, KeyObject } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { isIP } from 'node:net';
import { join } from 'node:path';
import {
  BasicConstraintsExtension,
  type Extension,
  SubjectAlternativeNameExtension,
  X509CertificateGenerator,
} from '@peculiar/x509';
import type { RootAuthority } from '../../../src/protocol/pki/authority.ts';
import type { LabAgent } from '../lab/cluster.ts';
import type { Lab } from '../lab/lab.ts';
import { seededBytes } from '../seed.ts';

const randomBytes = seededBytes();

const DAY_MS = 86_400_000;
const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };
const ISSUER = 'CN=Test CA';
const ROOT_KEYS = await crypto.subtle.generateKey(ALGORITHM, false, ['sign', 'verify']);

/** Root certificate in PEM, with which {@link siteCertificate} signs by default. */
export const SITE_ROOT: string = `${await X509CertificateGenerator.createSelfSigned({
  name: ISSUER,
  keys: ROOT_KEYS,
  signingAlgorithm: ALGORITHM,
  notBefore: new Date(Date.now() - DAY_MS),
  extensions: [new BasicConstraintsExtension(true, undefined, true)],
})}\n`;

export interface TestCertificate {
  readonly certificate: string;
  readonly key: string;
  /** Certificate, its issuer and key in one text. */
  readonly pem: string;
  /** Serial number, as `getPeerCertificate` spells it. */
  readonly serial: string;
}

export interface TestIssuer {
  readonly name: string;
  readonly certificate: string;
  readonly key: CryptoKey;
}

const ROOT: TestIssuer = { name: ISSUER, certificate: SITE_ROOT, key: ROOT_KEYS.privateKey };

/** Creates an intermediate CA, which by default is valid for a year. */
export async function intermediateCa(
  name: string,
  options: {
    readonly issuer?: TestIssuer;
    readonly notAfterMs?: number;
    readonly hash?: string;
  } = {},
): Promise<TestIssuer> {
  const { issuer = ROOT, notAfterMs = Date.now() + 365 * DAY_MS, hash = ALGORITHM.hash } = options;
  const keys = await crypto.subtle.generateKey(ALGORITHM, false, ['sign', 'verify']);
  const certificate = await X509CertificateGenerator.create({
    subject: `CN=${name}`,
    issuer: issuer.name,
    notBefore: new Date(notAfterMs - 730 * DAY_MS),
    notAfter: new Date(notAfterMs),
    publicKey: keys.publicKey,
    signingKey: issuer.key,
    signingAlgorithm: { ...ALGORITHM, hash },
    extensions: [new BasicConstraintsExtension(true, undefined, true)],
  });
  return { name: `CN=${name}`, certificate: `${certificate}\n`, key: keys.privateKey };
}

/** Issues a certificate, which by default has an EC key and is valid for 90 days. */
export async function siteCertificate(
  names: readonly string[],
  options: {
    readonly notBeforeMs?: number;
    readonly notAfterMs?: number;
    readonly hash?: string;
    readonly issuer?: TestIssuer;
    readonly extensions?: readonly Extension[];
    readonly keys?: { readonly publicKey: KeyObject; readonly privateKey: KeyObject };
  } = {},
): Promise<TestCertificate> {
  const { notBeforeMs = Date.now() - DAY_MS, notAfterMs = notBeforeMs + 90 * DAY_MS } = options;
  const { keys = generateKeyPairSync('ec', { namedCurve: 'P-256' }) } = options;
  const { issuer = ROOT, extensions = [] } = options;
  const serial = `1${randomBytes(8).toString('hex').slice(1)}`.toUpperCase();
  const dnsNames = names.map((value) => ({ type: isIP(value) ? 'ip' : 'dns', value }) as const);
  const certificate = `${await X509CertificateGenerator.create({
    serialNumber: serial,
    subject: 'CN=Test site',
    issuer: issuer.name,
    notBefore: new Date(notBeforeMs),
    notAfter: new Date(notAfterMs),
    publicKey: keys.publicKey.export({ type: 'spki', format: 'der' }),
    signingKey: issuer.key,
    signingAlgorithm: { ...ALGORITHM, hash: options.hash ?? ALGORITHM.hash },
    extensions:
      names.length === 0 ? [] : [new SubjectAlternativeNameExtension(dnsNames), ...extensions],
  })}\n`;
  const key = keys.privateKey.export({ type: 'pkcs8', format: 'pem' }).toString();
  return { certificate, key, pem: certificate + issuer.certificate + key, serial };
}

/** Stores a PEM text as a secret that the HTTP proxy uses. */
export async function createCertificateSecret(
  { lab, manager }: { readonly lab: Lab; readonly manager: LabAgent },
  name: string,
  pem: string,
): Promise<string> {
  const file = join(lab.folder, `${name}.pem`);
  writeFileSync(file, pem);
  const label = ['--label', 'weft.certificate=true'];
  return (await manager.weft('secret', 'create', ...label, name, file)).stderr;
}

/** Creates a root CA that is valid for a year from `notBeforeMs`. */
export async function datedRoot(notBeforeMs: number): Promise<RootAuthority> {
  const keys = await crypto.subtle.generateKey(ALGORITHM, true, ['sign', 'verify']);
  const certificate = await X509CertificateGenerator.createSelfSigned({
    name: ISSUER,
    keys,
    signingAlgorithm: ALGORITHM,
    notBefore: new Date(notBeforeMs),
    notAfter: new Date(notBeforeMs + 365 * DAY_MS),
    extensions: [new BasicConstraintsExtension(true, undefined, true)],
  });
  const key = KeyObject.from(keys.privateKey).export({ type: 'pkcs8', format: 'pem' });
  return { certificate: `${certificate}\n`, key: key.toString() };
}
