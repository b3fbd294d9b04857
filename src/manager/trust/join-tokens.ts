import type { Random } from '../../core/capabilities.ts';
import type { NodeRole } from '../../protocol/docker/docker-api.ts';
import { ManagerError } from '../../protocol/http/manager-error.ts';
import { equalInConstantTime, newSecret } from '../state/ids.ts';
import type { AuthorityRecord, ClusterRecord } from '../state/records.ts';

export type Sha256 = (data: Uint8Array) => Uint8Array;

/** A join token is `SWMTKN-1-<digest>-<secret>` (swarmkit `ca/config.go`). */
const TOKEN_PREFIX = 'SWMTKN-1';
const TOKEN_PATTERN = /^SWMTKN-1-([0-9a-z]{50})-([0-9a-z]{25})$/;
const DIGEST_BYTES = 32;
/** Length of the root certificate digest in a join token: 256 bits in base36. */
const DIGEST_LENGTH = 50;

/** Docker's messages for a malformed token, and for a rotated or foreign one. */
const MALFORMED_TOKEN = 'invalid join token';
const WRONG_TOKEN = 'A valid join token is necessary to join this cluster';

export interface JoinTokens {
  readonly worker: string;
  readonly manager: string;
}

/** Secret parts of a cluster's two join tokens. */
export interface TokenSecrets {
  readonly worker: string;
  readonly manager: string;
}

/** Storing the new secrets invalidates the old tokens. */
export function newTokenSecrets(random: Random): TokenSecrets {
  return { worker: newSecret(random), manager: newSecret(random) };
}

/** Returns the part of a token by which a joining host verifies the root certificate. */
function rootDigest({ root }: AuthorityRecord): string {
  return BigInt(`0x${root.digest}`).toString(36).padStart(DIGEST_LENGTH, '0');
}

/** Returns the 32 bytes of the root certificate's SHA-256, or undefined if malformed. */
export function digestOfToken(token: string): Uint8Array | undefined {
  const [, digest] = TOKEN_PATTERN.exec(token) ?? [];
  if (digest === undefined) return undefined;
  let value = 0n;
  for (const digit of digest) value = value * 36n + BigInt(Number.parseInt(digit, 36));
  const hex = value.toString(16).padStart(2 * DIGEST_BYTES, '0');
  if (hex.length > 2 * DIGEST_BYTES) return undefined;
  return Uint8Array.from({ length: DIGEST_BYTES }, (_, at) =>
    Number.parseInt(hex.slice(2 * at, 2 * at + 2), 16),
  );
}

export function joinTokensOf(cluster: ClusterRecord, authority: AuthorityRecord): JoinTokens {
  const digest = rootDigest(authority);
  return {
    worker: `${TOKEN_PREFIX}-${digest}-${cluster.tokenSecrets.worker}`,
    manager: `${TOKEN_PREFIX}-${digest}-${cluster.tokenSecrets.manager}`,
  };
}

/** @throws {ManagerError} UNAUTHENTICATED if the token is malformed, rotated or foreign */
export function roleOfToken(
  token: string,
  cluster: ClusterRecord,
  authority: AuthorityRecord,
): NodeRole {
  const [, digest, secret] = TOKEN_PATTERN.exec(token) ?? [];
  if (digest === undefined || secret === undefined) {
    throw refused(MALFORMED_TOKEN);
  }
  if (!equalInConstantTime(digest, rootDigest(authority))) {
    throw refused(WRONG_TOKEN);
  }
  // Always compare with both secrets, so that timing does not reveal which one matched.
  const isWorker = equalInConstantTime(secret, cluster.tokenSecrets.worker);
  const isManager = equalInConstantTime(secret, cluster.tokenSecrets.manager);
  if (isManager) return 'manager';
  if (isWorker) return 'worker';
  throw refused(WRONG_TOKEN);
}

function refused(reason: string): ManagerError {
  return new ManagerError({ code: 'UNAUTHENTICATED' }, reason);
}
