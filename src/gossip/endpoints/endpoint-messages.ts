import type { Delta, RecordVersion } from './endpoint-delta.ts';
import { TREE_LEAVES } from './hash-tree.ts';

/** First byte of weft's user messages and push/pull state. serf's payloads begin with 0 to 9. */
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

export const ALL_LEAVES: LeafRange = { first: 0, last: TREE_LEAVES };

/** Version of a record as the sender holds it, and whether it considers that node live. */
export interface SeenVersion extends RecordVersion {
  readonly isLive: boolean;
}

/** Part of a digest: the sender's versions in a range of leaves. It lacks unlisted records. */
export interface DigestWindow extends LeafRange {
  readonly versions: readonly SeenVersion[];
}

/** Position from which to resume the TCP transfer of a record that exceeds one response. */
export interface Resume {
  readonly node: string;
  readonly until: number;
}

/** Request over TCP for the changes that the sender lacks in a range of leaves. */
export interface PullRequest extends DigestWindow {
  readonly kind: 'pull';
  /** Copied from the previous response. */
  readonly resume?: Resume;
}

/** Response to a TCP request for endpoint changes, with as many of the missing changes as fit. */
export interface PullResponse {
  readonly kind: 'pulled';
  readonly deltas: readonly Delta[];
  /** Leaf at which the next request starts. The request's `last` if the transfer is complete. */
  readonly next: number;
  /** Present if this response holds only part of a full copy of a record. */
  readonly resume?: Resume;
}

/** Message of the endpoint table protocol, carried in a memberlist `user` message. */
export type EndpointMessage =
  /** `isDirect` is set if the node sends the message to all members, so that none forwards it. */
  | { readonly kind: 'delta' | 'repair'; readonly delta: Delta; readonly isDirect?: true }
  | { readonly kind: 'summary'; readonly summary: string }
  /** The sender's versions. `answer` marks a response, which triggers no further digest. */
  | { readonly kind: 'digest'; readonly windows: readonly DigestWindow[]; readonly answer: boolean }
  /** Hashes of the tree's branches: `TREE_FANOUT` hashes of `SUM_BYTES` each. */
  | { readonly kind: 'branches'; readonly sums: Uint8Array }
  | { readonly kind: 'leaves'; readonly branch: number; readonly sums: Uint8Array }
  | ({ readonly kind: 'behind' } & LeafRange)
  | PullRequest
  | PullResponse
  | ({ readonly kind: 'confirm' } & ConfirmRequest)
  | { readonly kind: 'confirmed'; readonly id: number; readonly by: string };

/** Request that the receiver confirm once it has applied the listed versions, or newer ones. */
export interface ConfirmRequest {
  /** ID of the confirmation request, chosen by the sender and echoed in the response. */
  readonly id: number;
  /** At most {@link CONFIRM_RECORDS_MAX} versions. */
  readonly versions: readonly RecordVersion[];
}
