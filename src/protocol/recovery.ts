import * as z from 'zod';
import { type Infer, lazyObject } from '../core/schemas.ts';

/** Maximum time that a `Date` can hold. */
const TIME_MS_MAX = 8_640_000_000_000_000;
/** Maximum number of manager addresses in one message. */
const MANAGERS_MAX = 64;

/**
 * A recovery of a cluster from the loss of its managers, by `--force-new-cluster` or `--restore`.
 * Each recovery forks the cluster: the original may keep running under the same cluster ID. When
 * two forks meet, the most recently recovered fork wins.
 */
export type Recovery = Infer<typeof recoverySchema>;
export const recoverySchema = lazyObject(() => ({
  /** Time since the Unix epoch. Always later than every recovery that the host knew. */
  atMs: z.int().min(1).max(TIME_MS_MAX),
  /** Random ID that distinguishes two cluster recoveries with the same timestamp. */
  id: z.string().regex(/^[0-9a-z]{1,64}$/),
  kind: z.enum(['force', 'restore']),
  /** Name of the host on which the operator ran `--force-new-cluster` or `--restore`. */
  hostname: z.string().max(255),
  /** Last store revision that the recovered cluster shares with the original cluster. */
  revision: z.int().min(0),
}));

const managersSchema = z.array(z.string().max(300)).max(MANAGERS_MAX);

/** Place of a node in a cluster's state. `removed` needs a record of its removal or its leave. */
export type Standing = NonNullable<ClusterSide['standing']>;

/**
 * Managers and last recovery of one copy of a cluster that `--force-new-cluster` or `--restore` has
 * forked. Managers compare these descriptions to find the most recently recovered copy.
 */
export type ClusterSide = Infer<typeof clusterSideSchema>;
export const clusterSideSchema = lazyObject(() => ({
  /** Last `--force-new-cluster` or `--restore` of the cluster. Absent if there was none. */
  recovery: recoverySchema.exactOptional(),
  /** Standing of the requesting node. Older managers omit the field. */
  standing: z.enum(['member', 'removed', 'unknown']).exactOptional(),
  /** True if a recovered cluster has removed the requesting node. Older agents read only this. */
  isRemoved: z.literal(true).exactOptional(),
  /** `host:port` of the managers. */
  managers: managersSchema,
}));

/** Managers and last recovery of a cluster that has been recovered. */
export type RecoveredSide = Infer<typeof recoveredSideSchema>;
export const recoveredSideSchema = lazyObject(() => ({
  recovery: recoverySchema,
  managers: managersSchema,
}));

/** Cluster store tables of the objects that users create, update and remove. */
export const INVENTORY_TABLES = ['services', 'networks', 'secrets', 'configs'] as const;

/** Summary of a recovered cluster, by which a manager of the original finds its losses. */
export type Inventory = Infer<typeof inventorySchema>;
export const inventorySchema = lazyObject(() => ({
  recoveries: z.array(recoverySchema),
  /** Services, networks, secrets and configs that were created before the last recovery. */
  objects: z.array(
    z.object({
      table: z.enum(INVENTORY_TABLES),
      id: z.string(),
      name: z.string(),
      createdAtMs: z.number(),
    }),
  ),
}));

/** Undefined stands for a cluster that was never recovered, and precedes every recovery. */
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
