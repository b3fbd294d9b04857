import { millisecondsOf } from '../../protocol/common-spec.ts';
import type { UpdateConfig } from '../../protocol/docker/service-spec.ts';
import type { ServiceRecord } from '../state/records.ts';

/** Default settings of a rolling update (swarmkit `api/defaults/service.go`). */
const UPDATE_DEFAULTS = {
  parallelism: 1,
  monitorMs: 5_000,
  failureAction: 'pause',
  order: 'stop-first',
} as const;
/** Added to a `Delay` that is at least `Monitor`, for the last watch (swarmkit `updater.go`). */
const WATCH_AFTER_DELAY_MS = 1_000;

/** A service's update or rollback configuration, with defaults filled in. */
export interface UpdatePolicy {
  /** Maximum number of tasks that a rolling update replaces at once. */
  readonly parallelism: number;
  /** Delay after a new task starts, before the rolling update replaces the next task. */
  readonly delayMs: number;
  /** Period after a task's start within which an exit counts as an update failure. */
  readonly monitorMs: number;
  /** Period between the last replacement and the completion of the update. */
  readonly watchMs: number;
  readonly failureAction: 'pause' | 'continue' | 'rollback';
  readonly maxFailureRatio: number;
  readonly startsFirst: boolean;
}

/** Returns the rollback policy during or after a rollback, and otherwise the update policy. */
export function updatePolicyOf(service: ServiceRecord): UpdatePolicy {
  const config = isRollback(service) ? service.spec.RollbackConfig : service.spec.UpdateConfig;
  return resolve(config ?? {});
}

export function isRollback({ update }: ServiceRecord): boolean {
  return update?.state.startsWith('rollback_') ?? false;
}

function resolve(config: UpdateConfig): UpdatePolicy {
  // The API stores an absent `Parallelism` as 0. Only a stored spec without the field means 1.
  const { Parallelism = UPDATE_DEFAULTS.parallelism, Delay = 0, Monitor = 0 } = config;
  const delayMs = millisecondsOf(Delay);
  const monitorMs = Monitor === 0 ? UPDATE_DEFAULTS.monitorMs : millisecondsOf(Monitor);
  return {
    parallelism: Parallelism === 0 ? Number.POSITIVE_INFINITY : Parallelism,
    delayMs,
    monitorMs,
    watchMs: delayMs >= monitorMs ? delayMs + WATCH_AFTER_DELAY_MS : monitorMs,
    failureAction: config.FailureAction || UPDATE_DEFAULTS.failureAction,
    maxFailureRatio: config.MaxFailureRatio ?? 0,
    startsFirst: config.Order === 'start-first',
  };
}
