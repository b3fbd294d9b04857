import { TemplateError } from '../../core/go-template/syntax.ts';
import type { ContainerSpec } from '../../protocol/docker/container-spec.ts';
import { engineSpec } from '../../protocol/docker/engine-spec.ts';
import {
  isIngressPort,
  isJob,
  modeOf,
  type ResourceRequirements,
  type ServiceSpec,
} from '../../protocol/docker/service-spec.ts';
import { invalid, ManagerError } from '../../protocol/http/manager-error.ts';
import { type HttpRoute, isHttpProxy } from '../../protocol/options/http-routes.ts';
import { RUNTIME_LABEL, RUNTIME_OPTION, runtimeOf } from '../../protocol/options/runtimes.ts';
import { checkDockerSpec } from './docker-rules.ts';
import { overlaysOf, usesHostNetwork } from './predefined-networks.ts';
import { checkProcessSpec } from './process-rules.ts';
import { checkFileTargets } from './task-files.ts';
import { type TemplateContext, TemplateExpander } from './template-expander.ts';
import { expandField, TEMPLATE_FIELDS } from './templates.ts';

/**
 * Values with which Docker tries the templates of a new spec (swarmkit `controlapi/service.go`:
 * validateContainerSpec). With the same values, weft accepts every template that Docker accepts.
 */
const TRIAL: TemplateContext = {
  service: { id: 'serviceid', name: 'servicename', labels: {} },
  node: { id: 'nodeid', hostname: 'nodeHostname', architecture: 'architecture', os: 'os' },
  task: { id: '', name: 'taskname', slot: '1' },
};
/** Minimum nonzero resources (swarmkit `controlapi/service.go`: validateResources). */
const NANO_CPUS_MIN = 1e6;
const MEMORY_BYTES_MIN = 4 * 2 ** 20;

/** Enforces the rules that the schema cannot express (swarmkit `controlapi/service.go`). */
export function checkServiceSpec(spec: ServiceSpec): void {
  checkResources(spec.TaskTemplate.Resources ?? {});
  checkFileTargets(spec);
  checkContainerTemplates(spec.TaskTemplate.ContainerSpec);
  checkRuntime(spec);
  if (isJob(spec) && spec.UpdateConfig !== undefined) {
    throw invalid('Jobs may not have an update config', 'UpdateConfig');
  }
  const ports = spec.EndpointSpec?.Ports ?? [];
  if (spec.EndpointSpec?.Mode === 'dnsrr' && ports.some(isIngressPort)) {
    throw invalid(
      "EndpointSpec: port published with ingress mode can't be used with dnsrr mode",
      'EndpointSpec.Ports',
    );
  }
}

function checkResources({ Limits, Reservations }: ResourceRequirements): void {
  for (const [field, resources = {}] of Object.entries({ Limits, Reservations })) {
    const { NanoCPUs = 0, MemoryBytes = 0 } = resources;
    if (NanoCPUs !== 0 && NanoCPUs < NANO_CPUS_MIN) {
      throw invalid(
        `invalid cpu value ${showCpus(NanoCPUs)}: Must be at least ${NANO_CPUS_MIN / 1e9}`,
        `TaskTemplate.Resources.${field}.NanoCPUs`,
      );
    }
    if (MemoryBytes !== 0 && MemoryBytes < MEMORY_BYTES_MIN) {
      throw invalid(
        `invalid memory value ${MemoryBytes}: Must be at least 4MiB`,
        `TaskTemplate.Resources.${field}.MemoryBytes`,
      );
    }
  }
}

/** Formats a number of CPUs as Go does, with two-digit exponents. */
function showCpus(nanoCpus: number): string {
  const cpus = nanoCpus / 1e9;
  return cpus < 1e-4 ? cpus.toExponential().replace(/-(\d)$/, '-0$1') : String(cpus);
}

function checkRuntime(spec: ServiceSpec): void {
  const label = spec.Labels?.[RUNTIME_LABEL];
  if (label !== undefined && RUNTIME_OPTION.parse(label) === undefined) {
    throw invalid(
      `Invalid Labels["${RUNTIME_LABEL}"]: expected ${RUNTIME_OPTION.expected}, "${label}" was given`,
      'Labels',
    );
  }
  if (runtimeOf(spec.Labels) === 'process') checkProcessSpec(spec);
  else checkDockerSpec(spec);
}

export function checkServiceUpdate(
  service: { readonly spec: ServiceSpec },
  requested: ServiceSpec,
): void {
  if (requested.Name && requested.Name !== service.spec.Name) {
    throw new ManagerError({ code: 'NOT_SUPPORTED' }, 'renaming services is not supported');
  }
  if (modeOf(requested) !== modeOf(service.spec)) {
    throw new ManagerError({ code: 'NOT_SUPPORTED' }, 'service mode change is not allowed');
  }
}

/** Spec of a service, with the routes that are in effect. */
interface Definition {
  readonly spec: ServiceSpec;
  readonly routes?: readonly HttpRoute[];
}

/**
 * Checks whether a service's tasks attach to the ingress network. They do if the service has no
 * overlay network, and either publishes ports or runs host processes. Containers on the network
 * `host` never do. Other containers without networks use Docker's default bridge (moby
 * `daemon/cluster/executor/container`).
 */
export function usesIngress(service: Definition): boolean {
  const { Labels, TaskTemplate, EndpointSpec } = service.spec;
  if (overlaysOf(service.spec).length > 0 || usesHostNetwork(TaskTemplate)) return false;
  if (usesHttpNetwork(service)) return false;
  return runtimeOf(Labels) === 'process' || (EndpointSpec?.Ports ?? []).length > 0;
}

/** Checks whether tasks attach to the HTTP proxy's network. Routed tasks do for lack of another. */
export function usesHttpNetwork({ spec, routes }: Definition): boolean {
  return isHttpProxy(spec.Labels) || (routes !== undefined && overlaysOf(spec).length === 0);
}

/** Checks whether a change of the spec requires replacing the service's tasks. */
export function needsNewTasks(before: Definition, after: Definition): boolean {
  return tasksOf(before) !== tasksOf(after);
}

/** Serializes the parts of a spec that define its tasks. Equivalent specs give equal text. */
function tasksOf(service: Definition): string {
  const { TaskTemplate, EndpointSpec, Labels } = engineSpec(service.spec);
  const { ContainerSpec, ...rest } = TaskTemplate;
  return JSON.stringify(
    normalise([
      // A change of placement or restart policy does not require new tasks.
      { ...rest, Placement: undefined, RestartPolicy: undefined },
      ContainerSpec,
      // A stop grace period of 0 differs from an unset period, which selects the default.
      { given: ContainerSpec.StopGracePeriod !== undefined },
      (EndpointSpec?.Ports ?? []).filter((port) => !isIngressPort(port)),
      runtimeOf(Labels),
      usesIngress(service),
      usesHttpNetwork(service),
    ]),
  );
}

/** Sorts all keys, and drops the zero values that Go clients send for absent fields. */
function normalise(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(normalise);
  if (typeof value !== 'object' || value === null) return value;
  const entries = Object.entries(value)
    .map(([key, item]) => [key, normalise(item)] as const)
    .filter(([, item]) => !isEmpty(item))
    .sort(([a], [b]) => (a < b ? -1 : 1));
  return Object.fromEntries(entries);
}

function isEmpty(value: unknown): boolean {
  if (typeof value === 'object' && value !== null) return Object.keys(value).length === 0;
  return value === undefined || value === null || value === '' || value === 0 || value === false;
}

/** Tries the templates, or throws INVALID. One that passes can still fail for a real task. */
function checkContainerTemplates(container: ContainerSpec): void {
  const expander = new TemplateExpander(TRIAL);
  for (const field of TEMPLATE_FIELDS) {
    try {
      expandField(container, field, expander);
    } catch (error) {
      if (!(error instanceof TemplateError)) throw error;
      throw invalid(error.message, `TaskTemplate.ContainerSpec.${field}`, error);
    }
  }
}
