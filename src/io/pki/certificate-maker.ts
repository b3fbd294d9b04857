import { createPrivateKey, type KeyObject, type X509Certificate } from 'node:crypto';
import { operationFailed } from '../../core/coded-error.ts';
import type {
  CertificateFacts,
  CertificateMaker,
  RootAuthority,
} from '../../protocol/pki/authority.ts';
import { sha256 } from '../system.ts';
import { IdleThread } from '../threads/idle-thread.ts';
import { workerUrl } from '../worker-url.ts';
import type {
  CertificateAnswer,
  CertificateTask,
  IssuedCertificate,
} from './certificate-worker.ts';
import { derParts } from './der.ts';
import { requireStrongKey } from './key-rules.ts';
import { readOwnBundle } from './own-bundle.ts';
import { readCertificates } from './pem.ts';
import { readSiteBundle } from './site-bundle.ts';
import { siteRequest } from './site-request.ts';

/** Idle timeout of the thread. Nodes often join in small groups, which reuse it. */
const IDLE_MS = 5_000;
/** OpenSSL's names of the permitted signature algorithms. */
const STRONG_SIGNATURE = /sha(256|384|512)/i;

/** @param idleMs - Idle timeout of the signing thread. */
export function certificateMaker(idleMs?: number): CertificateMaker {
  const thread = new CertificateThread(idleMs);
  return {
    newRoot: async (nowMs) => {
      const { certificate, key = '' } = await thread.perform({ kind: 'root', nowMs });
      return { certificate, key };
    },
    newPlaceholder: async (nowMs) => {
      const { certificate, key = '' } = await thread.perform({ kind: 'placeholder', nowMs });
      return `${certificate}\n${key}`;
    },
    issue: async (order, issuer) =>
      (await thread.perform({ kind: 'issue', order, issuer })).certificate,
    crossSign: async (root, by) =>
      (await thread.perform({ kind: 'cross-sign', root, by })).certificate,
    read: readFacts,
    readOwn: readOwnBundle,
    readSite: (pem) => readSiteBundle(pem).facts,
    check: checkAuthority,
    requestSite: siteRequest,
    toSec1: (key) => privateKey(key).export({ type: 'sec1', format: 'pem' }).toString(),
  };
}

/** Parses the first certificate in a PEM text. */
function readFacts(pem: string): CertificateFacts {
  const [certificate] = readCertificates(pem);
  if (certificate === undefined) {
    throw operationFailed('Cannot read a certificate: expected one in PEM');
  }
  const [statement = certificate.raw] = derParts(certificate.raw);
  // The fields of TBSCertificate are version, serial number, signature, issuer, validity, subject
  // and key (RFC 5280 4.1).
  const [, , , , , subject = statement, publicKey = statement] = derParts(statement);
  return {
    notBeforeMs: certificate.validFromDate.getTime(),
    notAfterMs: certificate.validToDate.getTime(),
    digest: sha256(certificate.raw),
    subject: Buffer.from(subject).toString('base64'),
    publicKey: Buffer.from(publicKey).toString('base64'),
  };
}

/** The error messages match swarmkit's `ca/certificates.go`, except for the date format. */
function checkAuthority({ certificate: pem, key }: RootAuthority): void {
  const certificate = onlyCertificate(pem);
  const { signatureAlgorithm = '', validFromDate, validToDate } = certificate;
  if (!STRONG_SIGNATURE.test(signatureAlgorithm)) {
    throw new Error(`unsupported signature algorithm: ${signatureAlgorithm}`);
  }
  const now = new Date();
  if (now < validFromDate || now > validToDate) {
    const [word, limit] = now < validFromDate ? ['before', validFromDate] : ['after', validToDate];
    throw new Error(
      `error while validating Root CA Certificate: x509: certificate has expired or is not yet valid: current time ${now.toISOString()} is ${word} ${limit.toISOString()}`,
    );
  }
  if (!certificate.ca) throw new Error('certificate not a CA');
  readFacts(pem); // This call rejects a certificate encoded in BER instead of DER.
  requireStrongKey(certificate.publicKey);
  if (!certificate.checkPrivateKey(privateKey(key))) throw new Error('certificate key mismatch');
}

function privateKey(pem: string): KeyObject {
  try {
    return createPrivateKey(pem);
  } catch (cause) {
    throw new Error('malformed private key', { cause });
  }
}

function onlyCertificate(pem: string): X509Certificate {
  const [certificate, ...others] = rootsIn(pem);
  if (certificate === undefined) throw new Error('no valid root CA certificates found');
  if (others.length === 0) return certificate;
  throw new Error('the desired CA certificate cannot contain multiple certificates');
}

function rootsIn(pem: string): readonly X509Certificate[] {
  try {
    return readCertificates(pem);
  } catch (cause) {
    throw new Error('invalid root certificates', { cause });
  }
}

/**
 * Signer of certificates that runs on a worker thread. The X.509 libraries take 28 MB and half a
 * second to load, and most hosts never need them.
 */
class CertificateThread {
  readonly #thread: IdleThread<CertificateTask, CertificateAnswer>;

  constructor(idleMs: number = IDLE_MS) {
    const exited = 'Cannot create a certificate: the signing thread has exited';
    this.#thread = new IdleThread(
      workerUrl(import.meta.url, './certificate-worker'),
      idleMs,
      exited,
    );
  }

  /** @throws {Error} if the certificate cannot be issued */
  async perform(task: CertificateTask): Promise<IssuedCertificate> {
    const answer = await this.#thread.ask(task);
    if ('made' in answer) return answer.made;
    throw operationFailed(answer.message);
  }
}
