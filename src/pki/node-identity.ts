/** Who a certificate says that its owner is (swarmkit `ca/certificates.go`). */
export interface NodeIdentity {
  /** Common name. */
  readonly nodeId: string;
  /** Organizational unit: `swarm-manager` or `swarm-worker`. */
  readonly role: 'manager' | 'worker';
  /** Organization. */
  readonly clusterId: string;
}

/**
 * Organizational units of nodes. A certificate has its owner's as a DNS name too: who talks to a manager
 * expects that name, whatever the manager's address (swarmkit `ca/config.go`).
 */
export const ROLE_UNITS: Readonly<Record<NodeIdentity['role'], string>> = {
  manager: 'swarm-manager',
  worker: 'swarm-worker',
};

/** Common name of a root, and a DNS name of whoever issues certificates (swarmkit `ca/config.go`). */
export const AUTHORITY_NAME = 'swarm-ca';

/** The attributes of a certificate's subject; an attribute that occurs more than once is a list. */
export interface SubjectAttributes {
  readonly O?: unknown;
  readonly OU?: unknown;
  readonly CN?: unknown;
}

/** The DNS names of a node's certificate. */
export function dnsNamesOf({ nodeId, role }: NodeIdentity): readonly string[] {
  const names = [ROLE_UNITS[role], nodeId];
  return role === 'manager' ? [...names, AUTHORITY_NAME] : names;
}

/** Who a certificate's subject is; undefined if it is no node of a cluster. */
export function identityOf({ O, OU, CN }: SubjectAttributes): NodeIdentity | undefined {
  const role = OU === ROLE_UNITS.manager ? 'manager' : OU === ROLE_UNITS.worker ? 'worker' : '';
  if (role === '' || !isName(O) || !isName(CN)) return undefined;
  return { nodeId: CN, role, clusterId: O };
}

function isName(value: unknown): value is string {
  return typeof value === 'string' && value !== '';
}

/** Who is at the other end of a connection, as far as it has proven that. */
export type Peer =
  /** It has shown no certificate. */
  | { readonly kind: 'none' }
  | { readonly kind: 'node'; readonly identity: NodeIdentity }
  /** It has shown one that does not count: `identity` is whose it was, if our authority did sign it. */
  | { readonly kind: 'refused'; readonly reason: string; readonly identity?: NodeIdentity };
