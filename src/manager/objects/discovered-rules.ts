import { hasSameAccess } from '../../core/options/access-labels.ts';
import { runtimeOf } from '../../core/options/runtimes.ts';
import { type PortConfig, replicasOf, type ServiceSpec } from '../../core/service-spec.ts';
import { invalid } from '../../protocol/http/manager-error.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { ServiceRecord } from '../state/records.ts';
import { findOverridingContainer } from './discovered-access.ts';

/**
 * Checks whether a service created from container labels keeps that status after an update to
 * `requested`. Setting an image or the process runtime turns it into an ordinary service.
 */
export function staysDiscovered({ labelled }: ServiceRecord, requested: ServiceSpec): boolean {
  const { Image = '' } = requested.TaskTemplate.ContainerSpec;
  return labelled !== undefined && Image === '' && runtimeOf(requested.Labels) === 'docker';
}

/**
 * Validates an update of a service that weft created from container labels. The containers and
 * their labels determine the service's replicas, ports and networks.
 *
 * @param requested - New spec, with network IDs instead of names.
 * @throws {ManagerError} INVALID if the update changes one of those settings
 */
export function checkDiscoveredUpdate(
  view: StateView,
  { spec }: ServiceRecord,
  requested: ServiceSpec,
): void {
  const name = spec.Name ?? '';
  const what = `service ${name} exists for containers with the label weft.service=${name}`;
  if (replicasOf(requested) > 0) {
    throw invalid(
      `Cannot scale service ${name} to ${replicasOf(requested)}: ${what}, and has no image to run. Start more containers, or give the service an image`,
      'Mode.Replicated.Replicas',
    );
  }
  if (endpointOf(requested) !== endpointOf(spec)) {
    throw invalid(
      `Cannot change how service ${name} is published: ${what}, and their label weft.port sets the ports`,
      'EndpointSpec',
    );
  }
  if (networksOf(requested) !== networksOf(spec)) {
    throw invalid(
      `Cannot change the networks of service ${name}: ${what}, and their label weft.network sets the networks`,
      'TaskTemplate.Networks',
    );
  }
  const container = findOverridingContainer(view, name, requested.Labels);
  if (container !== undefined && !hasSameAccess(spec.Labels, requested.Labels)) {
    throw invalid(
      `Cannot change who reaches service ${name}: ${what}, and the labels of container ${container.name} set the rules`,
      'Labels',
    );
  }
}

function endpointOf({ EndpointSpec: { Mode, Ports = [] } = {} }: ServiceSpec): string {
  return JSON.stringify([Mode === 'dnsrr', ...Ports.map(portText).sort()]);
}

function portText({ Protocol, TargetPort, PublishedPort, PublishMode }: PortConfig): string {
  return `${PublishMode} ${PublishedPort}:${TargetPort}/${Protocol}`;
}

function networksOf({ TaskTemplate: { Networks = [] } }: ServiceSpec): string {
  return Networks.map(({ Target }) => Target)
    .sort()
    .join(' ');
}
