import { type PortConfig, replicasOf, type ServiceSpec } from '../../core/service-spec.ts';
import { invalid } from '../spec/manager-error.ts';
import { runtimeOf } from '../spec/runtimes.ts';
import type { ServiceRecord } from '../state/records.ts';

/**
 * Whether a service goes on to be there for containers alone once its spec is `asked`: with an image, or
 * as one of processes, it is a service like any other.
 */
export function staysLabelled({ labelled }: ServiceRecord, asked: ServiceSpec): boolean {
  const { Image = '' } = asked.TaskTemplate.ContainerSpec;
  return labelled !== undefined && Image === '' && runtimeOf(asked.Labels) === 'docker';
}

/**
 * Checks that an update of a service that is there for containers leaves to them what follows from their
 * labels.
 *
 * @param asked - With the ids of its networks.
 * @throws {ManagerError} INVALID naming the field
 */
export function checkLabelledUpdate({ spec }: ServiceRecord, asked: ServiceSpec): void {
  const name = spec.Name ?? '';
  const what = `service ${name} is there for containers with the label weft.service=${name}`;
  if (replicasOf(asked) > 0) {
    throw invalid(
      `Cannot scale service ${name} to ${replicasOf(asked)}: ${what}, and has no image to run. Start more of them, or give it an image`,
      'Mode.Replicated.Replicas',
    );
  }
  if (endpointOf(asked) !== endpointOf(spec)) {
    throw invalid(
      `Cannot change how service ${name} is published: ${what}, and their label weft.port says it`,
      'EndpointSpec',
    );
  }
  if (networksOf(asked) !== networksOf(spec)) {
    throw invalid(
      `Cannot change the networks of service ${name}: ${what}, and their label weft.network says them`,
      'TaskTemplate.Networks',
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
