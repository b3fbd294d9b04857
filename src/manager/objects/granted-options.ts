import type { TaskSpec } from '../../protocol/docker/service-spec.ts';
import { neededDevices } from '../../protocol/options/host-config-devices.ts';
import { type HostConfig, parseHostConfig } from '../../protocol/options/host-config-labels.ts';
import { predefinedNetworksOf } from '../spec/predefined-networks.ts';
import type { ServiceRecord, TaskRecord } from '../state/records.ts';

type GrantedSpec = Pick<TaskRecord, 'spec' | 'hasHostOptions'>;

/** Cache for the scheduler, which reads once per node. BOUNDED by the immutable specs. */
const PARSED = new WeakMap<TaskSpec, HostConfig>();

/** Returns a task's host options. The networks `host` and `bridge` count as a network mode. */
export function hostConfigOf({ spec, hasHostOptions }: GrantedSpec): HostConfig {
  const labeled = hasHostOptions === true ? parsed(spec) : {};
  const [network] = predefinedNetworksOf(spec);
  return network === undefined ? labeled : { ...labeled, networkMode: network.name };
}

/** Checks whether a task has a host option, or uses the network `host` or `bridge`. */
export function hasHostConfig(task: GrantedSpec): boolean {
  return Object.keys(hostConfigOf(task)).length > 0;
}

/** Lists the devices that the tasks of a service's current spec need. */
export function devicesOf({ spec, hasHostOptions }: ServiceRecord): string[] {
  return hasHostOptions === true ? neededDevices(parsed(spec.TaskTemplate)) : [];
}

function parsed(spec: TaskSpec): HostConfig {
  let config = PARSED.get(spec);
  if (config === undefined) {
    config = parseStored(spec);
    PARSED.set(spec, config);
  }
  return config;
}

/** Parses stored labels. A manager of an older version may have stored invalid labels. */
function parseStored({ ContainerSpec }: TaskSpec): HostConfig {
  try {
    return parseHostConfig(ContainerSpec.Labels);
  } catch {
    return {};
  }
}
