import type { ContainerSpec, ServiceSpec, TaskSpec } from './api-objects.ts';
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
import { convertPorts } from './convert-ports.ts';
import {
  dnsNameProblem,
  IMAGE_LABEL,
  NAMESPACE_LABEL,
  RUNTIME_LABEL,
  scopedName,
  stackLabels,
} from './namespace.ts';
import { present } from './present.ts';
import type { Section } from './section.ts';
import { forProcess } from './unsupported-fields.ts';

/** The extension by which a service, or the whole file, asks for a runtime. */
export const RUNTIME_KEY = 'x-weft-runtime';
const RUNTIMES = ['process', 'docker'] as const;
export type Runtime = (typeof RUNTIMES)[number];

/** What a service may refer to. */
export interface StackObjects {
  readonly stack: string;
  readonly networks: Networks;
  readonly secrets: Definitions;
  readonly configs: Definitions;
  readonly volumes: ReadonlyMap<string, VolumeDefinition>;
  /** Of services that do not say themselves. */
  readonly runtime: Runtime | undefined;
}

/** A service of a stack, ready for the API but for the ids of what it refers to. */
export interface ServicePlan {
  /** In the file. */
  readonly key: string;
  readonly runtime: Runtime;
  readonly spec: ServiceSpec;
}

/** The runtime that a section asks for by its extension. */
export function readRuntime(section: Section): Runtime | undefined {
  return section.choice(RUNTIME_KEY, RUNTIMES);
}

/** Makes the spec of a service (docker/cli `compose/convert/service.go`). */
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
    deploy?.fail('endpoint_mode', 'dnsrr has no published ports but those of mode host');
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

/** The label says it first, then the service, then the file. */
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
    service.failWhole('command is missing: a process is what it says');
  }
  if (runtime === 'docker' && container.Image === undefined) {
    service.failWhole(
      `image is missing: expected one, or the label ${RUNTIME_LABEL}: process in deploy.labels`,
    );
  }
}
