// Keeps the tasks of a stack that the release 0.1.0 deployed.

import { isSameSpec } from '../../../cli/common/same-spec.ts';
import { engineTaskSpec } from '../../../protocol/docker/engine-spec.ts';
import type { TaskSpec } from '../../../protocol/docker/service-spec.ts';
import { bindReferences, type ContainerSpec, type ServiceSpec } from '../compose/api-objects.ts';
import { normalizePath } from '../compose/file-path.ts';
import { mountsOf } from './normal-mounts.ts';
import type { ObjectIds } from './stack-changes.ts';

const CREATES_PATHS =
  'a missing host path is still created on a node, until the tasks change for another reason: ' +
  'expected bind.create_host_path, as true to keep this or as false to end it';
const KEEPS_VARIABLES =
  "a variable without a value keeps the image's value, until the tasks change for another reason";

/** Fields that that release derived differently from the same Compose file. */
const OLDER_DEFAULTS = [
  { field: 'Mounts', message: CREATES_PATHS, isOlder: addsCreateMountpoint },
  { field: 'Env', message: KEEPS_VARIABLES, isOlder: omitsBareVariables },
] as const;

/** Keeps the stored {@link OLDER_DEFAULTS}, if they are the only reason to replace the tasks. */
export function withOlderDefaults(spec: ServiceSpec, stored: ServiceSpec, ids: ObjectIds) {
  const { ContainerSpec: planned } = spec.TaskTemplate;
  const { ContainerSpec: before } = stored.TaskTemplate;
  const kept = OLDER_DEFAULTS.filter(({ isOlder }) => isOlder(planned, before));
  if (kept.length === 0) return undefined;
  const values = Object.fromEntries(kept.map(({ field }) => [field, before[field] ?? []]));
  const TaskTemplate = { ...spec.TaskTemplate, ContainerSpec: { ...planned, ...values } };
  const older = { ...spec, TaskTemplate };
  const keepsTasks = isSameSpec(tasksOf(bindReferences(older, ids)), tasksOf(stored));
  return keepsTasks ? { spec: older, kept } : undefined;
}

/**
 * Checks whether the stored mounts differ only by `CreateMountpoint`, in mounts for which the files
 * do not set `create_host_path`.
 */
function addsCreateMountpoint({ Mounts = [] }: ContainerSpec, stored: ContainerSpec): boolean {
  const before = mountsOf(stored.Mounts ?? []);
  const creating = before.filter((mount) => mount.BindOptions?.CreateMountpoint);
  const lenient = Mounts.map((mount) =>
    creating.some(({ Target }) => Target === normalizePath(mount.Target ?? ''))
      ? { ...mount, BindOptions: { CreateMountpoint: true, ...mount.BindOptions } }
      : mount,
  );
  return !isSameSpec(mountsOf(Mounts), before) && isSameSpec(mountsOf(lenient), before);
}

/** Checks whether the stored environment differs only by its lack of variables without a value. */
function omitsBareVariables({ Env = [] }: ContainerSpec, stored: ContainerSpec): boolean {
  const valued = Env.filter((line) => line.includes('='));
  return valued.length < Env.length && isSameSpec(valued, stored.Env);
}

/** Returns the parts of a spec whose change replaces the tasks. */
function tasksOf({ TaskTemplate, EndpointSpec }: ServiceSpec): unknown {
  const { ContainerSpec, Networks, Resources, LogDriver } = engineTaskSpec(
    TaskTemplate as TaskSpec,
  );
  const hostPorts = EndpointSpec?.Ports?.filter(({ PublishMode }) => PublishMode === 'host');
  return { ContainerSpec, Networks, Resources, LogDriver, hostPorts };
}
