import type { UpdateConfig } from '../../core/service-spec.ts';
import { millisecondsOf } from '../../protocol/common-spec.ts';
import type { ServiceRecord } from '../state/records.ts';

/** Default settings of a rolling update (swarmkit `api/defaults/service.go`). */
export const UPDATE_DEFAULTS = {
  parallelism: 1,
  monitorMs: 5_000,
  failureAction: 'pause',
  order: 'stop-first',
} as const;
/**
 * Extra time that a rolling update monitors its tasks before completing (swarmkit `updater.go`). If
 * the update's `Delay` is at least its `Monitor`, the final monitoring lasts `Delay` plus this
 * time.
 */
const WATCH_AFTER_DELAY_MS = 1_000;

/** A service's update or rollback configuration, with defaults filled in. */
export interface UpdatePolicy {
  /** Maximum number of tasks that a rolling update replaces at once. */
  readonly parallelism: number;
  /** Delay after a new task starts, before the rolling update replaces the next task. */
  readonly delayMs: number;
  /** Period after a task's start within which an exit counts as an update failure. */
  readonly monitorMs: number;
  /**
   * Period for monitoring tasks after a rolling update has replaced the last task, before the
   * update completes.
   */
  readonly watchMs: number;
  readonly failureAction: 'pause' | 'continue' | 'rollback';
  readonly maxFailureRatio: number;
  readonly startsFirst: boolean;
}

/**
 * Returns the service's rollback policy during or after a rollback, and its update policy
 * otherwise.
 */
export function updatePolicyOf(service: ServiceRecord): UpdatePolicy {
  const config = isRollback(service) ? service.spec.RollbackConfig : service.spec.UpdateConfig;
  return resolve(config ?? {});
}

/** Checks whether the service's latest update is a rollback. */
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
