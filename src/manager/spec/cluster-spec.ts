import { z } from 'zod';
import type { SwarmSpec } from '../../core/docker-api.ts';
import { CERTIFICATE_LIFE_MIN_MS, CERTIFICATE_LIFE_MS } from '../../pki/certificate-life.ts';
import {
  countSchema,
  flagSchema,
  integerSchema,
  labelsSchema,
  millisecondsOf,
  nanosecondsSchema,
} from './common-spec.ts';
import { invalid, malformed, notAvailable } from './manager-error.ts';

/** Default number of finished tasks kept per service slot (swarmkit `manager/manager.go`). */
export const TASK_HISTORY_LIMIT = 5;
/**
 * Minimum and maximum heartbeat interval. Shorter intervals make busy hosts look dead, and longer
 * intervals hide dead hosts.
 */
const HEARTBEAT_MS_MIN = 1_000;
const HEARTBEAT_MS_MAX = 60 * 60 * 1_000;
/**
 * Interval between a node's heartbeats, unless the cluster configures another (swarmkit
 * `dispatcher.go`).
 */
export const HEARTBEAT_MS = 5_000;

/** Name of every cluster. swarmkit allows no other name (`manager/state/store/clusters.go`). */
export const CLUSTER_NAME = 'default';

/**
 * Cluster label that controls whether hosts can reach endpoints on overlays: `on` (default) or
 * `off`. The setting is a label so that updates by the docker CLI preserve it.
 */
export const HOST_REACH_LABEL = 'weft.host-reach';

/**
 * Default Raft settings of Docker Swarm (swarmkit `api/defaults`, `ca/config.go`). weft reports
 * these values but does not use them.
 */
export const RAFT = {
  SnapshotInterval: 10_000,
  KeepOldSnapshots: 0,
  LogEntriesForSlowFollowers: 500,
  ElectionTick: 10,
  HeartbeatTick: 1,
} as const;

/** Configurable settings of a cluster. */
export interface ClusterSpec {
  readonly labels: Readonly<Record<string, string>>;
  /** Maximum number of finished tasks kept per service slot (Docker `--task-history-limit`). */
  readonly taskHistoryLimit: number;
  /** Maximum interval between two heartbeats of a node. */
  readonly heartbeatMs: number;
  readonly certificateLifeMs: number;
  /** Counter that an operator changes to force a rotation of the root certificate. */
  readonly forceRotate: number;
  /** True if a restarted manager stays locked until it receives the cluster's unlock key. */
  readonly autolock: boolean;
}

/** Fields of `SwarmSpec` that a request can set. An absent field or 0 selects the default. */
export type ClusterSpecRequest = Omit<SwarmSpec, 'TaskDefaults'>;

const count = countSchema.exactOptional();
const text = z.string('expected a string').exactOptional();

/** Schema of the `SwarmSpec` in a request that creates or updates the cluster. */
export const clusterSpecSchema: z.ZodType<ClusterSpecRequest> = z.strictObject(
  {
    Name: text,
    Labels: labelsSchema.exactOptional(),
    Orchestration: z.strictObject({ TaskHistoryRetentionLimit: count }).exactOptional(),
    Raft: z
      .strictObject({
        SnapshotInterval: count,
        KeepOldSnapshots: count,
        LogEntriesForSlowFollowers: count,
        ElectionTick: integerSchema.exactOptional(),
        HeartbeatTick: integerSchema.exactOptional(),
      })
      .exactOptional(),
    Dispatcher: z
      .strictObject({ HeartbeatPeriod: nanosecondsSchema.exactOptional() })
      .exactOptional(),
    CAConfig: z
      .strictObject({
        NodeCertExpiry: nanosecondsSchema.exactOptional(),
        ExternalCAs: z.array(z.unknown()).exactOptional(),
        SigningCACert: text,
        SigningCAKey: text,
        ForceRotate: count,
      })
      .exactOptional(),
    EncryptionConfig: z
      .strictObject({ AutoLockManagers: flagSchema.exactOptional() })
      .exactOptional(),
  },
  'expected a JSON object',
);

/**
 * Validates a requested `SwarmSpec` and returns the cluster's settings, with defaults applied.
 *
 * @throws {ManagerError} MALFORMED or INVALID for an invalid value, NOT_AVAILABLE for external CAs
 *   and non-default Raft settings
 */
export function readClusterSpec(request: ClusterSpecRequest): ClusterSpec {
  if (request.Name !== undefined && request.Name !== '' && request.Name !== CLUSTER_NAME) {
    throw malformed('swarm spec must be named "default"', 'Name');
  }
  refuseRaft(request.Raft ?? {});
  const { Labels = {}, Orchestration, Dispatcher, CAConfig = {}, EncryptionConfig } = request;
  if ((CAConfig.ExternalCAs ?? []).length > 0) {
    throw notAvailable('CAConfig.ExternalCAs cannot be set: weft signs certificates itself');
  }
  const hostReach = Labels[HOST_REACH_LABEL] ?? 'on';
  if (hostReach !== 'on' && hostReach !== 'off') {
    throw invalid(
      `Invalid Labels["${HOST_REACH_LABEL}"]: expected "on" or "off"; ${JSON.stringify(hostReach)} was given`,
      'Labels',
    );
  }
  const periodMs = millisecondsOf(Dispatcher?.HeartbeatPeriod ?? 0);
  if (periodMs !== 0 && (periodMs < HEARTBEAT_MS_MIN || periodMs > HEARTBEAT_MS_MAX)) {
    throw invalid(
      `Invalid Dispatcher.HeartbeatPeriod: expected 0, for the default of 5 s, or from 1 s to 1 h in nanoseconds; ${Dispatcher?.HeartbeatPeriod} was given`,
      'Dispatcher.HeartbeatPeriod',
    );
  }
  return {
    labels: Labels,
    taskHistoryLimit: Orchestration?.TaskHistoryRetentionLimit ?? TASK_HISTORY_LIMIT,
    heartbeatMs: periodMs === 0 ? HEARTBEAT_MS : periodMs,
    certificateLifeMs: certificateLife(CAConfig.NodeCertExpiry ?? 0),
    forceRotate: CAConfig.ForceRotate ?? 0,
    autolock: EncryptionConfig?.AutoLockManagers ?? false,
  };
}

function certificateLife(nanoseconds: number): number {
  const lifeMs = millisecondsOf(nanoseconds);
  if (lifeMs === 0) return CERTIFICATE_LIFE_MS;
  if (lifeMs >= CERTIFICATE_LIFE_MIN_MS) return lifeMs;
  throw invalid('minimum certificate expiry time is: 1h0m0s', 'CAConfig.NodeCertExpiry');
}

function refuseRaft(requested: NonNullable<ClusterSpecRequest['Raft']>): void {
  for (const [field, defaultValue] of Object.entries(RAFT)) {
    const value = requested[field as keyof typeof RAFT] ?? 0;
    if (value === 0 || value === defaultValue) continue;
    throw notAvailable(
      `Raft.${field} cannot be set to ${value}: the Raft log of a weft cluster is etcd's`,
    );
  }
}
