import { INFERRED_SECRET, SECRET_IMAGE_LABEL } from '../../../../core/masking.ts';
import type { Labels } from '../../../../protocol/docker/docker-api.ts';
import { isImageReference } from '../../../../protocol/docker/image-syntax.ts';
import {
  dnsNameProblem,
  IMAGE_LABEL,
  NAMESPACE_LABEL,
  scopedName,
  stackLabels,
} from '../../../../protocol/docker/namespace.ts';
import { ADDRESS_LABEL } from '../../../../protocol/options/floating-addresses.ts';
import {
  RUNTIME_KEY,
  RUNTIME_LABEL,
  RUNTIMES,
  type RuntimeKind,
} from '../../../../protocol/options/runtimes.ts';
import type { ContainerSpec, ServiceSpec, TaskSpec } from '../api-objects.ts';
import { present } from '../present.ts';
import type { Project } from '../project.ts';
import type { Section } from '../section.ts';
import { nearestTo, textOf } from '../tree.ts';
import { forProcess } from '../unsupported-fields.ts';
import { convertLogging, convertProcess, convertSandbox } from './convert-container.ts';
import { convertConfigs, convertSecrets, type Definitions } from './convert-data.ts';
import {
  convertMode,
  convertPlacement,
  convertResources,
  convertRestart,
  convertUpdate,
} from './convert-deploy.ts';
import {
  convertHostConfig,
  convertUnprivileged,
  ignoreHostConfig,
  networkModeOf,
} from './convert-host-config.ts';
import { convertMounts, type VolumeDefinition } from './convert-mounts.ts';
import { convertAttachments, type Networks } from './convert-networks.ts';
import {
  convertAddresses,
  convertPolicies,
  convertRoutes,
  convertRules,
} from './convert-options.ts';
import { convertPorts, type PortHolders } from './convert-ports.ts';

/** Networks, secrets, configs and volumes of a stack that its services may refer to. */
export interface StackObjects {
  readonly stack: string;
  /** Names of the services in the Compose file. */
  readonly services: ReadonlySet<string>;
  readonly networks: Networks;
  readonly secrets: Definitions;
  readonly configs: Definitions;
  readonly volumes: ReadonlyMap<string, VolumeDefinition>;
  readonly ports: PortHolders;
}

/** Settings that apply to all services of a stack. */
export interface StackSettings {
  readonly project: Project;
  /** Runtime (host process or Docker container) for Compose services that select none. */
  readonly runtime: RuntimeKind | undefined;
  /** True if the cluster allows host options, such as `privileged` and `devices`. */
  readonly allowsHostConfig: boolean;
}

/** Converted service, whose spec still refers to networks, secrets and configs by name. */
export interface ServicePlan {
  /** Name of the service in the Compose file, without the stack prefix. */
  readonly key: string;
  readonly runtime: RuntimeKind;
  readonly spec: ServiceSpec;
}

/** Reads the `x-weft-runtime` field of a Compose service or of the whole Compose file. */
export function readRuntime(section: Section): RuntimeKind | undefined {
  return section.choice(RUNTIME_KEY, RUNTIMES);
}

/** Converts a Compose service to a service spec (docker/cli `compose/convert/service.go`). */
export async function convertService(
  key: string,
  service: Section,
  objects: StackObjects,
  settings: StackSettings,
): Promise<ServicePlan> {
  const { stack } = objects;
  const name = scopedName(stack, key);
  const problem = dnsNameProblem(name);
  if (problem !== undefined) service.failWhole(problem);
  const deploy = service.section('deploy');
  const ownLabels = deploy?.pairs('labels') ?? {};
  const runtime = runtimeOf(service, settings.runtime);
  const container = convertContainer(
    service,
    objects,
    await hostLabels(service, runtime, settings),
  );
  checkCommand(service, runtime, container);
  const isAttached = hasNetworks(service, settings);
  if (!isAttached) checkDetached(service);
  const addresses = convertAddresses(service, ownLabels);
  // Ports at a service's own addresses conflict with no other service.
  const holders = addresses[ADDRESS_LABEL] ? new Map() : objects.ports;
  const { ports, labels: restrictions } = isAttached
    ? convertPorts(service, holders, ownLabels)
    : { ports: [], labels: {} };
  const endpointMode = deploy?.choice('endpoint_mode', ['vip', 'dnsrr'], 'any-case');
  if (endpointMode === 'dnsrr' && ports.some((port) => port.PublishMode === 'ingress')) {
    deploy?.fail('endpoint_mode', 'dnsrr allows published ports only in host mode');
  }
  const task: TaskSpec = {
    ContainerSpec: container,
    ...present({
      Resources: convertResources(service, deploy),
      RestartPolicy: convertRestart(service, deploy),
      Placement: convertPlacement(deploy),
      LogDriver: convertLogging(service),
    }),
    Networks: isAttached ? convertAttachments(service, key, objects.networks) : [],
  };
  const spec: ServiceSpec = {
    Name: name,
    Labels: {
      ...stackLabels(stack, ownLabels),
      ...convertRules(service, ownLabels, { ...objects, networks: objects.networks.names }),
      ...convertPolicies(service, ownLabels),
      ...addresses,
      ...convertRoutes(service, ownLabels, objects.secrets.names),
      ...restrictions,
      ...(container.Image === undefined ? {} : { [IMAGE_LABEL]: container.Image }),
      ...(runtime === 'process' ? { [RUNTIME_LABEL]: 'process' } : {}),
    },
    TaskTemplate: runtime === 'process' ? forProcess(task) : task,
    Mode: convertMode(service, deploy),
    ...present({
      UpdateConfig: convertUpdate(deploy?.section('update_config')),
      RollbackConfig: convertUpdate(deploy?.section('rollback_config')),
    }),
    EndpointSpec: { Mode: endpointMode ?? 'vip', Ports: ports },
  };
  return { key, runtime, spec };
}

/** Checks whether a Compose service attaches to networks, instead of using its `network_mode`. */
export function hasNetworks(
  service: Section,
  { runtime, allowsHostConfig }: StackSettings,
): boolean {
  return (
    !allowsHostConfig ||
    networkModeOf(service) === undefined ||
    runtimeOf(service, runtime) === 'process'
  );
}

/** Reports the keys of a Compose service that contradict its `network_mode`. */
function checkDetached(service: Section): void {
  const mode = `network_mode: ${networkModeOf(service)}`;
  if (service.named('networks').length > 0) {
    service.fail('networks', `contradicts ${mode}: expected one of them`);
  }
  if (service.has('ports')) service.ignore('ports', `a task with ${mode} publishes no ports`);
}

/** Converts the host options of a Compose service to container labels, or warns about them. */
async function hostLabels(
  service: Section,
  runtime: RuntimeKind,
  { project, allowsHostConfig }: StackSettings,
): Promise<Labels> {
  if (runtime === 'docker') {
    return allowsHostConfig ? convertHostConfig(service, project) : convertUnprivileged(service);
  }
  ignoreHostConfig(service, 'it is for containers, and the service runs as a process');
  return {};
}

function convertContainer(service: Section, objects: StackObjects, labels: Labels): ContainerSpec {
  const process = convertProcess(service);
  const image = service.node.entries.get('image');
  const secrecy = image?.kind === 'scalar' &&
    image.hasSecret && { [SECRET_IMAGE_LABEL]: INFERRED_SECRET };
  return {
    ...process,
    Labels: { ...secrecy, ...process.Labels, ...labels, [NAMESPACE_LABEL]: objects.stack },
    ...convertSandbox(service),
    ...present({
      Mounts: convertMounts(service, objects.volumes, objects.stack),
      Secrets: convertSecrets(service, objects.secrets),
      Configs: convertConfigs(service, objects.configs),
    }),
  };
}

/**
 * Selects whether a Compose service runs as a host process or a container. The `weft.runtime` label
 * overrides the service's `x-weft-runtime`, which overrides the file's top-level setting.
 */
function runtimeOf(service: Section, ofFile: RuntimeKind | undefined): RuntimeKind {
  const label = textOf(nearestTo(service.node, ['deploy', 'labels', RUNTIME_LABEL]));
  const own = readRuntime(service);
  if (label === undefined || label === '') return own ?? ofFile ?? 'docker';
  const found = RUNTIMES.find((runtime) => runtime === label);
  if (found === undefined) {
    service.fail(
      'deploy',
      `the label ${RUNTIME_LABEL}=${label} names no runtime: expected process`,
    );
  }
  return found ?? 'docker';
}

function checkCommand(service: Section, runtime: RuntimeKind, container: ContainerSpec): void {
  if (runtime === 'process' && !container.Command?.length && !container.Args?.length) {
    service.failWhole('command is missing: the process runtime needs a command or an entrypoint');
  }
  if (runtime === 'docker' && container.Image === undefined) {
    service.failWhole(
      `image is missing: expected one, or the label ${RUNTIME_LABEL}: process in deploy.labels`,
    );
  }
  if (runtime === 'docker' && container.Image !== undefined && !isImageReference(container.Image)) {
    const expected = 'expected [registry/]name[:tag][@digest], with the name in lower case';
    service.fail(
      'image',
      `${JSON.stringify(container.Image)} is not a valid image reference: ${expected}`,
    );
  }
}
