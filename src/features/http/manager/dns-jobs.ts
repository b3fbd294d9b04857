// Names and records of the jobs that run lego.

import { deleteContent } from '../../../manager/objects/contents.ts';
import { deleteService } from '../../../manager/objects/services.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import { secretNamed } from '../../../manager/state/lookup.ts';
import type { ManagerContext } from '../../../manager/state/manager-context.ts';
import { type Index, subsetOf } from '../../../manager/state/record-indexes.ts';
import { nameKey } from '../../../manager/state/record-keys.ts';
import type { ServiceRecord, TaskRecord } from '../../../manager/state/records.ts';
import type { Draft } from '../../../manager/state/state-writer.ts';
import { newestFirst } from '../../../manager/state/task-states.ts';
import type { ServiceSpec } from '../../../protocol/docker/service-spec.ts';

/** Label of a job and of its secret, with the host name. */
export const HOST_LABEL = 'com.weft.dns-order';
/** Longest run of a job. Some providers publish their zones only every 15 minutes. */
export const JOB_MS_MAX: number = 30 * 60_000;
const NAME_PREFIX = 'weft-http-dns-';

export const DNS_JOBS: Index<'services'> = subsetOf('services', isOfOrder);
export const DNS_JOB_SECRETS: Index<'secrets'> = subsetOf('secrets', isOfOrder);

function isOfOrder({ spec }: { readonly spec: Pick<ServiceSpec, 'Name' | 'Labels'> }): boolean {
  return spec.Labels?.[HOST_LABEL] !== undefined && spec.Name?.startsWith(NAME_PREFIX) === true;
}

/** Returns the name of the job and of the secret for an order's key, so any leader finds them. */
export function jobName({ sha256 }: ManagerContext, key: string): string {
  return NAME_PREFIX + sha256(new TextEncoder().encode(key)).toHex().slice(0, 12);
}

export function findJob(view: StateView, name: string): ServiceRecord | undefined {
  return view.find('services', view.get(nameKey('services', name)) ?? '');
}

export function taskOfJob(view: StateView, job: ServiceRecord): TaskRecord | undefined {
  return [...view.tasksOfService(job.id)].sort(newestFirst)[0];
}

/** Removes a job and its secret, as far as they exist. */
export function removeJob(draft: Draft, name: string, nowMs: number): void {
  const job = findJob(draft, name);
  if (job !== undefined) deleteService(draft, job, nowMs);
  const secret = secretNamed(draft, name);
  if (secret !== undefined) deleteContent(draft, 'secret', secret);
}
