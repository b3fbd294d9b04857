/** Identity of a node, as stated in its certificate's subject (swarmkit `ca/certificates.go`). */
export interface NodeIdentity {
  /** Node ID, stored as the certificate's common name (CN). */
  readonly nodeId: string;
  /** Stored as the organizational unit (OU): `swarm-manager` or `swarm-worker`. */
  readonly role: 'manager' | 'worker';
  /** Cluster ID, stored as the certificate's organization (O). */
  readonly clusterId: string;
}

/**
 * X.509 organizational unit (OU) for each node role. A node certificate also lists its OU as a DNS
 * name. TLS clients verify that name instead of the manager's address (swarmkit `ca/config.go`).
 */
export const ROLE_UNITS: Readonly<Record<NodeIdentity['role'], string>> = {
  manager: 'swarm-manager',
  worker: 'swarm-worker',
};

/** CN of the root CA, and a DNS name in every manager's certificate (swarmkit `ca/config.go`). */
export const AUTHORITY_NAME = 'swarm-ca';

/** The attributes of a certificate's subject; an attribute that occurs more than once is a list. */
export interface SubjectAttributes {
  readonly O?: unknown;
  readonly OU?: unknown;
  readonly CN?: unknown;
}

/** Authenticated identity of the peer of a TLS connection. */
export type Peer =
  /** The peer presented no certificate. */
  | { readonly kind: 'none' }
  | { readonly kind: 'node'; readonly identity: NodeIdentity }
  /** The certificate is invalid. `identity` is set if the cluster's CA signed it. */
  | { readonly kind: 'refused'; readonly reason: string; readonly identity?: NodeIdentity };

export function dnsNamesOf({ nodeId, role }: NodeIdentity): readonly string[] {
  const names = [ROLE_UNITS[role], nodeId];
  return role === 'manager' ? [...names, AUTHORITY_NAME] : names;
}

/** Returns the identity in a certificate's subject, or undefined if that is no cluster node. */
export function identityOf({ O, OU, CN }: SubjectAttributes): NodeIdentity | undefined {
  const role = OU === ROLE_UNITS.manager ? 'manager' : OU === ROLE_UNITS.worker ? 'worker' : '';
  if (role === '' || !isName(O) || !isName(CN)) return undefined;
  return { nodeId: CN, role, clusterId: O };
}

function isName(value: unknown): value is string {
  return typeof value === 'string' && value !== '';
}
