import { readOwnBundle } from '../../../src/io/pki/own-bundle.ts';
import { readSiteBundle } from '../../../src/io/pki/site-bundle.ts';
import { sha256 } from '../../../src/io/system.ts';
import type { CertificateMaker, RootAuthority } from '../../../src/protocol/pki/authority.ts';

/** Content of a certificate that {@link FAKE_CERTIFICATES} issues. */
export interface FakeCertificate {
  /** Subject name. A node's subject has the form `cluster/role/node`. */
  readonly subject: string;
  readonly publicKey: string;
  /** Public key of the signer. */
  readonly issuer: string;
  readonly notBeforeMs: number;
  readonly notAfterMs: number;
}

let roots = 0;

function write(certificate: FakeCertificate): string {
  return `FAKE ${JSON.stringify(certificate)}`;
}

function read(text: string): FakeCertificate {
  const [, json] = /^FAKE (\{.*\})/.exec(text) ?? [];
  if (json === undefined) throw new Error('Cannot read a certificate: expected one in PEM');
  return JSON.parse(json);
}

/**
 * Creates a fake root CA, such as an operator might supply.
 *
 * @param lifeMs - Validity period, starting at `nowMs`.
 */
export function fakeRoot(key: string, nowMs: number, lifeMs = 1e12): RootAuthority {
  const publicKey = `of ${key}`;
  const times = { notBeforeMs: nowMs, notAfterMs: nowMs + lifeMs };
  return {
    certificate: write({ subject: 'swarm-ca', publicKey, issuer: publicKey, ...times }),
    key,
  };
}

/** Parses a chain of fake certificates. The node's own certificate comes first. */
export function fakeChain(text: string): readonly FakeCertificate[] {
  return text.split('\n').map(read);
}

/**
 * Certificate maker that issues unsigned JSON certificates, for managers with simulated
 * connections.
 */
export const FAKE_CERTIFICATES: CertificateMaker = {
  readOwn: readOwnBundle,
  readSite: (pem) => readSiteBundle(pem).facts,
  newPlaceholder: async () => 'FAKE placeholder',
  newRoot: async (nowMs) => {
    roots += 1;
    return fakeRoot(`root ${roots}`, nowMs);
  },
  issue: async ({ request, identity, notBeforeMs, notAfterMs }, issuer) => {
    if (!request.startsWith('request ')) throw new Error('malformed certificate request');
    const subject = `${identity.clusterId}/${identity.role}/${identity.nodeId}`;
    const publicKey = request.slice('request '.length);
    return write({ subject, publicKey, issuer: `of ${issuer.key}`, notBeforeMs, notAfterMs });
  },
  crossSign: async ({ certificate }, by) => write({ ...read(certificate), issuer: `of ${by.key}` }),
  read: (text) => ({ ...read(text), digest: sha256(new TextEncoder().encode(text)) }),
  check: ({ certificate, key }) => {
    if (!certificate.startsWith('FAKE ')) throw new Error('no valid root CA certificates found');
    if (read(certificate).publicKey !== `of ${key}`) throw new Error('certificate key mismatch');
  },
  requestSite: (_, host) => `request ${host}`,
  toSec1: (key) => key,
};
