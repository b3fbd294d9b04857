import type { Delta, RecordVersion } from './endpoint-delta.ts';
import { TREE_LEAVES } from './hash-tree.ts';

/**
 * First byte of weft's payloads in memberlist user messages and push/pull state. serf's payloads
 * begin with 0 to 9.
 */
export const ENDPOINT_MAGIC = 0x57;
/** Type codes of the endpoint table messages. The code is the second byte of such a message. */
export const ENDPOINT_KIND = {
  delta: 1,
  repair: 2,
  summary: 3,
  digest: 4,
  branches: 5,
  leaves: 6,
  behind: 7,
  pull: 8,
  pulled: 9,
  confirm: 10,
  confirmed: 11,
} as const;

/** Range of hash tree leaves, from `first` (inclusive) to `last` (exclusive). */
export interface LeafRange {
  readonly first: number;
  readonly last: number;
}

/** Range that covers the whole hash tree. */
export const ALL_LEAVES: LeafRange = { first: 0, last: TREE_LEAVES };

/**
 * Version of a node's endpoint record as the sender holds it, and whether the sender considers that
 * node live.
 */
export interface SeenVersion extends RecordVersion {
  readonly isLive: boolean;
}

/**
 * Part of an anti-entropy digest: the versions of the sender's endpoint records in a range of hash
 * tree leaves. The sender lacks any unlisted record in that range.
 */
export interface DigestWindow extends LeafRange {
  readonly versions: readonly SeenVersion[];
}

/**
 * Position from which to resume the TCP transfer of an endpoint record that exceeds one response.
 * See {@link PullRequest}.
 */
export interface Resume {
  readonly node: string;
  readonly until: number;
}

/**
 * Request over TCP for the endpoint changes that the sender lacks in a range of hash tree leaves.
 * The response is a {@link PullResponse}.
 */
export interface PullRequest extends DigestWindow {
  readonly kind: 'pull';
  /**
   * Position at which to resume a partly transferred endpoint record, copied from the previous pull
   * response.
   */
  readonly resume?: Resume;
}

/** Response to a TCP request for endpoint changes, with as many of the missing changes as fit. */
export interface PullResponse {
  readonly kind: 'pulled';
  readonly deltas: readonly Delta[];
  /**
   * Hash tree leaf at which the next TCP request for endpoint changes starts. Equals the request's
   * `last` when the transfer is complete.
   */
  readonly next: number;
  /**
   * Position at which the next TCP request resumes, if this response holds only part of a node's
   * complete endpoint record.
   */
  readonly resume?: Resume;
}

/**
 * Messages of the endpoint table protocol, carried in memberlist `user` messages. See
 * endpoint-sync.ts, anti-entropy.ts and record-confirmation.ts.
 */
export type EndpointMessage =
  /**
   * Changes to one node's endpoints. `isDirect` is set if that node sends the message to all
   * members itself, so that no member forwards it.
   */
  | { readonly kind: 'delta' | 'repair'; readonly delta: Delta; readonly isDirect?: true }
  | { readonly kind: 'summary'; readonly summary: string }
  /**
   * Anti-entropy digest, which lists the versions of the sender's endpoint records. `answer` marks
   * a response to a digest, which triggers no further digest.
   */
  | { readonly kind: 'digest'; readonly windows: readonly DigestWindow[]; readonly answer: boolean }
  /**
   * Hashes of the branches of the endpoint table's hash tree: `TREE_FANOUT` hashes of `SUM_BYTES`
   * each.
   */
  | { readonly kind: 'branches'; readonly sums: Uint8Array }
  | { readonly kind: 'leaves'; readonly branch: number; readonly sums: Uint8Array }
  | ({ readonly kind: 'behind' } & LeafRange)
  | PullRequest
  | PullResponse
  | ({ readonly kind: 'confirm' } & ConfirmRequest)
  | { readonly kind: 'confirmed'; readonly id: number; readonly by: string };

/**
 * Request that the receiver confirm once it has applied the listed versions of endpoint records, or
 * newer versions.
 */
export interface ConfirmRequest {
  /** ID of the confirmation request, chosen by the sender and echoed in the response. */
  readonly id: number;
  /**
   * Versions of the endpoint records that the receiver must apply before it confirms, at most
   * {@link CONFIRM_RECORDS_MAX}.
   */
  readonly versions: readonly RecordVersion[];
}
