// Progress and texts for a service whose update runs its canary tasks.

import { countOf, percentOf } from '../../core/phrases.ts';
import { CANARY_BYPASS, POLICIES, readPolicies } from '../../protocol/options/service-policies.ts';
import { refused } from '../common/cli-error.ts';
import type { Service, Task } from '../common/docker-types.ts';
import { assessConvergence, type Convergence } from './convergence.ts';
import { hasBypassInMessage } from './release-0.3.0-statuses.ts';

/**
 * Computes the progress of the canary tasks (`upToDate`), and of the old tasks that scaling has
 * added. Skips failing old tasks, which the update may be meant to repair.
 */
export function assessCanary(
  service: Service,
  tasks: readonly Task[],
  upToDate: readonly Task[],
): Convergence {
  const ids = new Set(upToDate.map(({ ID }) => ID));
  const older = tasks.filter(({ ID }) => !ids.has(ID));
  const old = assessConvergence(service, older, older);
  const Replicas = service.UpdateStatus?.Canary?.DesiredTasks ?? 0;
  const Spec = { ...service.Spec, Mode: { Replicated: { Replicas } } };
  const canary = assessConvergence({ Spec }, upToDate, upToDate);
  const awaited = old.slots.filter(({ isDone, error }) => isDone || error === '');
  const own = canary.slots.map((slot) => ({
    ...slot,
    name: marked(slot.name),
    isCanary: true as const,
  }));
  const slots = [...awaited, ...own];
  const desired = canary.desired + old.desired - (old.slots.length - awaited.length);
  const done = canary.done + old.done;
  return { desired, done, isConverged: done === desired, slots };
}

/** Marks the name of a task or slot as that of a canary. */
export function marked(name: string): string {
  return `${name} (canary)`;
}

export function hasCanary(service: Service | undefined): boolean {
  return service?.UpdateStatus?.Canary !== undefined;
}

/** Refuses `--canary none`, which would continue the update. A user could mean the opposite. */
export function refuseRunningCanary({ Spec, UpdateStatus }: Service): void {
  if (UpdateStatus?.Canary === undefined) return;
  throw refused(
    `Cannot use --canary none: service ${Spec?.Name} runs a canary, expected --continue or --rollback first`,
  );
}

export function undecidedReason({ UpdateStatus }: Service): string {
  const message = UpdateStatus?.Message;
  return `its canary awaits a decision${message ? ` (${message})` : ''}`;
}

/** Returns a line if the leader has seen connections that bypass a canary's share. */
export function bypassNote({ UpdateStatus }: Service): string[] {
  const { Canary, Message = '' } = UpdateStatus ?? {};
  return (Canary?.IsBypassed ?? hasBypassInMessage(Message)) ? [`canary: ${CANARY_BYPASS}`] : [];
}

/** Describes a running canary, and the commands that end it. */
export function canaryNextSteps({ Spec = {}, UpdateStatus }: Service): string {
  const { Share = 0, DesiredTasks = 0 } = UpdateStatus?.Canary ?? {};
  const isTimed = readPolicies(Spec.Labels).canaryTimeMs !== undefined;
  const decision = isTimed
    ? `The update continues or rolls back by itself after ${Spec.Labels?.[POLICIES.canaryTimeMs.label]}. To continue, the canary needs a connection.`
    : 'The update waits for your decision.';
  return [
    `verify: Canary is running: ${countOf(DesiredTasks, 'task')} with ${percentOf(Share)} of the new connections`,
    decision,
    `  weft service inspect --pretty ${Spec.Name}      shows the failures`,
    `  weft service update --continue ${Spec.Name}     replaces the old tasks`,
    `  weft service update --rollback ${Spec.Name}     removes the canary`,
  ].join('\n');
}
