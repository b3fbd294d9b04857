import type { NodeRole } from '../../core/docker-api.ts';
import type { CertificateMaker, RootAuthority } from '../../pki/authority.ts';
import type { NodeIdentity } from '../../pki/node-identity.ts';
import { ManagerError } from '../../protocol/http/manager-error.ts';
import type {
  CertificateAssignment,
  CertificateResponse,
} from '../../protocol/session-protocol.ts';
import type { StateView } from '../state/cluster-state.ts';
import { AUTHORITY_KEY } from '../state/record-keys.ts';
import type { AuthorityRecord, Rotation, Signer } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';

/** An approved certificate request, with the identity and validity period to certify. */
export interface Grant {
  /** Certificate signing request (PKCS #10, PEM). */
  readonly request: string;
  readonly identity: NodeIdentity;
  /** Start of the certificate's validity, in milliseconds since the Unix epoch. */
  readonly notBeforeMs: number;
  readonly notAfterMs: number;
}

/**
 * Returns the cluster's CA.
 *
 * @throws {ManagerError} UNAVAILABLE if the cluster is not initialized
 */
export function authorityOf(view: StateView): AuthorityRecord {
  const authority = view.get(AUTHORITY_KEY);
  if (authority === undefined) {
    throw new ManagerError({ code: 'UNAVAILABLE' }, 'the cluster has no certificate authority');
  }
  return authority;
}

/** Returns a root CA together with the digest, subject and public key of its certificate. */
export function signerOf(root: RootAuthority, certificates: CertificateMaker): Signer {
  const { digest, subject, publicKey } = certificates.read(root.certificate);
  const hex = Array.from(digest, (byte) => byte.toString(16).padStart(2, '0')).join('');
  return { ...root, digest: hex, subject, publicKey };
}

/**
 * Returns the root CA that issues node certificates. During a root rotation, that is the new root.
 */
export function issuerOf({ root, rotation }: AuthorityRecord): Signer {
  return rotation?.root ?? root;
}

/**
 * Issues a node certificate. During a root rotation, the chain verifies against both the old and
 * the new root.
 *
 * @throws {Error} if the certificate request cannot be parsed
 */
export async function certify(
  authority: AuthorityRecord,
  certificates: CertificateMaker,
  grant: Grant,
): Promise<CertificateResponse> {
  const certificate = await certificates.issue(grant, issuerOf(authority));
  const chain = authority.rotation === undefined ? [] : [authority.rotation.bridge];
  return { certificate: [certificate, ...chain].join('\n'), trust: authority.root.certificate };
}

/** Returns the role, issuer and trusted root that a node's certificate must match. */
export function certificateAssignment(
  authority: AuthorityRecord,
  role: NodeRole,
): CertificateAssignment {
  const { publicKey } = issuerOf(authority);
  return { role, issuerPublicKey: publicKey, trust: authority.root.certificate };
}

/**
 * Prepares the rotation to the new root CA `next`. The root that all nodes trust cross-signs
 * `next`, even if another rotation is in progress.
 */
export async function rotationTo(
  next: RootAuthority,
  { root }: AuthorityRecord,
  certificates: CertificateMaker,
): Promise<Rotation> {
  return {
    root: signerOf(next, certificates),
    bridge: await certificates.crossSign(next, root),
  };
}

/**
 * Completes a root CA rotation once every node has a certificate from the new root. As in Swarm,
 * nodes that are down delay the rotation, because completing it would invalidate their
 * certificates. Nodes that left or were removed do not count.
 *
 * @returns true if this call completed the rotation
 */
export function driveRotation(draft: Draft): boolean {
  const authority = draft.get(AUTHORITY_KEY);
  if (authority?.rotation === undefined) return false;
  const { root } = authority.rotation;
  for (const { hasLeft, description } of draft.all('nodes')) {
    if (hasLeft !== true && description.tls?.issuerPublicKey !== root.publicKey) return false;
  }
  draft.put(AUTHORITY_KEY, { root });
  return true;
}
