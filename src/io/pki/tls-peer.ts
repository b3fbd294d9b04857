import type { X509Certificate } from 'node:crypto';
import type { TLSSocket } from 'node:tls';
import { identityOf, type Peer } from '../../protocol/pki/node-identity.ts';
import { readCertificates } from './pem.ts';

/**
 * Maximum number of intermediate certificates to follow in a client's chain. A node needs at most
 * one: the cross-signed new root during a CA rotation.
 */
const INTERMEDIATES_MAX = 3;
/**
 * OpenSSL's error code for a trusted CA whose own issuer is unknown. weft accepts such a CA, so
 * weft ignores this error. Node.js servers have no `allowPartialTrustChain` option for that
 * purpose. Ignoring the error is safe, because OpenSSL reports any other error instead.
 */
const ROOT_HAS_ISSUER = 'UNABLE_TO_GET_ISSUER_CERT';

/** Identifies the client of a server with `tlsServerOptions`. `trust` has its roots in PEM. */
export function peerOf(
  socket: TLSSocket,
  trust: string,
  certificate: X509Certificate | undefined = socket.getPeerX509Certificate(),
): Peer {
  if (certificate === undefined) return { kind: 'none' };
  const identity = identityOf(certificate.toLegacyObject().subject ?? {});
  if (!socket.authorized) {
    // Check the chain again. OpenSSL reports only the last of several errors, so an expired
    // certificate may also be untrusted.
    if (!chainsToRoot(certificate, trust)) return refused(untrustedReason(certificate));
    const reason = dateReason(certificate);
    if (reason !== undefined) return { ...refused(reason), ...(identity && { identity }) };
    const fault = String(socket.authorizationError);
    if (fault !== ROOT_HAS_ISSUER) return refused(`the certificate is unfit: ${fault}`);
  }
  if (identity !== undefined) return { kind: 'node', identity };
  return refused(`the certificate names no node, but ${nameText(certificate.subject)}`);
}

function refused(reason: string): Extract<Peer, { kind: 'refused' }> {
  return { kind: 'refused', reason };
}

function untrustedReason(certificate: X509Certificate): string {
  if (isSignedBy(certificate, certificate)) return 'the certificate is self-signed';
  return `the certificate is signed by an unknown authority: ${nameText(certificate.issuer)}`;
}

/** Returns the reason why a certificate is outside its validity period, if it is. */
function dateReason({ validFromDate, validToDate }: X509Certificate): string | undefined {
  const now = new Date();
  if (now > validToDate) return `the certificate has expired: ${validToDate.toISOString()}`;
  if (now < validFromDate)
    return `the certificate is not valid yet: ${validFromDate.toISOString()}`;
  return undefined;
}

/** Follows the presented intermediates to a trusted root, and ignores validity dates. */
function chainsToRoot(certificate: X509Certificate, trust: string): boolean {
  const roots = readCertificates(trust);
  let last = certificate;
  for (let left = INTERMEDIATES_MAX; ; left -= 1) {
    if (roots.some((root) => isSignedBy(last, root))) return true;
    const next = last.issuerCertificate;
    if (left === 0 || next?.ca !== true || !isSignedBy(last, next)) return false;
    last = next;
  }
}

function isSignedBy(certificate: X509Certificate, issuer: X509Certificate): boolean {
  try {
    return certificate.checkIssued(issuer) && certificate.verify(issuer.publicKey);
  } catch {
    return false; // Verification throws if OpenSSL does not support the key type.
  }
}

/** Formats a distinguished name on one line. A certificate's name may be empty. */
function nameText(name: string | undefined): string {
  return name === undefined || name === '' ? 'nobody' : name.replaceAll('\n', ', ');
}

/** Result of a verification. It holds until the certificate expires or the roots change. */
interface Verified {
  readonly peer: Peer;
  readonly trust: string;
  readonly expiresAtMs: number;
  isUsed: boolean;
}

/**
 * Cache of the verified client identity of each TLS connection. The cache also detects a persistent
 * connection that has outlived its certificate or the trusted roots.
 */
export class ConnectionPeers {
  /** Root CA certificates that the TLS server currently trusts, in PEM. */
  trust: string;
  readonly #verified = new WeakMap<TLSSocket, Verified>();

  constructor(trust: string) {
    this.trust = trust;
  }

  /** Returns the peer of a TLS connection. Verifies the certificate only on the first call. */
  of(socket: TLSSocket): Peer {
    return this.#verify(socket).peer;
  }

  /**
   * Checks whether a connection may carry another request; the first is always allowed. After a
   * change of the roots or the expiry of its certificate, the client must reconnect.
   */
  admit(socket: TLSSocket): boolean {
    const verified = this.#verify(socket);
    const { isUsed, trust, expiresAtMs } = verified;
    verified.isUsed = true;
    return !isUsed || (trust === this.trust && Date.now() <= expiresAtMs);
  }

  #verify(socket: TLSSocket): Verified {
    const known = this.#verified.get(socket);
    if (known !== undefined) return known;
    const certificate = socket.getPeerX509Certificate();
    const verified = {
      peer: peerOf(socket, this.trust, certificate),
      trust: this.trust,
      expiresAtMs: certificate?.validToDate.getTime() ?? 0,
      isUsed: false,
    };
    this.#verified.set(socket, verified);
    return verified;
  }
}
