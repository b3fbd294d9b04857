import { CodedError } from '../core/coded-error.ts';
import { newerFormat } from '../core/migration.ts';

export type BackupErrorDetail =
  /** The backup file is missing, or the operating system refuses to read the file. */
  | { readonly code: 'BACKUP_UNREADABLE'; readonly path: string; readonly reason: string }
  /** The file is not a weft backup, or its header is damaged. */
  | { readonly code: 'BACKUP_FOREIGN'; readonly path: string }
  /** A newer weft version wrote the backup. */
  | {
      readonly code: 'BACKUP_VERSION';
      readonly path: string;
      readonly found: number;
      readonly expected: number;
    }
  /** The backup was truncated or modified. */
  | { readonly code: 'BACKUP_DAMAGED'; readonly path: string; readonly reason: string }
  /** The backup needs an unlock key or a passphrase, and none was given. */
  | { readonly code: 'BACKUP_LOCKED'; readonly path: string; readonly lock: BackupLock }
  /** The given unlock key or passphrase is wrong. */
  | { readonly code: 'BACKUP_KEY_WRONG'; readonly path: string; readonly lock: BackupLock };

/** Kind of secret that protects a locked backup, and the name of its flag in `weft init`. */
export type BackupLock = 'unlock-key' | 'passphrase';

const LOCK_WORDS: Readonly<Record<BackupLock, string>> = {
  'unlock-key': "the cluster's unlock key (SWMKEY-1-...) from when it was made",
  passphrase: 'the passphrase that it was made with',
};

/** Error for a backup that cannot be restored. Match on `detail.code`, never on `message`. */
export class BackupError extends CodedError<BackupErrorDetail> {
  override readonly name = 'BackupError';

  constructor(detail: BackupErrorDetail, options?: ErrorOptions) {
    super(detail, `Cannot restore ${detail.path}: ${describe(detail)}`, options);
  }
}

function describe(detail: BackupErrorDetail): string {
  switch (detail.code) {
    case 'BACKUP_UNREADABLE':
      return `${detail.reason}, expected a file of "weft store backup" on the agent's host`;
    case 'BACKUP_FOREIGN':
      return 'it does not begin as a backup of weft, expected a file that weft wrote';
    case 'BACKUP_VERSION':
      return (
        `it ${newerFormat(detail.found, detail.expected)}, ` +
        'restore it with the version of weft that wrote it, or a later one'
      );
    case 'BACKUP_DAMAGED':
      return `it is damaged (${detail.reason}), use another backup`;
    case 'BACKUP_LOCKED':
      return `it is locked, expected ${LOCK_WORDS[detail.lock]}: add "--${detail.lock} -" to enter it`;
    case 'BACKUP_KEY_WRONG':
      return `the given key does not open it, expected ${LOCK_WORDS[detail.lock]}`;
  }
}
