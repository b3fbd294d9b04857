import { z } from 'zod';

/**
 * A recovery of a cluster from the loss of its managers: by `--force-new-cluster` or by `--restore`. Each recovery leads
 * to a cluster beside the one before, with the same id. The cluster that was recovered last counts.
 */
export interface Recovery {
  /** Time of the recovery in milliseconds since the Unix epoch; later than all recoveries that the host knew. */
  readonly atMs: number;
  /** Random text that tells two recoveries of one time apart. */
  readonly id: string;
  readonly kind: 'force' | 'restore';
  /** Name of the host on which the administrator gave the command. */
  readonly hostname: string;
  /** Last revision of the state that the recovered cluster has in common with the one before. */
  readonly revision: number;
}

/** A cluster as its managers tell it from those before a recovery. */
export interface ClusterSide {
  /** Last recovery of the cluster; absent if there was none. */
  readonly recovery?: Recovery;
  /** `host:port` of the managers. */
  readonly managers: readonly string[];
  /** True if the cluster had the asking node at a recovery, and has removed the node since. */
  readonly isRemoved?: true;
}

/** A cluster that was recovered. */
export type RecoveredSide = Required<Pick<ClusterSide, 'recovery' | 'managers'>>;

/** Latest time that a `Date` can hold. */
const TIME_MS_MAX = 8_640_000_000_000_000;
/** Maximum number of managers that one host tells another one. */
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

/** Says if the cluster of `recovery` is an earlier one than that of `other`. Undefined: it was never recovered. */
export function isBefore(recovery: Recovery | undefined, other: Recovery | undefined): boolean {
  if (other === undefined) return false;
  if (recovery === undefined) return true;
  if (recovery.atMs !== other.atMs) return recovery.atMs < other.atMs;
  return recovery.id < other.id;
}

/** Describes a recovery for people: `restored on host1 at 2026-01-31T12:00:00Z`. */
export function describeRecovery({ kind, hostname, atMs }: Recovery): string {
  const verb = kind === 'restore' ? 'restored' : 'forced';
  return `${verb} on ${hostname} at ${new Date(atMs).toISOString().replace(/\.\d+Z$/, 'Z')}`;
}
