import { isIpAddress } from '../../core/net/ip.ts';
import { isZeroValue } from '../../protocol/common-spec.ts';
import type { ContainerSpec } from '../../protocol/docker/container-spec.ts';
import { argvOf, type ServiceSpec, type TaskSpec } from '../../protocol/docker/service-spec.ts';
import { invalid } from '../../protocol/http/manager-error.ts';

/** Fields of `ContainerSpec` that are refused for processes, each with the reason. */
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
  Init: 'a process needs no init: its supervisor reaps its orphaned children',
  Hosts: 'a process has the /etc/hosts of its host',
  OomScoreAdj: 'a process has the default OOM score',
} as const;
/** Log drivers for processes. With either value, the agent stores the logs itself. */
const LOG_DRIVERS: readonly string[] = ['', 'json-file'];

/** Maximum number of name servers that glibc and musl query (MAXNS in resolv.h). */
const NAMESERVERS_MAX = 3;
/** Maximum search list that musl and glibc before 2.26 read fully (resolv.conf(5)). */
const SEARCH_CHARS_MAX = 256;
const OPTIONS_MAX = 16;

/** A search domain is a single word in resolv.conf. A lone dot means no domain. */
const DOMAIN = /^(?:\.|[A-Za-z0-9_-]+(?:\.[A-Za-z0-9_-]+)*\.?)$/;
const OPTION = /^[a-z0-9-]{1,32}(?::\d{1,5})?$/;

/** Field of a service's `DNSConfig` that cannot be written to resolv.conf, with the reason. */
export interface ResolverFault {
  /** Path of the invalid field within `DNSConfig`, such as `Nameservers[1]`. */
  readonly field: string;
  readonly reason: string;
}

/** Refuses a spec that no process can run. Ignores the zero values that Go clients send. */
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
    if (!isZeroValue(value)) throw refusal(`ContainerSpec.${field}`, reason);
  }
  const at = (ContainerSpec.Env ?? []).findIndex((line) => !line.includes('='));
  if (at >= 0) {
    throw refusal(
      `ContainerSpec.Env[${at}]`,
      `expected NAME=value; ${JSON.stringify(ContainerSpec.Env?.[at])} was given`,
    );
  }
  if (!['', 'default'].includes(ContainerSpec.Isolation ?? '')) {
    throw refusal('ContainerSpec.Isolation', 'a Linux process has no isolation mode');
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
  if (!isZeroValue(LogDriver?.Options)) {
    throw refusal(
      'LogDriver.Options',
      'the agent keeps the log of a process with its own settings',
    );
  }
  if (!isZeroValue(Resources?.SwapBytes)) {
    throw refusal('Resources.SwapBytes', 'a process has no swap limit');
  }
  if (![undefined, 0, -1].includes(Resources?.MemorySwappiness)) {
    throw refusal('Resources.MemorySwappiness', 'a process has the swappiness of its host');
  }
}

function refusal(field: string, reason: string): Error {
  const path = `TaskTemplate.${field}`;
  return invalid(`Invalid ${path}: ${reason}`, path);
}

/** Returns the first setting that cannot be written to resolv.conf, if any. */
function resolverFault(config: ContainerSpec['DNSConfig'] = {}): ResolverFault | undefined {
  const { Nameservers = [], Search = [], Options = [] } = config;
  if (Nameservers.length > NAMESERVERS_MAX) {
    const reason = `resolvers query ${NAMESERVERS_MAX} servers at most, ${Nameservers.length} were given`;
    return { field: 'Nameservers', reason };
  }
  if (Search.join(' ').length > SEARCH_CHARS_MAX) {
    const reason = `resolvers read only ${SEARCH_CHARS_MAX} characters of search domains, expected no more`;
    return { field: 'Search', reason };
  }
  if (Options.length > OPTIONS_MAX) {
    const reason = `expected ${OPTIONS_MAX} at most, ${Options.length} were given`;
    return { field: 'Options', reason };
  }
  return (
    wrongItem('Nameservers', Nameservers, isIpAddress, 'an IP address such as 192.0.2.53') ??
    wrongItem('Search', Search, (text) => DOMAIN.test(text), 'a domain such as example.com') ??
    wrongItem('Options', Options, (text) => OPTION.test(text), 'a word such as ndots:2')
  );
}

function wrongItem(
  field: string,
  items: readonly string[],
  isRight: (text: string) => boolean,
  expected: string,
): ResolverFault | undefined {
  const at = items.findIndex((item) => !isRight(item));
  if (at < 0) return undefined;
  return {
    field: `${field}[${at}]`,
    reason: `expected ${expected}, ${JSON.stringify(items[at])} was given`,
  };
}
