import type { SwarmSpec } from '../../protocol/docker/docker-api.ts';
import {
  CLUSTER_OPTIONS,
  CLUSTER_SWITCHES,
  type ClusterOption,
  GRACE_SETTINGS,
} from '../../protocol/options/cluster-labels.ts';
import type { EncryptionMode } from '../../protocol/options/encryption-mode.ts';
import { definedFields } from '../common/defined-fields.ts';
import {
  choice,
  type Flag,
  flag,
  helpOf,
  labelText,
  type Parsed,
  unsupported,
} from '../common/flags.ts';
import { duration, integer, textOf } from '../common/values.ts';

export const EXTERNAL_CA = unsupported(
  '--external-ca <spec>',
  'weft signs the certificates of its nodes itself',
);

export const AVAILABILITY = choice(
  '--availability <mode>',
  'Whether the node takes tasks: a paused node keeps its tasks but gets no new ones, and a drained node loses them (default: active)',
  ['active', 'pause', 'drain'],
);

export const CERT_EXPIRY = flag(
  '--cert-expiry <duration>',
  'Validity period for node certificates (default: 2160h)',
  duration,
);

export const SWITCH_FLAGS = CLUSTER_SWITCHES.map(settingFlag);

/** Flags for the task history, node failures and Raft. */
export const SWARM_FLAGS = [
  flag(
    '--task-history-limit <n>',
    'Number of finished tasks to keep for each slot (default: 5)',
    integer(0),
  ),
  flag(
    '--dispatcher-heartbeat <duration>',
    "Interval between a node's heartbeats (default: 5s)",
    duration,
  ),
  ...Object.values(GRACE_SETTINGS).map(settingFlag),
  flag('--max-snapshots <n>', 'Raft setting of Docker Swarm; has no effect', integer(0)),
  flag('--snapshot-interval <n>', 'Raft setting of Docker Swarm; has no effect', integer(0)),
  EXTERNAL_CA,
];

/** Settings that both `weft init` and `weft update` accept. */
export type ClusterSettings = Parsed<[...typeof SWARM_FLAGS, typeof CERT_EXPIRY]> & {
  readonly autolock?: boolean;
  readonly encryption?: EncryptionMode;
};

function settingFlag(row: ClusterOption): Flag {
  if (row.choices !== undefined) {
    const option = choice(row.flag, helpOf(row), row.choices);
    return option.optional ? option.preset('on') : option;
  }
  return flag(row.flag, helpOf(row), textOf(row));
}

/** Returns a copy of the cluster's spec with `settings` applied. */
export function withSettings(spec: SwarmSpec, settings: ClusterSettings): SwarmSpec {
  const {
    autolock,
    certExpiry: expiry,
    taskHistoryLimit: limit,
    dispatcherHeartbeat: period,
  } = settings;
  const raft = definedFields<NonNullable<SwarmSpec['Raft']>>({
    KeepOldSnapshots: settings.maxSnapshots,
    SnapshotInterval: settings.snapshotInterval,
  });
  const labels = Object.fromEntries(
    CLUSTER_OPTIONS.flatMap((row) => {
      const text = labelText(row, settings);
      return text === undefined ? [] : [[row.label, text]];
    }),
  );
  return {
    ...spec,
    ...(Object.keys(labels).length === 0 ? {} : { Labels: { ...spec.Labels, ...labels } }),
    ...(autolock === undefined ? {} : { EncryptionConfig: { AutoLockManagers: autolock } }),
    ...(expiry === undefined ? {} : { CAConfig: { ...spec.CAConfig, NodeCertExpiry: expiry } }),
    ...(limit === undefined ? {} : { Orchestration: { TaskHistoryRetentionLimit: limit } }),
    ...(period === undefined ? {} : { Dispatcher: { HeartbeatPeriod: period } }),
    ...(raft === undefined ? {} : { Raft: { ...spec.Raft, ...raft } }),
  };
}
