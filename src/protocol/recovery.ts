import { z } from 'zod';

/**
 * A recovery of a cluster from the loss of its managers, by `--force-new-cluster` or `--restore`.
 * Each recovery forks the cluster: the original may keep running under the same cluster ID. When
 * two forks meet, the most recently recovered fork wins.
 */
export interface Recovery {
  /**
   * Time of the cluster recovery, in milliseconds since the Unix epoch. Always later than every
   * earlier recovery known to the recovering host.
   */
  readonly atMs: number;
  /** Random ID that distinguishes two cluster recoveries with the same timestamp. */
  readonly id: string;
  readonly kind: 'force' | 'restore';
  /** Name of the host on which the operator ran `--force-new-cluster` or `--restore`. */
  readonly hostname: string;
  /** Last store revision that the recovered cluster shares with the original cluster. */
  readonly revision: number;
}

/**
 * Managers and last recovery of one copy of a cluster that `--force-new-cluster` or `--restore` has
 * forked. Managers compare these descriptions to find the most recently recovered copy.
 */
export interface ClusterSide {
  /** Last `--force-new-cluster` or `--restore` of the cluster. Absent if there was none. */
  readonly recovery?: Recovery;
  /** `host:port` of the managers. */
  readonly managers: readonly string[];
  /**
   * True if the requesting node belonged to the cluster at a `--force-new-cluster` or `--restore`,
   * and has been removed since.
   */
  readonly isRemoved?: true;
}

/**
 * Managers and last recovery of a cluster that has undergone `--force-new-cluster` or `--restore`.
 */
export type RecoveredSide = Required<Pick<ClusterSide, 'recovery' | 'managers'>>;

/** Maximum time that a `Date` can hold. */
const TIME_MS_MAX = 8_640_000_000_000_000;
/** Maximum number of manager addresses in one message. */
const MANAGERS_MAX = 64;

export const recoverySchema: z.ZodType<Recovery> = z.object({
  atMs: z.int().min(1).max(TIME_MS_MAX),
  id: z.string().regex(/^[0-9a-z]{1,64}$/),
  kind: z.enum(['force', 'restore']),
  hostname: z.string().max(255),
  revision: z.int().min(0),
});

const managersSchema = z.array(z.string().max(300)).max(MANAGERS_MAX);

export const clusterSideSchema: z.ZodType<ClusterSide> = z.object({
  recovery: recoverySchema.exactOptional(),
  isRemoved: z.literal(true).exactOptional(),
  managers: managersSchema,
});

export const recoveredSideSchema: z.ZodType<RecoveredSide> = z.object({
  recovery: recoverySchema,
  managers: managersSchema,
});

/**
 * Checks whether one cluster recovery happened before another. Undefined stands for a cluster that
 * was never recovered, and precedes every recovery.
 */
export function isBefore(recovery: Recovery | undefined, other: Recovery | undefined): boolean {
  if (other === undefined) return false;
  if (recovery === undefined) return true;
  if (recovery.atMs !== other.atMs) return recovery.atMs < other.atMs;
  return recovery.id < other.id;
}

/** Formats a cluster recovery for users, such as `restored on host1 at 2026-01-31T12:00:00Z`. */
export function describeRecovery({ kind, hostname, atMs }: Recovery): string {
  const verb = kind === 'restore' ? 'restored' : 'forced';
  return `${verb} on ${hostname} at ${new Date(atMs).toISOString().replace(/\.\d+Z$/, 'Z')}`;
}
