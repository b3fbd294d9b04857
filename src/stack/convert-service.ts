import type { ContainerSpec, Port, ServiceSpec, TaskSpec } from './api-objects.ts';
import { convertLogging, convertProcess, convertSandbox } from './convert-container.ts';
import { convertConfigs, convertSecrets, type Definitions } from './convert-data.ts';
import {
  convertMode,
  convertPlacement,
  convertResources,
  convertRestart,
  convertUpdate,
} from './convert-deploy.ts';
import { convertMounts, type VolumeDefinition } from './convert-mounts.ts';
import { convertAttachments, type Networks } from './convert-networks.ts';
import {
  dnsNameProblem,
  IMAGE_LABEL,
  NAMESPACE_LABEL,
  RUNTIME_LABEL,
  scopedName,
  stackLabels,
} from './namespace.ts';
import { portRange } from './port-form.ts';
import { present } from './present.ts';
import type { Section } from './section.ts';
import { textOf } from './tree.ts';
import { forProcess } from './unsupported-fields.ts';

/**
 * Compose extension field that selects whether services run as host processes or as containers.
 * Applies to one service or to the whole file.
 */
export const RUNTIME_KEY = 'x-weft-runtime';
const RUNTIMES = ['process', 'docker'] as const;
export type Runtime = (typeof RUNTIMES)[number];

/** Networks, secrets, configs and volumes of a stack that its services may refer to. */
export interface StackObjects {
  readonly stack: string;
  readonly networks: Networks;
  readonly secrets: Definitions;
  readonly configs: Definitions;
  readonly volumes: ReadonlyMap<string, VolumeDefinition>;
  /** Runtime (host process or Docker container) for Compose services that select none. */
  readonly runtime: Runtime | undefined;
  /** True if the cluster allows host options, such as `privileged` and `devices`. */
  readonly allowsHostConfig: boolean;
}

/**
 * Compose service converted to a service spec. The spec still refers to networks, secrets and
 * configs by name.
 */
export interface ServicePlan {
  /** Name of the service in the Compose file, without the stack prefix. */
  readonly key: string;
  readonly runtime: Runtime;
  readonly spec: ServiceSpec;
}

/** Reads the `x-weft-runtime` field of a Compose service or of the whole Compose file. */
export function readRuntime(section: Section): Runtime | undefined {
  return section.choice(RUNTIME_KEY, RUNTIMES);
}

/** Converts a Compose service to a service spec (docker/cli `compose/convert/service.go`). */
export function convertService(key: string, service: Section, objects: StackObjects): ServicePlan {
  const { stack } = objects;
  const name = scopedName(stack, key);
  const problem = dnsNameProblem(name);
  if (problem !== undefined) service.failWhole(problem);
  const deploy = service.section('deploy');
  const ownLabels = deploy?.pairs('labels') ?? {};
  const runtime = runtimeOf(service, ownLabels[RUNTIME_LABEL], objects.runtime);
  const container = convertContainer(service, objects);
  checkCommand(service, runtime, container);
  const ports = convertPorts(service);
  const endpointMode = deploy?.choice('endpoint_mode', ['vip', 'dnsrr']);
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
    Networks: convertAttachments(service, key, objects.networks),
  };
  const spec: ServiceSpec = {
    Name: name,
    Labels: {
      ...stackLabels(stack, ownLabels),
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

function convertContainer(service: Section, objects: StackObjects): ContainerSpec {
  const process = convertProcess(service);
  return {
    ...process,
    Labels: { ...process.Labels, [NAMESPACE_LABEL]: objects.stack },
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
function runtimeOf(
  service: Section,
  label: string | undefined,
  ofFile: Runtime | undefined,
): Runtime {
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

function checkCommand(service: Section, runtime: Runtime, container: ContainerSpec): void {
  if (runtime === 'process' && !container.Command?.length && !container.Args?.length) {
    service.failWhole('command is missing: the process runtime needs a command or an entrypoint');
  }
  if (runtime === 'docker' && container.Image === undefined) {
    service.failWhole(
      `image is missing: expected one, or the label ${RUNTIME_LABEL}: process in deploy.labels`,
    );
  }
}

/** Values of `host_ip` that mean all addresses of a host. */
const ALL_ADDRESSES: ReadonlySet<string> = new Set(['0.0.0.0', '::', '']);

/**
 * Converts a Compose service's `ports` to published ports, sorted by port number. Expands a range
 * into single ports.
 */
export function convertPorts(service: Section): Port[] {
  return service
    .sections('ports')
    .flatMap(convertPort)
    .sort(
      (a, b) =>
        a.TargetPort - b.TargetPort ||
        (a.PublishedPort ?? 0) - (b.PublishedPort ?? 0) ||
        (a.Protocol < b.Protocol ? -1 : 1),
    );
}

function convertPort(section: Section): Port[] {
  const name = section.text('name');
  const protocol = section.choice('protocol', ['tcp', 'udp']) ?? 'tcp';
  const mode = section.choice('mode', ['ingress', 'host']) ?? 'ingress';
  const target = section.integer('target', 1, 65_535);
  const text = section.text('published');
  const published = text === undefined || text === '' ? undefined : portRange(text);
  if (ALL_ADDRESSES.has(textOf(section.node.entries.get('host_ip')) ?? '')) section.skip('host_ip');
  if (text !== undefined && text !== '' && published === undefined) {
    section.fail('published', `${JSON.stringify(text)} is not a port or range`);
  }
  if (target === undefined) {
    if (!section.has('target')) section.fail('target', 'is missing: expected a port');
    return [];
  }
  const port = (number: number | undefined): Port => ({
    ...(name === undefined ? {} : { Name: name }),
    Protocol: protocol,
    TargetPort: target,
    ...(number === undefined ? {} : { PublishedPort: number }),
    PublishMode: mode,
  });
  if (published === undefined) return [port(undefined)];
  return Array.from({ length: published.last - published.first + 1 }, (_, index) =>
    port(published.first + index),
  );
}
