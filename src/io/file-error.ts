import type { Log } from '../core/capabilities.ts';
import { CodedError } from '../core/coded-error.ts';
import { newerFormat } from '../core/migration.ts';

export type FileErrorDetail =
  /** The file is damaged. weft has left the file unchanged. */
  | { readonly code: 'FILE_DAMAGED'; readonly path: string; readonly reason: string }
  /** A newer version of weft wrote the file. This version has left the file unchanged. */
  | {
      readonly code: 'FILE_NEWER';
      readonly path: string;
      readonly found: number;
      readonly supported: number;
    }
  /** The disk is full, read-only or broken. */
  | { readonly code: 'DISK_REFUSES'; readonly path: string; readonly reason: string };

/** Error codes that indicate a problem of the disk rather than of one file. */
const DISK_FAULTS: Readonly<Record<string, string>> = {
  ENOSPC: 'no space is left on its disk',
  EDQUOT: 'the disk quota is used up',
  EROFS: 'its file system is read-only',
  EIO: 'its disk fails',
};

export interface FileErrorOptions extends ErrorOptions {
  /** Remedy that is appended to the message, such as a command to run. */
  readonly advice?: string | undefined;
}

/** Error for a file that cannot be read or written. Match on `detail.code`, never on `message`. */
export class FileError extends CodedError<FileErrorDetail> {
  override readonly name = 'FileError';

  constructor(detail: FileErrorDetail, options: FileErrorOptions = {}) {
    const { advice } = options;
    super(detail, describe(detail) + (advice === undefined ? '' : `; ${advice}`), options);
  }
}

/** Describes the disk problem that `error` reports. Returns undefined for other errors. */
export function diskFault(error: unknown): string | undefined {
  if (error instanceof FileError && error.detail.code === 'DISK_REFUSES') {
    return error.detail.reason;
  }
  const code = error instanceof Error && 'code' in error ? String(error.code) : '';
  const fault = DISK_FAULTS[code];
  return fault && `${fault} (${code})`;
}

/** Wraps a disk error in a {@link FileError}. Returns other errors unchanged. */
export function toFileError(path: string, error: unknown): unknown {
  const reason = error instanceof FileError ? undefined : diskFault(error);
  if (reason === undefined) return error;
  return new FileError({ code: 'DISK_REFUSES', path, reason }, { cause: error });
}

function describe(detail: FileErrorDetail): string {
  switch (detail.code) {
    case 'FILE_DAMAGED':
      return `Cannot use ${detail.path}: ${detail.reason}`;
    case 'FILE_NEWER':
      return `Cannot use ${detail.path}: it ${newerFormat(detail.found, detail.supported)}`;
    case 'DISK_REFUSES':
      return `Cannot write ${detail.path}: ${detail.reason}`;
  }
}

/** Returns undefined for the error of a missing file, and rethrows any other error. */
export function ignoreMissing(error: unknown): undefined {
  if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
  throw error;
}

export function isFileDamage(error: unknown): error is FileError {
  return error instanceof FileError && error.detail.code === 'FILE_DAMAGED';
}

/** Warns of a damaged file that the caller can do without, and rethrows any other error. */
export function tolerateDamage(log: Log, error: unknown): undefined {
  if (!isFileDamage(error)) throw error;
  log.warn({ error: error.message }, 'replacing a damaged file');
  return undefined;
}
