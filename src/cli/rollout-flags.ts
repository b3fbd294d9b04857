import { type Command, Option } from 'commander';
import type { RestartPolicy, UpdateConfig } from '../core/service-spec.ts';
import { definedFields, type Undefinable } from './defined-fields.ts';
import type { ServiceSpec, TaskSpec } from './docker-types.ts';
import { duration, integer, ratio } from './values.ts';

/** An update, and the way back from one. */
type Way = 'update' | 'rollback';

/** `updateParallelism`, `rollbackDelay`, …, parsed. Durations are in nanoseconds. */
export type RolloutFlags = {
  readonly [Name in `${Way}${'Parallelism' | 'Delay' | 'Monitor' | 'MaxFailureRatio'}`]?: number;
} & {
  readonly [Name in 'Order' | 'FailureAction' as `${Way}${Name}`]?: Required<UpdateConfig>[Name];
};

/**
 * What a policy is that somebody sets one flag of (swarmkit `api/defaults/service.go`): in the API a
 * field that is left out would be 0.
 */
const DEFAULTS: UpdateConfig = {
  Parallelism: 1,
  Delay: 0,
  FailureAction: 'pause',
  Monitor: 5e9,
  MaxFailureRatio: 0,
  Order: 'stop-first',
};

/** Adds the flags of both policies. */
export function addRolloutFlags(command: Command): void {
  addWay(command, 'update', 'an update', ['pause', 'continue', 'rollback']);
  addWay(command, 'rollback', 'a rollback', ['pause', 'continue']);
}

function addWay(command: Command, way: Way, what: string, actions: readonly string[]): void {
  command
    .option(
      `--${way}-parallelism <n>`,
      `Tasks that ${what} replaces at a time, 0 for all (default 1)`,
      integer(0),
    )
    .option(`--${way}-delay <duration>`, `Pause of ${what} between tasks (default 0s)`, duration)
    .option(
      `--${way}-monitor <duration>`,
      `How long ${what} watches a new task for failure (default 5s)`,
      duration,
    )
    .option(
      `--${way}-max-failure-ratio <ratio>`,
      `Share of failed tasks, 0 to 1, that ${what} tolerates (default 0)`,
      ratio,
    )
    .addOption(
      new Option(
        `--${way}-failure-action <action>`,
        `What ${what} does on failure (default pause)`,
      ).choices(actions),
    )
    .addOption(
      new Option(
        `--${way}-order <order>`,
        `Whether ${what} stops the old task or starts the new one first (default stop-first)`,
      ).choices(['stop-first', 'start-first']),
    );
}

/** The spec with the policies that the flags ask for. */
export function withRollout(spec: ServiceSpec, flags: RolloutFlags): ServiceSpec {
  const update = policyOf(spec.UpdateConfig, {
    Parallelism: flags.updateParallelism,
    Delay: flags.updateDelay,
    Monitor: flags.updateMonitor,
    MaxFailureRatio: flags.updateMaxFailureRatio,
    FailureAction: flags.updateFailureAction,
    Order: flags.updateOrder,
  });
  const rollback = policyOf(spec.RollbackConfig, {
    Parallelism: flags.rollbackParallelism,
    Delay: flags.rollbackDelay,
    Monitor: flags.rollbackMonitor,
    MaxFailureRatio: flags.rollbackMaxFailureRatio,
    FailureAction: flags.rollbackFailureAction,
    Order: flags.rollbackOrder,
  });
  return {
    ...spec,
    ...(update === undefined ? {} : { UpdateConfig: update }),
    ...(rollback === undefined ? {} : { RollbackConfig: rollback }),
  };
}

function policyOf(
  current: UpdateConfig | undefined,
  asked: Undefinable<Required<UpdateConfig>>,
): UpdateConfig | undefined {
  const given = definedFields(asked);
  return given && { ...(current ?? DEFAULTS), ...given };
}

/** When a task that ended is started again, parsed. Durations are in nanoseconds. */
export interface RestartFlags {
  readonly restartCondition?: Required<RestartPolicy>['Condition'];
  readonly restartDelay?: number;
  readonly restartMaxAttempts?: number;
  readonly restartWindow?: number;
}

/** The policy of a service whose flags set a part of one (swarmkit `api/defaults/service.go`). */
const RESTART_DEFAULTS: RestartPolicy = { Condition: 'any', Delay: 5e9, MaxAttempts: 0 };

/** Adds the flags of the restart policy. */
export function addRestartFlags(command: Command): void {
  command
    .addOption(
      new Option('--restart-condition <condition>', 'When to restart a task (default any)').choices(
        ['none', 'on-failure', 'any'],
      ),
    )
    .option('--restart-delay <duration>', 'Pause before a restart (default 5s)', duration)
    .option('--restart-max-attempts <n>', 'Most restarts (default no limit)', integer(0))
    .option('--restart-window <duration>', 'Time in which restarts are counted', duration);
}

/** A task's spec with the restart policy that the flags ask for. */
export function withRestart(template: TaskSpec, flags: RestartFlags): TaskSpec {
  const changes = definedFields<Required<RestartPolicy>>({
    Condition: flags.restartCondition,
    Delay: flags.restartDelay,
    MaxAttempts: flags.restartMaxAttempts,
    Window: flags.restartWindow,
  });
  if (changes === undefined) return template;
  return {
    ...template,
    RestartPolicy: { ...(template.RestartPolicy ?? RESTART_DEFAULTS), ...changes },
  };
}
