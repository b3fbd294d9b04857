import type { X509Certificate } from 'node:crypto';
import type { TLSSocket } from 'node:tls';
import { identityOf, type Peer } from '../../pki/node-identity.ts';
import { readCertificates } from './pem.ts';

/** A node's certificate is followed by a bridge between two roots at most; no more is looked at. */
const INTERMEDIATES_MAX = 3;
/**
 * The trusted root is signed by one that is not known here. That is no fault, and clients are told so by
 * `allowPartialTrustChain`, which servers of Node do not have. OpenSSL finds all other faults after this one.
 */
const ROOT_HAS_ISSUER = 'UNABLE_TO_GET_ISSUER_CERT';

/**
 * Who is at the other end of a connection to a server with `tlsServerOptions`, once it is secure.
 *
 * @param trust - The server's: PEM of one or more roots.
 */
export function peerOf(socket: TLSSocket, trust: string): Peer {
  const certificate = socket.getPeerX509Certificate();
  if (certificate === undefined) return { kind: 'none' };
  const identity = identityOf(certificate.toLegacyObject().subject ?? {});
  if (!socket.authorized) {
    // Of several faults OpenSSL tells the last: what has expired may be anybody's, too.
    if (!isVouchedFor(certificate, trust)) return refused(strangerReason(certificate));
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

function strangerReason(certificate: X509Certificate): string {
  if (isSignedBy(certificate, certificate)) return 'the certificate is self-signed';
  return `the certificate is signed by an unknown authority: ${nameText(certificate.issuer)}`;
}

/** What is wrong with the time at which it is shown. */
function dateReason({ validFromDate, validToDate }: X509Certificate): string | undefined {
  const now = new Date();
  if (now > validToDate) return `the certificate has expired: ${validToDate.toISOString()}`;
  if (now < validFromDate)
    return `the certificate is not valid yet: ${validFromDate.toISOString()}`;
  return undefined;
}

/** Whether signatures lead from a certificate to a root, by those that came with it and whatever their dates. */
function isVouchedFor(certificate: X509Certificate, trust: string): boolean {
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
    return false; // a key of a kind that OpenSSL does not know
  }
}

/** A distinguished name on one line; a certificate may have none. */
function nameText(name: string | undefined): string {
  return name === undefined || name === '' ? 'nobody' : name.replaceAll('\n', ', ');
}

/** The result of a handshake, and the conditions under which the result holds. */
interface Verified {
  readonly peer: Peer;
  readonly trust: string;
  readonly expiresAtMs: number;
  isUsed: boolean;
}

/** The peers of a server's connections. A persistent connection can outlive its certificate and the trusted roots. */
export class ConnectionPeers {
  /** PEM of the roots that the server trusts now. */
  trust: string;
  readonly #verified = new WeakMap<TLSSocket, Verified>();

  constructor(trust: string) {
    this.trust = trust;
  }

  /** Returns the peer of a secure connection. Reads its certificate once. */
  of(socket: TLSSocket): Peer {
    return this.#verify(socket).peer;
  }

  /** Notes a request. @returns false if the client must send the request after a new handshake */
  admit(socket: TLSSocket): boolean {
    const verified = this.#verify(socket);
    const { isUsed, trust, expiresAtMs } = verified;
    verified.isUsed = true;
    return !isUsed || (trust === this.trust && Date.now() <= expiresAtMs);
  }

  #verify(socket: TLSSocket): Verified {
    const verified = this.#verified.get(socket) ?? {
      peer: peerOf(socket, this.trust),
      trust: this.trust,
      expiresAtMs: socket.getPeerX509Certificate()?.validToDate.getTime() ?? 0,
      isUsed: false,
    };
    this.#verified.set(socket, verified);
    return verified;
  }
}
