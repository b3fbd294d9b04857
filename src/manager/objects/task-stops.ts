import { millisecondsOf } from '../../protocol/common-spec.ts';
import type { ContainerSpec } from '../../protocol/docker/container-spec.ts';

/** Docker's default stop grace period. */
const STOP_GRACE_MS = 10_000;

export function stopGraceMsOf({ StopGracePeriod }: ContainerSpec): number {
  return StopGracePeriod === undefined ? STOP_GRACE_MS : millisecondsOf(StopGracePeriod);
}

/** Connections get half of the grace period before the stop signal, and the program all of it. */
export function drainAndStopMsOf(spec: ContainerSpec): number {
  return Math.ceil(1.5 * stopGraceMsOf(spec));
}
