import type { Option } from 'commander';
import type { RestartPolicy, UpdateConfig } from '../../protocol/docker/service-spec.ts';
import { definedFields, type Undefinable } from '../common/defined-fields.ts';
import type { ServiceSpec, TaskSpec } from '../common/docker-types.ts';
import { choice, type Flag, flag, type Parsed } from '../common/flags.ts';
import { duration, integer, ratio } from '../common/values.ts';

/** Name of a policy, and the prefix of its flags, such as `--update-delay`. */
type RolloutKind = 'update' | 'rollback';

/** Parsed update and rollback flags, such as `updateParallelism`. Durations are in nanoseconds. */
export type RolloutFlags = {
  readonly [Name in `${RolloutKind}${'Parallelism' | 'Delay' | 'Monitor' | 'MaxFailureRatio'}`]?: number;
} & {
  readonly [Name in
    | 'Order'
    | 'FailureAction' as `${RolloutKind}${Name}`]?: Required<UpdateConfig>[Name];
};

/**
 * Default update and rollback policy (swarmkit `api/defaults/service.go`). The CLI sends all
 * fields, because the API reads an omitted field as 0.
 */
const DEFAULTS: UpdateConfig = {
  Parallelism: 1,
  Delay: 0,
  FailureAction: 'pause',
  Monitor: 5e9,
  MaxFailureRatio: 0,
  Order: 'stop-first',
};

export const ROLLOUT_FLAGS: readonly Flag[] = [
  ...policyFlags('update', 'an update', ['pause', 'continue', 'rollback']),
  ...policyFlags('rollback', 'a rollback', ['pause', 'continue']),
];

function policyFlags(kind: RolloutKind, noun: string, actions: readonly string[]): Option[] {
  return [
    flag(
      `--${kind}-parallelism <n>`,
      `Maximum number of tasks that ${noun} replaces simultaneously; 0 for all (default: 1)`,
      integer(0),
    ),
    flag(
      `--${kind}-delay <duration>`,
      `Delay before ${noun} replaces the next task (default: 0s)`,
      duration,
    ),
    flag(
      `--${kind}-monitor <duration>`,
      `Time after a new task's start in which its failure counts against the ${kind} (default: 5s)`,
      duration,
    ),
    flag(
      `--${kind}-max-failure-ratio <ratio>`,
      `Share of the tasks that may fail before ${noun} counts as failed, from 0 to 1 (default: 0)`,
      ratio,
    ),
    choice(
      `--${kind}-failure-action <action>`,
      `Action when ${noun} has failed (default: pause)`,
      actions,
    ),
    choice(
      `--${kind}-order <order>`,
      `Order in which ${noun} stops the old task and starts the new task (default: stop-first)`,
      ['stop-first', 'start-first'],
    ),
  ];
}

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
  requested: Undefinable<Required<UpdateConfig>>,
): UpdateConfig | undefined {
  const given = definedFields(requested);
  return given && { ...(current ?? DEFAULTS), ...given };
}

export const RESTART_FLAGS = [
  choice(
    '--restart-condition <condition>',
    'Replace a task that has exited: never, only after a failure, or always (default: any)',
    ['none', 'on-failure', 'any'],
  ),
  flag('--restart-delay <duration>', 'Delay between restart attempts (default: 5s)', duration),
  flag(
    '--restart-max-attempts <n>',
    'Maximum number of restarts before giving up (default: unlimited)',
    integer(0),
  ),
  flag(
    '--restart-window <duration>',
    'Window in which restarts count toward --restart-max-attempts (default: unlimited)',
    duration,
  ),
];
export type RestartFlags = Parsed<typeof RESTART_FLAGS>;

/** Supplies the fields that the flags leave unset (swarmkit `api/defaults/service.go`). */
const RESTART_DEFAULTS: RestartPolicy = { Condition: 'any', Delay: 5e9, MaxAttempts: 0 };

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
