import { findPredefined, type PredefinedNetwork } from '../../protocol/docker/engine-networks.ts';
import type { ServiceSpec, TaskSpec } from '../../protocol/docker/service-spec.ts';
import { HOST_OPTIONS } from '../../protocol/options/host-config-labels.ts';

export function predefinedNetworksOf({ Networks = [] }: TaskSpec): PredefinedNetwork[] {
  return Networks.flatMap(({ Target }) => findPredefined(Target) ?? []);
}

/** Returns the targets of a service's network attachments, except for `host` and `bridge`. */
export function overlaysOf({ TaskTemplate: { Networks = [] } }: ServiceSpec): string[] {
  return Networks.map(({ Target }) => Target).filter((target) => !findPredefined(target));
}

/** Checks whether a service's containers share the network namespace of their host. */
export function usesHostNetwork(task: TaskSpec): boolean {
  return (
    task.ContainerSpec.Labels?.[HOST_OPTIONS.networkMode.label] === 'host' ||
    predefinedNetworksOf(task).some(({ name }) => name === 'host')
  );
}
