import type { Random } from '../../core/capabilities.ts';
import { preconditionFailed } from '../spec/manager-error.ts';
import type { StateView } from '../state/cluster-state.ts';
import { newId } from '../state/ids.ts';
import type { RegistryAuth, ServiceRecord } from '../state/records.ts';
import { isFinished, isLive } from '../state/task-states.ts';

/**
 * By what the images of a service's next tasks are pulled: by what the request brought, which may be
 * nothing, or by what the service, or its previous form, has.
 */
export type RegistryAuthChange =
  | { readonly kind: 'given'; readonly value: string | undefined }
  | { readonly kind: 'kept'; readonly from: 'current' | 'previous' };

/**
 * The credentials of a service that is made or changed. The same credentials keep their id.
 *
 * @param service - As it is; undefined if it is made.
 * @throws {ManagerError} PRECONDITION if those of a previous form are wanted, and there is none
 */
export function chooseRegistryAuth(
  service: ServiceRecord | undefined,
  wish: RegistryAuthChange,
  random: Random,
): RegistryAuth | undefined {
  const known = service?.registryAuths ?? [];
  if (wish.kind === 'given') {
    const { value } = wish;
    if (value === undefined) return undefined;
    return known.find((auth) => auth.value === value) ?? { id: newId(random), value };
  }
  if (wish.from === 'current') return known.find(({ id }) => id === service?.registryAuthId);
  if (service?.previous === undefined) {
    throw preconditionFailed('service does not have a previous spec');
  }
  const { registryAuthId } = service.previous;
  return known.find(({ id }) => id === registryAuthId);
}

/**
 * `service` with `own` as the credentials of its next tasks. It keeps those of its previous form and of its
 * tasks, and no others: BOUNDED by the forms of it that have tasks.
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
