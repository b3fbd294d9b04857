import { argvOf, type ServiceSpec, type TaskSpec } from '../../core/service-spec.ts';
import { invalid } from './manager-error.ts';
import { resolverFault } from './resolver-rules.ts';
import { checkTemplates } from './template-rules.ts';

/** What only a container has, and why a process has not. Fields of `TaskTemplate.ContainerSpec`. */
const CONTAINER_FIELDS = {
  Mounts: 'a process sees the file system of its host',
  ReadOnly: 'a process sees the file system of its host',
  CapabilityAdd: 'a process has the capabilities of its user',
  CapabilityDrop: 'a process has the capabilities of its user',
  Privileges: 'a process runs under the security settings of its host',
  Groups: 'a process is in the groups of its user',
  Sysctls: 'a process has the kernel parameters of its host',
  TTY: 'a process has no terminal',
  OpenStdin: 'a process reads nothing from its standard input',
  Init: 'a process needs no init: its supervisor reaps what it leaves',
  Hosts: 'a process has the /etc/hosts of its host',
  OomScoreAdj: 'a process has the score of its agent',
} as const;
/** Logs are kept by the agent, whatever they are called. */
const LOG_DRIVERS: readonly string[] = ['', 'json-file'];

/**
 * Checks that a service asks of the process runtime what it can do. What asks for nothing is no wish:
 * clients written in Go send such fields.
 *
 * @throws {ManagerError} INVALID naming the field
 */
export function checkProcessSpec(spec: ServiceSpec): void {
  const { TaskTemplate } = spec;
  const { ContainerSpec } = TaskTemplate;
  const [command] = argvOf(TaskTemplate);
  if (command === undefined || command === '') {
    throw refusal(
      'ContainerSpec.Command',
      'the process runtime needs a command to run, none was given',
    );
  }
  for (const [field, reason] of Object.entries(CONTAINER_FIELDS)) {
    const value = ContainerSpec[field as keyof typeof CONTAINER_FIELDS];
    if (!isZero(value)) throw refusal(`ContainerSpec.${field}`, reason);
  }
  const at = (ContainerSpec.Env ?? []).findIndex((line) => !line.includes('='));
  if (at >= 0) {
    throw refusal(
      `ContainerSpec.Env[${at}]`,
      `expected NAME=value; ${JSON.stringify(ContainerSpec.Env?.[at])} was given`,
    );
  }
  checkTemplates('TaskTemplate.ContainerSpec.Hostname', [ContainerSpec.Hostname ?? '']);
  checkTemplates('TaskTemplate.ContainerSpec.Env', ContainerSpec.Env ?? []);
  if (!['', 'default'].includes(ContainerSpec.Isolation ?? '')) {
    throw refusal('ContainerSpec.Isolation', 'a process of a Linux host has none');
  }
  const fault = resolverFault(ContainerSpec.DNSConfig);
  if (fault !== undefined) throw refusal(`ContainerSpec.DNSConfig.${fault.field}`, fault.reason);
  checkRest(TaskTemplate);
}

function checkRest({ LogDriver, Resources }: TaskSpec): void {
  if (!LOG_DRIVERS.includes(LogDriver?.Name ?? '')) {
    throw refusal(
      'LogDriver.Name',
      `the agent keeps the log of a process itself, expected "json-file", "${LogDriver?.Name}" was given`,
    );
  }
  if (!isZero(LogDriver?.Options)) {
    throw refusal('LogDriver.Options', 'the agent keeps the log of a process as it is set to do');
  }
  if (!isZero(Resources?.SwapBytes)) {
    throw refusal('Resources.SwapBytes', 'a process has no limit of swap');
  }
  if (![undefined, 0, -1].includes(Resources?.MemorySwappiness)) {
    throw refusal('Resources.MemorySwappiness', 'a process has the swappiness of its host');
  }
}

function refusal(field: string, reason: string): Error {
  const path = `TaskTemplate.${field}`;
  return invalid(`Invalid ${path}: ${reason}`, path);
}

/** Whether a value is the zero of its type all the way down, as clients written in Go send it. */
function isZero(value: unknown): boolean {
  if (Array.isArray(value)) return value.length === 0;
  if (typeof value === 'object' && value !== null) return Object.values(value).every(isZero);
  return value === undefined || value === null || value === '' || value === 0 || value === false;
}
