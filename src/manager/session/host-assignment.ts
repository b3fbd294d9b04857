import { isGpuKind } from '../../protocol/options/host-config-devices.ts';
import type { HostConfig } from '../../protocol/options/host-config-labels.ts';
import type { ServiceAssignment } from '../../protocol/session-protocol.ts';
import { devicesOf, hostConfigOf } from '../objects/granted-options.ts';
import type { ServiceRecord, TaskRecord } from '../state/records.ts';

/**
 * Returns the host options that the leader sends to a task's node, or undefined if there are none.
 * A request for a number of GPUs selects the named GPUs that the task has reserved. The engine
 * would give every task the first GPUs of the host.
 */
export function hostAssignment(task: TaskRecord): HostConfig | undefined {
  const config = hostConfigOf(task);
  if (Object.keys(config).length === 0) return undefined;
  const reserved = (task.genericResources ?? []).flatMap(({ NamedResourceSpec: named }) =>
    named !== undefined && isGpuKind(named.Kind) ? [named.Value] : [],
  );
  if (config.gpus === undefined || reserved.length === 0) return config;
  const gpus = config.gpus.map((request) => {
    const { count = 1, ...rest } = request;
    if (request.deviceIds !== undefined || count === 0) return request;
    if (count === 'all') return { ...rest, deviceIds: reserved };
    return count > reserved.length ? request : { ...rest, deviceIds: reserved.slice(0, count) };
  });
  return { ...config, gpus };
}

/**
 * Returns the variables that tell a task its generic resources, such as `DOCKER_RESOURCE_GPU=a,b`
 * (swarmkit `genericresource.EnvFormat`). NVIDIA's container runtime reads them.
 */
export function resourceVariables({ genericResources = [] }: TaskRecord): string[] {
  const units = genericResources.flatMap(
    (one) => one.NamedResourceSpec ?? one.DiscreteResourceSpec ?? [],
  );
  return Array.from(
    Map.groupBy(units, ({ Kind }) => Kind.toUpperCase()),
    ([kind, ofKind]) => `DOCKER_RESOURCE_${kind}=${ofKind.map(({ Value }) => Value).join(',')}`,
  );
}

/**
 * Returns the devices that every node must look for on behalf of a service. Includes the devices of
 * the previous spec, whose tasks may still be waiting for a node.
 */
export function wantedDevices(service: ServiceRecord): Pick<ServiceAssignment, 'devices'> {
  const { spec } = service.previous ?? service;
  const devices = [...new Set([...devicesOf(service), ...devicesOf({ ...service, spec })])];
  return devices.length === 0 ? {} : { devices };
}
