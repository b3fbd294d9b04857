import { type Command, Option } from 'commander';
import type { SwarmSpec } from '../../core/docker-api.ts';
import { GRACE_SETTINGS } from '../../core/options/cluster-labels.ts';
import { unsupported } from '../common/command.ts';
import { definedFields } from '../common/defined-fields.ts';
import { duration, integer } from '../common/values.ts';
import { settingFlag } from './cluster-settings.ts';

/** Flags of `weft init` and `weft update` for the task history, node failures and Raft. */
export interface SwarmFlags {
  readonly taskHistoryLimit?: number;
  /** Interval between a node's heartbeats in nanoseconds. */
  readonly dispatcherHeartbeat?: number;
  readonly maxSnapshots?: number;
  readonly snapshotInterval?: number;
}

/** Adds the flags of {@link SwarmFlags} to a command. */
export function addSwarmFlags(command: Command): Command {
  return command
    .option(
      '--task-history-limit <n>',
      'Number of finished tasks to keep for each slot (default: 5)',
      integer(0),
    )
    .option(
      '--dispatcher-heartbeat <duration>',
      "Interval between a node's heartbeats (default: 5s)",
      duration,
    )
    .addOption(settingFlag(GRACE_SETTINGS.restartGraceMs))
    .addOption(settingFlag(GRACE_SETTINGS.silenceGraceMs))
    .addOption(settingFlag(GRACE_SETTINGS.outageGraceMs))
    .option('--max-snapshots <n>', 'Raft setting of Docker Swarm; has no effect', integer(0))
    .option('--snapshot-interval <n>', 'Raft setting of Docker Swarm; has no effect', integer(0))
    .addOption(externalCa());
}

/** Creates the `--external-ca` flag, which weft refuses. */
export function externalCa(): Option {
  return unsupported('--external-ca <spec>', 'weft signs the certificates of its nodes itself');
}

/** Creates the `--availability` flag of a command that creates or updates a node. */
export function availability(): Option {
  const modes = ['active', 'pause', 'drain'];
  return new Option('--availability <mode>', 'Availability of the node').choices(modes);
}

/** Returns a copy of the cluster's spec with `flags` applied. */
export function withSwarmFlags(spec: SwarmSpec, flags: SwarmFlags): SwarmSpec {
  const { taskHistoryLimit: limit, dispatcherHeartbeat: period } = flags;
  const raft = definedFields<NonNullable<SwarmSpec['Raft']>>({
    KeepOldSnapshots: flags.maxSnapshots,
    SnapshotInterval: flags.snapshotInterval,
  });
  return {
    ...spec,
    ...(limit === undefined ? {} : { Orchestration: { TaskHistoryRetentionLimit: limit } }),
    ...(period === undefined ? {} : { Dispatcher: { HeartbeatPeriod: period } }),
    ...(raft === undefined ? {} : { Raft: { ...spec.Raft, ...raft } }),
  };
}
