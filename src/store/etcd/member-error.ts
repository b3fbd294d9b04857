import { CodedError } from '../../core/coded-error.ts';

export type MemberErrorDetail =
  | { readonly code: 'ETCD_MISSING' }
  /** The installed etcd does not fit the member's data or cluster. `reason` names a version to install. */
  | { readonly code: 'ETCD_UNFIT'; readonly reason: string }
  /** The member was removed from the cluster. Its data is useless, and the host must rejoin. */
  | { readonly code: 'MEMBER_REMOVED' }
  /** The data is missing or corrupt. The member must be removed, and the host must rejoin. */
  | { readonly code: 'MEMBER_DATA_LOST'; readonly reason: string }
  /** A joining member has reached no other member. It has stored nothing, and may start again. */
  | { readonly code: 'PEERS_UNREACHABLE' }
  /** Any other failure. `reason` is usually etcd's last logged error. */
  | { readonly code: 'MEMBER_FAILED'; readonly reason: string };

/** Error for an etcd member that is not running. Match on `detail.code`, never on `message`. */
export class MemberError extends CodedError<MemberErrorDetail> {
  override readonly name = 'MemberError';

  constructor(detail: MemberErrorDetail, options?: ErrorOptions) {
    super(detail, describe(detail), options);
  }
}

function describe(detail: MemberErrorDetail): string {
  switch (detail.code) {
    case 'ETCD_MISSING':
      return (
        'Cannot share the state of managers: the program etcd is missing, ' +
        'expected 3.4, 3.5 or 3.6: install the package weft-etcd'
      );
    case 'ETCD_UNFIT':
      return `Cannot start etcd: ${detail.reason}`;
    case 'MEMBER_REMOVED':
      return 'Cannot run as a manager with this state: the other managers have removed this one';
    case 'MEMBER_DATA_LOST':
      return `Cannot run as a manager with this state: it is lost (${detail.reason})`;
    case 'PEERS_UNREACHABLE':
      return 'Cannot start etcd: no other manager answers at its advertised address';
    case 'MEMBER_FAILED':
      return `Cannot start etcd: ${detail.reason}`;
  }
}

/** Message that a member logs when it learns of its removal (etcdserver/server.go). */
const REMOVAL = 'the member has been permanently removed from the cluster';
/** Error of a joining member, which asks each peer only once (etcdserver/cluster_util.go). */
const NO_PEER = 'could not retrieve cluster information';
/** Substrings of etcd's corruption errors (wal/wal.go, raft/log.go, bbolt/errors.go). */
const DAMAGES = [
  'crc mismatch',
  'corrupted, truncated, or lost',
  'wal: file not found',
  'wal: slice bounds out of range',
  'invalid database',
  'file size too small',
  'failed to recover from snapshot',
  'failed to recover v3 backend from snapshot',
];

/** Plain line that is no error: from gRPC, or from capnslog, the logger before zap. */
const PLAIN_NOTICE = /^\[?(?:WARNING|INFO)\b|^[\d :.-]+ [WNID] \| /;

/** Determines why etcd exited, from the tail of its log. */
export function classifyExit(log: string): MemberErrorDetail {
  if (log.includes(REMOVAL)) return { code: 'MEMBER_REMOVED' };
  const lines = log.split('\n');
  const reason =
    lines.flatMap((line) => parseLine(line)).at(-1) ??
    plainError(lines) ??
    'it exited without logging an error, as happens on a full disk';
  if (reason.includes(NO_PEER)) return { code: 'PEERS_UNREACHABLE' };
  const isDamaged = DAMAGES.some((text) => log.includes(text));
  return { code: isDamaged ? 'MEMBER_DATA_LOST' : 'MEMBER_FAILED', reason };
}

/**
 * Finds an error that bypassed the JSON log, such as an unknown flag or a failed exec. It is the
 * first line after that log, because a usage text may follow.
 */
function plainError(lines: readonly string[]): string | undefined {
  const rest = lines.slice(lines.findLastIndex((line) => line.startsWith('{')) + 1);
  return rest.find((line) => line.trim() !== '' && !PLAIN_NOTICE.test(line));
}

/** Extracts the error, if any, from one line of etcd's output: a JSON log line or a Go crash. */
function parseLine(line: string): readonly string[] {
  if (line === '') return [];
  try {
    const { level, msg, error } = JSON.parse(line) as Readonly<Record<string, string>>;
    if (level === 'info' || level === 'warn' || msg === undefined) return [];
    return [error === undefined ? msg : `${msg}: ${error}`];
  } catch {
    return /^(?:panic|fatal error): /.test(line) ? [line] : [];
  }
}
