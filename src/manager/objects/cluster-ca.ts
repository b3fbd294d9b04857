import type { CertificateMaker, RootAuthority } from '../../pki/authority.ts';
import type { NodeIdentity } from '../../pki/node-identity.ts';
import type { CertificateAssignment, CertificateResponse } from '../protocol/session-protocol.ts';
import { ManagerError } from '../spec/manager-error.ts';
import type { StateView } from '../state/cluster-state.ts';
import { AUTHORITY_KEY } from '../state/record-keys.ts';
import type { AuthorityRecord, NodeRole, Rotation, Signer } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';

/** A wish for a certificate that the manager grants. */
export interface Grant {
  /** PKCS #10, PEM. */
  readonly request: string;
  readonly identity: NodeIdentity;
  /** Milliseconds since the Unix epoch. */
  readonly notBeforeMs: number;
  readonly notAfterMs: number;
}

/** The cluster's authority. @throws {ManagerError} UNAVAILABLE before the cluster has been initialised */
export function authorityOf(view: StateView): AuthorityRecord {
  const authority = view.get(AUTHORITY_KEY);
  if (authority === undefined) {
    throw new ManagerError({ code: 'UNAVAILABLE' }, 'the cluster has no certificate authority');
  }
  return authority;
}

/** `root` with what others know it by. */
export function signerOf(root: RootAuthority, certificates: CertificateMaker): Signer {
  const { digest, subject, publicKey } = certificates.read(root.certificate);
  const hex = Array.from(digest, (byte) => byte.toString(16).padStart(2, '0')).join('');
  return { ...root, digest: hex, subject, publicKey };
}

/** Who signs now. */
export function issuerOf({ root, rotation }: AuthorityRecord): Signer {
  return rotation?.root ?? root;
}

/**
 * Issues a certificate that nodes accept which trust the present root, and those which trust the next one.
 *
 * @throws {Error} if the request cannot be read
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

/** What a node is told of its certificate. */
export function certificateAssignment(
  authority: AuthorityRecord,
  role: NodeRole,
): CertificateAssignment {
  const { publicKey } = issuerOf(authority);
  return { role, issuerPublicKey: publicKey, trust: authority.root.certificate };
}

/** Begins to change over to `next`; a change that is under way goes on from the root that all trust. */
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
 * Ends a change of roots once all nodes have certificates of the next one. Nodes that are down are waited
 * for, as in Swarm: afterwards theirs would be nobody's. Who left or is removed does not count.
 *
 * @returns whether it has ended now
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
