import * as z from 'zod';
import { NANOSECONDS_PER_MS } from '../../core/durations.ts';
import {
  flagSchema,
  integerSchema,
  labelsSchema,
  millisecondsOf,
  nanosecondsSchema,
  uint64Schema,
} from '../../protocol/common-spec.ts';
import type { SwarmSpec } from '../../protocol/docker/docker-api.ts';
import { invalid, malformed, notAvailable } from '../../protocol/http/manager-error.ts';
import { CLUSTER_OPTIONS, ENCRYPTION_OPTION } from '../../protocol/options/cluster-labels.ts';
import type { EncryptionMode } from '../../protocol/options/encryption-mode.ts';
import {
  CERTIFICATE_LIFE_MIN_MS,
  CERTIFICATE_LIFE_MS,
} from '../../protocol/pki/certificate-life.ts';

/** Default number of finished tasks kept per service slot (swarmkit `manager/manager.go`). */
const TASK_HISTORY_LIMIT = 5;
/** Maximum number of finished tasks kept per slot if a negative limit asks for all of them. */
const UNLIMITED_HISTORY_MAX = 1_000;
/** Bounds of the interval. Shorter ones make busy hosts look dead, longer ones hide dead hosts. */
const HEARTBEAT_MS_MIN = 1_000;
const HEARTBEAT_MS_MAX = 60 * 60 * 1_000;
/** Default interval between a node's heartbeats (swarmkit `dispatcher.go`). */
export const HEARTBEAT_MS = 5_000;

/** Name of every cluster. swarmkit allows no other name (`manager/state/store/clusters.go`). */
export const CLUSTER_NAME = 'default';

/** Default Raft settings of Docker Swarm (swarmkit `api/defaults`, `ca/config.go`). */
const RAFT = {
  SnapshotInterval: 10_000,
  KeepOldSnapshots: 0,
  LogEntriesForSlowFollowers: 500,
  ElectionTick: 10,
  HeartbeatTick: 1,
} as const;

/**
 * Settings that the API returns as a client gave them. `Raft` has no effect, and `TaskDefaults`
 * only with bounded logs. The other values take effect within bounds.
 */
export type RequestedSettings = Pick<
  SwarmSpec,
  'Raft' | 'TaskDefaults' | 'Dispatcher' | 'Orchestration'
>;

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
  readonly requested: RequestedSettings;
  /** Absent if the request names no mode. */
  readonly encryption?: EncryptionMode;
}

/** `SwarmSpec` of a request. An absent field or 0 selects the default. */
export type ClusterSpecRequest = SwarmSpec;

const count = uint64Schema.exactOptional();
const text = z.string('expected a string').exactOptional();

export const clusterSpecSchema: z.ZodType<ClusterSpecRequest> = z.strictObject(
  {
    Name: text,
    Labels: labelsSchema.exactOptional(),
    Orchestration: z
      .strictObject({ TaskHistoryRetentionLimit: integerSchema.exactOptional() })
      .exactOptional(),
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
    TaskDefaults: z
      .strictObject({
        LogDriver: z
          .strictObject({ Name: text, Options: labelsSchema.exactOptional() })
          .exactOptional(),
      })
      .exactOptional(),
    EncryptionConfig: z
      .strictObject({ AutoLockManagers: flagSchema.exactOptional() })
      .exactOptional(),
  },
  'expected a JSON object',
);

/** Applies defaults. Throws MALFORMED or INVALID, and NOT_AVAILABLE for external CAs. */
export function readClusterSpec(request: ClusterSpecRequest): ClusterSpec {
  if (request.Name !== undefined && request.Name !== '' && request.Name !== CLUSTER_NAME) {
    throw malformed('swarm spec must be named "default"', 'Name');
  }
  const { Labels = {}, CAConfig = {}, EncryptionConfig } = request;
  const { Raft = {}, TaskDefaults = {}, Dispatcher = {}, Orchestration = {} } = request;
  if ((CAConfig.ExternalCAs ?? []).length > 0) {
    throw notAvailable('CAConfig.ExternalCAs cannot be set: weft signs certificates itself');
  }
  for (const { label, parse, expected } of CLUSTER_OPTIONS) {
    const value = Labels[label];
    if (value === undefined || parse(value) !== undefined) continue;
    throw invalid(
      `Invalid Labels["${label}"]: expected ${expected}; ${JSON.stringify(value)} was given`,
      'Labels',
    );
  }
  const encryption = ENCRYPTION_OPTION.parse(Labels[ENCRYPTION_OPTION.label] ?? '');
  return {
    labels: Labels,
    ...(encryption && { encryption }),
    taskHistoryLimit: historyLimit(Orchestration.TaskHistoryRetentionLimit),
    heartbeatMs: boundedHeartbeatMs(Dispatcher.HeartbeatPeriod),
    certificateLifeMs: certificateLife(CAConfig.NodeCertExpiry ?? 0),
    forceRotate: CAConfig.ForceRotate ?? 0,
    autolock: EncryptionConfig?.AutoLockManagers ?? false,
    requested: { Raft, TaskDefaults, Dispatcher, Orchestration },
  };
}

/**
 * Returns the requested settings of a cluster, with defaults applied. An older manager updates only
 * the effective values, so a requested value counts only while it leads to the effective value.
 */
export function reportedSettings(
  cluster: Pick<ClusterSpec, 'taskHistoryLimit'> & Partial<ClusterSpec>,
): Required<RequestedSettings> {
  const { requested = {}, taskHistoryLimit, heartbeatMs = HEARTBEAT_MS } = cluster;
  const limit = requested.Orchestration?.TaskHistoryRetentionLimit ?? taskHistoryLimit;
  const periodNs = requested.Dispatcher?.HeartbeatPeriod;
  return {
    Orchestration: {
      TaskHistoryRetentionLimit:
        historyLimit(limit) === taskHistoryLimit ? limit : taskHistoryLimit,
    },
    Raft: { ...RAFT, ...givenFields(requested.Raft) },
    Dispatcher: {
      HeartbeatPeriod:
        periodNs && boundedHeartbeatMs(periodNs) === heartbeatMs
          ? periodNs
          : heartbeatMs * NANOSECONDS_PER_MS,
    },
    TaskDefaults: requested.TaskDefaults ?? {},
  };
}

/**
 * Applies the settings of a request to a cluster's current spec, as `ForceNewCluster` does (moby
 * `MergeSwarmSpecToGRPC`). A setting that is absent, 0 or false keeps its current value.
 */
export function mergeSpecs(current: SwarmSpec, request: ClusterSpecRequest): SwarmSpec {
  const { Labels, Raft, Dispatcher, CAConfig, TaskDefaults, EncryptionConfig } = request;
  return {
    ...current,
    Labels: { ...current.Labels, ...Labels },
    Orchestration: { ...current.Orchestration, ...request.Orchestration },
    Raft: { ...current.Raft, ...givenFields(Raft) },
    Dispatcher: { ...current.Dispatcher, ...givenFields(Dispatcher) },
    CAConfig: { ...current.CAConfig, ...givenFields(CAConfig) },
    TaskDefaults: { ...current.TaskDefaults, ...TaskDefaults },
    EncryptionConfig: { ...current.EncryptionConfig, ...givenFields(EncryptionConfig) },
  };
}

/** Drops the fields with zero values, which Go clients send in place of absent fields. */
function givenFields(fields: object = {}): object {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value));
}

function historyLimit(limit = TASK_HISTORY_LIMIT): number {
  return limit < 0 ? UNLIMITED_HISTORY_MAX : limit;
}

function boundedHeartbeatMs(periodNs = 0): number {
  if (periodNs === 0) return HEARTBEAT_MS;
  return Math.min(Math.max(millisecondsOf(periodNs), HEARTBEAT_MS_MIN), HEARTBEAT_MS_MAX);
}

function certificateLife(nanoseconds: number): number {
  const lifeMs = millisecondsOf(nanoseconds);
  if (lifeMs === 0) return CERTIFICATE_LIFE_MS;
  if (lifeMs >= CERTIFICATE_LIFE_MIN_MS) return lifeMs;
  throw invalid('minimum certificate expiry time is: 1h0m0s', 'CAConfig.NodeCertExpiry');
}
