import type { Delta, RecordVersion } from './endpoint-delta.ts';
import { TREE_LEAVES } from './hash-tree.ts';

/** First byte of weft's user messages and user state. serf's messages begin with 0 to 9. */
export const ENDPOINT_MAGIC = 0x57;
/** Message type codes. The code is the second byte of an endpoint message. */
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

/** Version of a node's copy of a record, with that node's view of whether the owner is live. */
export interface SeenVersion extends RecordVersion {
  readonly isLive: boolean;
}

/**
 * Versions of all records that the sender has in a range of leaves. The sender lacks any unlisted
 * record.
 */
export interface DigestWindow extends LeafRange {
  readonly versions: readonly SeenVersion[];
}

/** Position within a record that is too large for one pull response. See {@link PullRequest}. */
export interface Resume {
  readonly node: string;
  readonly until: number;
}

/**
 * Request over TCP for the changes that the sender lacks in a range of leaves. The response is a
 * {@link PullResponse}.
 */
export interface PullRequest extends DigestWindow {
  readonly kind: 'pull';
  /** Resume position, copied from the previous response. */
  readonly resume?: Resume;
}

/** Response to a pull request, with as many of the missing deltas as fit. */
export interface PullResponse {
  readonly kind: 'pulled';
  readonly deltas: readonly Delta[];
  /** First leaf of the next request. Equals the request's `last` when the pull is complete. */
  readonly next: number;
  /** Position within a partly sent full delta. The record's version does not show this progress. */
  readonly resume?: Resume;
}

/**
 * Messages of the endpoint table protocol, carried in memberlist `user` messages. See
 * endpoint-sync.ts, anti-entropy.ts and record-confirmation.ts.
 */
export type EndpointMessage =
  /**
   * Changes to a record. `isDirect` is set if the owner sends the delta to all members, so that no
   * member forwards it.
   */
  | { readonly kind: 'delta' | 'repair'; readonly delta: Delta; readonly isDirect?: true }
  | { readonly kind: 'summary'; readonly summary: string }
  /**
   * List of record versions. `answer` marks a response to a digest, which triggers no further
   * digest.
   */
  | { readonly kind: 'digest'; readonly windows: readonly DigestWindow[]; readonly answer: boolean }
  /** Branch sums of the hash tree: `TREE_FANOUT` sums of `SUM_BYTES` each. */
  | { readonly kind: 'branches'; readonly sums: Uint8Array }
  | { readonly kind: 'leaves'; readonly branch: number; readonly sums: Uint8Array }
  | ({ readonly kind: 'behind' } & LeafRange)
  | PullRequest
  | PullResponse
  | ({ readonly kind: 'confirm' } & ConfirmRequest)
  | { readonly kind: 'confirmed'; readonly id: number; readonly by: string };

/**
 * Request that the receiver confirm once it has applied these record versions or newer versions.
 */
export interface ConfirmRequest {
  /** Request ID, chosen by the sender and echoed in the response. */
  readonly id: number;
  /** Record versions to confirm, at most {@link CONFIRM_RECORDS_MAX}. */
  readonly versions: readonly RecordVersion[];
}
