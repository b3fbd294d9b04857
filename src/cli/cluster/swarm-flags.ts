import { type Command, InvalidArgumentError, Option } from 'commander';
import type { Labels, SwarmSpec } from '../../core/docker-api.ts';
import { GRACE_SETTINGS, type GraceSetting, parseGraceMs } from '../../core/options/grace-times.ts';
import { unsupported } from '../common/command.ts';
import { definedFields } from '../common/defined-fields.ts';
import { duration, integer } from '../common/values.ts';

/** Flags of `weft init` and `weft update` for the task history, node failures and Raft. */
export interface SwarmFlags {
  readonly taskHistoryLimit?: number;
  /** Interval between a node's heartbeats in nanoseconds. */
  readonly dispatcherHeartbeat?: number;
  readonly restartGrace?: string;
  readonly silenceGrace?: string;
  readonly outageGrace?: string;
  readonly maxSnapshots?: number;
  readonly snapshotInterval?: number;
}

const { restartGraceMs: RESTART, silenceGraceMs: SILENCE, outageGraceMs: OUTAGE } = GRACE_SETTINGS;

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
    .addOption(grace('--restart-grace', RESTART, 'a restarting agent'))
    .addOption(grace('--silence-grace', SILENCE, 'a silent agent whose host answers'))
    .addOption(grace('--outage-grace', OUTAGE, 'silent nodes while most nodes are silent'))
    .option('--max-snapshots <n>', 'Raft setting of Docker Swarm; has no effect', integer(0))
    .option('--snapshot-interval <n>', 'Raft setting of Docker Swarm; has no effect', integer(0))
    .addOption(externalCa());
}

function grace(flag: string, setting: GraceSetting, holder: string): Option {
  const description = `Time to keep the tasks of ${holder} (default: ${setting.default})`;
  return new Option(`${flag} <duration>`, description).argParser((text) => {
    if (parseGraceMs(setting, text) !== undefined) return text;
    throw new InvalidArgumentError(
      `expected a duration from 0s to ${setting.max} in h, m, s or ms`,
    );
  });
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
  const labels = definedFields<Labels>({
    [RESTART.label]: flags.restartGrace,
    [SILENCE.label]: flags.silenceGrace,
    [OUTAGE.label]: flags.outageGrace,
  });
  return {
    ...spec,
    ...(labels === undefined ? {} : { Labels: { ...spec.Labels, ...(labels as Labels) } }),
    ...(limit === undefined ? {} : { Orchestration: { TaskHistoryRetentionLimit: limit } }),
    ...(period === undefined ? {} : { Dispatcher: { HeartbeatPeriod: period } }),
    ...(raft === undefined ? {} : { Raft: { ...spec.Raft, ...raft } }),
  };
}
