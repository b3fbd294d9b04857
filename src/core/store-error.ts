import { CodedError } from './coded-error.ts';
import { newerFormat } from './migration.ts';

export type StoreErrorDetail =
  /** The database file is missing, although this host should have a cluster state. */
  | { readonly code: 'STORE_MISSING'; readonly path: string }
  | { readonly code: 'STORE_CORRUPT'; readonly path: string; readonly reason: string }
  /** The file at the database path is not a weft cluster store. weft left the file unchanged. */
  | { readonly code: 'STORE_FOREIGN'; readonly path: string; readonly reason: string }
  /** The database file has an unsupported schema version. weft left it unchanged. */
  | {
      readonly code: 'STORE_VERSION';
      readonly path: string;
      readonly found: number;
      readonly expected: number;
    }
  /** Another process has the cluster store's database file open. */
  | { readonly code: 'STORE_BUSY'; readonly path: string }
  /** The system reported an error for the file, such as missing permissions or a full disk. */
  | { readonly code: 'STORE_UNAVAILABLE'; readonly path: string; readonly reason: string }
  /** The etcd servers are unreachable or have no quorum. The error may be temporary. */
  | { readonly code: 'STORE_NO_QUORUM'; readonly reason: string }
  /** Another manager has become the leader, so the cluster store rejected this manager's write. */
  | { readonly code: 'STORE_FENCED' }
  /** A newer release wrote the entry in an unsupported format. weft left it unchanged. */
  | {
      readonly code: 'RECORD_VERSION';
      readonly key: string;
      readonly found: number;
      readonly supported: number;
    }
  /** An entry of the cluster store cannot be decrypted with the cluster state's encryption key. */
  | { readonly code: 'STORE_SEALED'; readonly key: string }
  /** The encryption key is locked (autolock) until an operator provides the unlock key. */
  | { readonly code: 'STORE_LOCKED' }
  /** The given unlock key is malformed, or does not decrypt the cluster state's encryption key. */
  | { readonly code: 'UNLOCK_KEY_MALFORMED' }
  | { readonly code: 'UNLOCK_KEY_WRONG' }
  /** The file with the cluster state's encryption key is unusable. weft left the file unchanged. */
  | { readonly code: 'STATE_KEY_UNUSABLE'; readonly path: string; readonly reason: string }
  /** The destination of a copy must be empty, but already contains `key`. */
  | { readonly code: 'STORE_NOT_EMPTY'; readonly key: string }
  /** A copy or a restore into the store was interrupted. */
  | { readonly code: 'STORE_UNFINISHED' }
  | { readonly code: 'STORE_CLOSED' };

/** Failure of a cluster store. Match on `detail.code`, never on `message`. */
export class StoreError extends CodedError<StoreErrorDetail> {
  override readonly name = 'StoreError';

  constructor(detail: StoreErrorDetail, options?: ErrorOptions) {
    super(detail, describe(detail), options);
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
      return 'Another manager has become the leader, and nothing was written: try again';
    case 'RECORD_VERSION':
      return (
        `Cannot read ${JSON.stringify(detail.key)} of the cluster's state: ` +
        `it ${newerFormat(detail.found, detail.supported)}`
      );
    case 'STORE_SEALED':
      return (
        `Cannot read ${JSON.stringify(detail.key)} of the cluster's state: the state key does not decrypt ` +
        'the value, which was written with another state key or modified afterwards'
      );
    case 'STORE_LOCKED': // The three error messages about autolock imitate the wording of moby and swarmkit.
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
        'expected an empty one; give another --etcd-prefix, or join the existing cluster with "weft join"'
      );
    case 'STORE_UNFINISHED':
      return (
        "Cannot use the store: a copy of a cluster's state into it was interrupted, " +
        'copy or restore it again'
      );
    case 'STORE_CLOSED':
      return 'Cannot use a closed store';
  }
}
