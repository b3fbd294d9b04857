import { newerFormat } from './migration.ts';

/** Why a store cannot be opened or used. */
export type StoreErrorDetail =
  /** There is no file, where a cluster's state is expected. */
  | { readonly code: 'STORE_MISSING'; readonly path: string }
  /** The file is damaged. */
  | { readonly code: 'STORE_CORRUPT'; readonly path: string; readonly reason: string }
  /** The file is something else than a store of weft. It was not changed. */
  | { readonly code: 'STORE_FOREIGN'; readonly path: string; readonly reason: string }
  /** The file was written by a weft with another schema. It was not changed. */
  | {
      readonly code: 'STORE_VERSION';
      readonly path: string;
      readonly found: number;
      readonly expected: number;
    }
  /** Another process has the file open. */
  | { readonly code: 'STORE_BUSY'; readonly path: string }
  /** The system refused: permissions, a full or a failing disk. */
  | { readonly code: 'STORE_UNAVAILABLE'; readonly path: string; readonly reason: string }
  /** The servers that hold it do not answer, or too few of them do to agree on anything. It may pass. */
  | { readonly code: 'STORE_NO_QUORUM'; readonly reason: string }
  /** Another manager leads by now: nothing was written. */
  | { readonly code: 'STORE_FENCED' }
  /** A newer weft wrote the value under `key`. It was not changed. */
  | {
      readonly code: 'RECORD_VERSION';
      readonly key: string;
      readonly found: number;
      readonly supported: number;
    }
  /** The value under `key` does not open with the state key. */
  | { readonly code: 'STORE_SEALED'; readonly key: string }
  /** The state key is locked: whoever has the unlock key must give it first. */
  | { readonly code: 'STORE_LOCKED' }
  /** What was given as the unlock key is no such key, or not the one that opens the state key. */
  | { readonly code: 'UNLOCK_KEY_MALFORMED' }
  | { readonly code: 'UNLOCK_KEY_WRONG' }
  /** The file of the state key cannot be used. It was not changed. */
  | { readonly code: 'STATE_KEY_UNUSABLE'; readonly path: string; readonly reason: string }
  /** It has `key` already, where an empty one is to be filled. */
  | { readonly code: 'STORE_NOT_EMPTY'; readonly key: string }
  /** A copy into it did not come to its end. */
  | { readonly code: 'STORE_UNFINISHED' }
  /** It was closed before. */
  | { readonly code: 'STORE_CLOSED' };

/** A store that cannot do its work. Match on `detail.code`, never on `message`. */
export class StoreError extends Error {
  override readonly name = 'StoreError';
  readonly detail: StoreErrorDetail;

  constructor(detail: StoreErrorDetail, options?: ErrorOptions) {
    super(describe(detail), options);
    this.detail = detail;
  }
}

function describe(detail: StoreErrorDetail): string {
  switch (detail.code) {
    case 'STORE_MISSING':
      return `Cannot use the store ${detail.path}: the file is missing`;
    case 'STORE_CORRUPT':
      return `Cannot use the store ${detail.path}: it is damaged (${detail.reason})`;
    case 'STORE_FOREIGN':
      return (
        `Cannot use ${detail.path} as a store: ${detail.reason}, ` +
        'expected a store of weft or no file, give another path or move the file away'
      );
    case 'STORE_VERSION':
      return (
        `Cannot use the store ${detail.path}: it ${newerFormat(detail.found, detail.expected)}, ` +
        'run the version of weft that wrote it'
      );
    case 'STORE_BUSY':
      return `Cannot use the store ${detail.path}: another process has it open, stop it first`;
    case 'STORE_UNAVAILABLE':
      return `Cannot use the store ${detail.path}: ${detail.reason}`;
    case 'STORE_NO_QUORUM':
      return `The cluster's state cannot be reached: ${detail.reason}`;
    case 'STORE_FENCED':
      return 'Another manager leads the cluster by now, and nothing was written: try again';
    case 'RECORD_VERSION':
      return (
        `Cannot read ${JSON.stringify(detail.key)} of the cluster's state: ` +
        `it ${newerFormat(detail.found, detail.supported)}`
      );
    case 'STORE_SEALED':
      return (
        `Cannot read ${JSON.stringify(detail.key)} of the cluster's state: the state key does not open ` +
        'it, it was written with another state key or changed since'
      );
    case 'STORE_LOCKED': // This and the next two are moby's and swarmkit's words.
      return (
        'Swarm is encrypted and needs to be unlocked before it can be used. ' +
        'Please use "docker swarm unlock" to unlock it.'
      );
    case 'UNLOCK_KEY_MALFORMED':
      return 'invalid key string';
    case 'UNLOCK_KEY_WRONG':
      return 'swarm could not be unlocked: invalid key provided';
    case 'STATE_KEY_UNUSABLE':
      return `Cannot use ${detail.path} as the state key: ${detail.reason}`;
    case 'STORE_NOT_EMPTY':
      return (
        `Cannot put a cluster's state into this store: it has ${JSON.stringify(detail.key)} already, ` +
        'expected an empty one; give another --etcd-prefix, or enter the cluster that is there with "weft join"'
      );
    case 'STORE_UNFINISHED':
      return (
        "Cannot use the store: a copy of a cluster's state into it did not come to its end, " +
        'copy or restore it again'
      );
    case 'STORE_CLOSED':
      return 'Cannot use a closed store';
  }
}
