import type { NodeIdentity } from './node-identity.ts';
import type { OwnBundle, SiteCertificate } from './site-certificate.ts';

/** Root CA certificate and its private key, both in PEM. The key is secret. */
export interface RootAuthority {
  readonly certificate: string;
  readonly key: string;
}

/** Node's certificate signing request, with the identity and validity that the manager grants. */
export interface CertificateOrder {
  /** PKCS #10 request in PEM. Only its public key is used; its subject is ignored. */
  readonly request: string;
  readonly identity: NodeIdentity;
  /** Validity period of the certificate to issue, in milliseconds since the Unix epoch. */
  readonly notBeforeMs: number;
  readonly notAfterMs: number;
}

/** Fields of a certificate that managers use. */
export interface CertificateFacts {
  /** Validity period of the certificate, in milliseconds since the Unix epoch. */
  readonly notBeforeMs: number;
  readonly notAfterMs: number;
  /** SHA-256 of the certificate's DER encoding (32 bytes). */
  readonly digest: Uint8Array;
  /** DER of the subject's name, in base64 (Docker `TLSInfo.CertIssuerSubject`). */
  readonly subject: string;
  /** DER of the SubjectPublicKeyInfo, in base64 (Docker `TLSInfo.CertIssuerPublicKey`). */
  readonly publicKey: string;
}

/** Creates and parses certificates, so that the managers' issuing policy needs no X.509 code. */
export interface CertificateMaker {
  /** Creates a root CA: ECDSA P-256, 20 years, CN `swarm-ca` (swarmkit `ca/certificates.go`). */
  newRoot(nowMs: number): Promise<RootAuthority>;
  /** Creates a server's self-signed certificate for no real name, followed by its key, in PEM. */
  newPlaceholder(nowMs: number): Promise<string>;
  /** Returns a certificate in PEM. Throws if the request is malformed or not signed by its key. */
  issue(order: CertificateOrder, issuer: RootAuthority): Promise<string>;
  /** Signs a new root's subject and key, so that nodes that trust `by` accept what it issues. */
  crossSign(root: RootAuthority, by: RootAuthority): Promise<string>;
  /** @throws {Error} if `certificate` is not a PEM certificate */
  read(certificate: string): CertificateFacts;
  /** @throws {RangeError} unless the bytes of a secret have a chain and key that clients accept */
  readOwn(bytes: string): OwnBundle;
  /** @throws {RangeError} unless `pem` has a site's certificate chain and its key */
  readSite(pem: string): SiteCertificate;
  /** @throws {Error} if `root` cannot sign certificates, or its key does not match */
  check(root: RootAuthority): void;
  /** Returns a PKCS #10 request for one host name, in PEM. `key` is an EC key in PEM. */
  requestSite(key: string, host: string): string;
  /** Converts an EC key in PEM to the form `EC PRIVATE KEY` (RFC 5915). */
  toSec1(key: string): string;
}
