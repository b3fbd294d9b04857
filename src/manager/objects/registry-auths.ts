import type { Random } from '../../core/capabilities.ts';
import { preconditionFailed } from '../../protocol/http/manager-error.ts';
import type { StateView } from '../state/cluster-state.ts';
import { newId } from '../state/ids.ts';
import type { RegistryAuth, ServiceRecord } from '../state/records.ts';
import { isFinished, isLive } from '../state/task-states.ts';

/**
 * Source of the registry credentials for a service's new tasks. `given` uses the request's
 * credentials, if any. `kept` reuses the credentials of the current or previous spec.
 */
export type RegistryAuthChange =
  | { readonly kind: 'given'; readonly value: string | undefined }
  | { readonly kind: 'kept'; readonly from: 'current' | 'previous' };

/**
 * Chooses the credentials of a new or updated service. Unchanged ones keep their ID.
 *
 * @throws {ManagerError} PRECONDITION if those of a missing previous spec are requested
 */
export function chooseRegistryAuth(
  service: ServiceRecord | undefined,
  change: RegistryAuthChange,
  random: Random,
): RegistryAuth | undefined {
  const known = service?.registryAuths ?? [];
  if (change.kind === 'given') {
    const { value } = change;
    if (value === undefined) return undefined;
    return known.find((auth) => auth.value === value) ?? { id: newId(random), value };
  }
  if (change.from === 'current') return known.find(({ id }) => id === service?.registryAuthId);
  if (service?.previous === undefined) {
    throw preconditionFailed('service does not have a previous spec');
  }
  const { registryAuthId } = service.previous;
  return known.find(({ id }) => id === registryAuthId);
}

/**
 * Returns a copy of `service` whose new tasks use the registry credentials `own`. Keeps older
 * credentials only if the previous spec or an active task uses them. The stored credentials are
 * thus BOUNDED by the spec versions that still have tasks.
 */
export function withRegistryAuth(
  view: StateView,
  service: ServiceRecord,
  own: RegistryAuth | undefined,
): ServiceRecord {
  const { registryAuths: known = [], registryAuthId: _, ...rest } = service;
  const used = new Set([service.previous?.registryAuthId]);
  for (const task of view.tasksOfService(service.id)) {
    if (isLive(task) && !isFinished(task.status.state)) used.add(task.registryAuthId);
  }
  const others = known.filter(({ id }) => used.has(id) && id !== own?.id);
  const registryAuths = own === undefined ? others : [...others, own];
  return {
    ...rest,
    ...(registryAuths.length === 0 ? {} : { registryAuths }),
    ...(own === undefined ? {} : { registryAuthId: own.id }),
  };
}
