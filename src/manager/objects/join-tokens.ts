import type { Random } from '../../core/capabilities.ts';
import { ManagerError } from '../spec/manager-error.ts';
import { equalInConstantTime, newSecret } from '../state/ids.ts';
import type { AuthorityRecord, ClusterRecord, NodeRole } from '../state/records.ts';

/** SHA-256 of some bytes: 32 bytes. */
export type Sha256 = (data: Uint8Array) => Uint8Array;

/** `SWMTKN-1-<digest>-<secret>`: swarmkit `ca/config.go`. */
const TOKEN_PREFIX = 'SWMTKN-1';
const TOKEN_PATTERN = /^SWMTKN-1-([0-9a-z]{50})-([0-9a-z]{25})$/;
const DIGEST_BYTES = 32;
/** 256 bits in base36. */
const DIGEST_LENGTH = 50;

/** Docker's words for what is no token at all, and for one that has been rotated or is of another cluster. */
const MALFORMED_TOKEN = 'invalid join token';
const WRONG_TOKEN = 'A valid join token is necessary to join this cluster';

/** The tokens by which nodes join a cluster. */
export interface JoinTokens {
  readonly worker: string;
  readonly manager: string;
}

/** The secrets of a cluster's two tokens. */
export interface TokenSecrets {
  readonly worker: string;
  readonly manager: string;
}

/** Fresh secrets for both tokens; the old tokens stop working once these are stored. */
export function newTokenSecrets(random: Random): TokenSecrets {
  return { worker: newSecret(random), manager: newSecret(random) };
}

/** The part of a token by which a host knows that it talks to a manager of that cluster. */
function rootDigest({ root }: AuthorityRecord): string {
  return BigInt(`0x${root.digest}`).toString(36).padStart(DIGEST_LENGTH, '0');
}

/**
 * SHA-256 of the root certificate that `token` names.
 *
 * @returns 32 bytes; undefined if `token` is none
 */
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

/** The join tokens of `cluster`. */
export function joinTokensOf(cluster: ClusterRecord, authority: AuthorityRecord): JoinTokens {
  const digest = rootDigest(authority);
  return {
    worker: `${TOKEN_PREFIX}-${digest}-${cluster.tokenSecrets.worker}`,
    manager: `${TOKEN_PREFIX}-${digest}-${cluster.tokenSecrets.manager}`,
  };
}

/**
 * The role that `token` gives in `cluster`.
 *
 * @throws {ManagerError} UNAUTHENTICATED if the token is malformed, of another cluster or rotated
 */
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
  // Both are compared whichever fits, so that the time taken tells nothing.
  const isWorker = equalInConstantTime(secret, cluster.tokenSecrets.worker);
  const isManager = equalInConstantTime(secret, cluster.tokenSecrets.manager);
  if (isManager) return 'manager';
  if (isWorker) return 'worker';
  throw refused(WRONG_TOKEN);
}

function refused(reason: string): ManagerError {
  return new ManagerError({ code: 'UNAUTHENTICATED' }, reason);
}
