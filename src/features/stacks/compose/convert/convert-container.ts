import { fromBigInt, INT64_MAX, toBigInt } from '../../../../core/int64.ts';
import type { HealthConfig } from '../../../../protocol/docker/container-spec.ts';
import type { ContainerSpec, TaskSpec } from '../api-objects.ts';
import { present, presentOrNone } from '../present.ts';
import type { Section } from '../section.ts';
import { nearestTo, textOf } from '../tree.ts';

type Environment = Pick<ContainerSpec, 'Env' | 'Labels'>;

/** Converts the image, command, user, health check and environment. */
export function convertProcess(service: Section): Partial<ContainerSpec> {
  return present({
    Image: service.text('image'),
    Command: service.texts('entrypoint'),
    Args: service.texts('command'),
    Hostname: service.text('hostname'),
    Dir: service.text('working_dir'),
    User: service.text('user'),
    Groups: service.texts('group_add'),
    TTY: service.flag('tty'),
    OpenStdin: service.flag('stdin_open'),
    Init: service.flag('init'),
    StopSignal: service.text('stop_signal'),
    StopGracePeriod: service.duration('stop_grace_period'),
    Healthcheck: convertHealthCheck(service.section('healthcheck')),
    ...convertEnvironment(service),
  });
}

/**
 * Converts a Compose service's `environment` and `labels` to container spec fields. Sorts the
 * variables, so their order in the file does not change the spec. A variable without a value
 * becomes a bare name, which removes the value that the image sets.
 */
function convertEnvironment(service: Section): Environment {
  const variables = Object.entries(service.pairs('environment')).map(([name, value]) => {
    if (name.startsWith('x-weft-')) {
      service.warn(['environment', name], 'is a variable here: expected the key in the service');
    }
    if (textOf(nearestTo(service.node, ['environment', name])) !== undefined)
      return `${name}=${value}`;
    service.warn(['environment', name], 'has no value here, and is left out');
    return name;
  });
  return {
    Env: variables.sort(),
    Labels: service.pairs('labels'),
  };
}

/** Converts the capabilities, ulimits, sysctls and DNS settings. */
export function convertSandbox(service: Section): Partial<ContainerSpec> {
  return present({
    ReadOnly: service.flag('read_only'),
    Isolation: service.choice('isolation', ['default']),
    CapabilityAdd: service.texts('cap_add').map(capability).sort(),
    CapabilityDrop: service.texts('cap_drop').map(capability).sort(),
    OomScoreAdj: service.integer('oom_score_adj', -1_000, 1_000),
    Sysctls: service.pairs('sysctls'),
    Ulimits: convertUlimits(service),
    Hosts: convertHosts(service),
    DNSConfig: presentOrNone({
      Nameservers: service.texts('dns'),
      Search: service.texts('dns_search'),
      Options: service.texts('dns_opt'),
    }),
  });
}

/** Turns `NET_ADMIN` into `CAP_NET_ADMIN` (docker/cli `opts.NormalizeCapability`). */
function capability(name: string): string {
  const upper = name.trim().toUpperCase();
  return upper === 'ALL' || upper.startsWith('CAP_') ? upper : `CAP_${upper}`;
}

function convertHealthCheck(check: Section | undefined): HealthConfig | undefined {
  if (check === undefined) return undefined;
  const test = check.texts('test');
  if (check.flag('disable') === true) {
    if (test.length > 0) check.fail('disable', 'contradicts test: expected one of them');
    return { Test: ['NONE'] };
  }
  const [kind, ...rest] = test;
  const expected = 'expected ["CMD", command, …], ["CMD-SHELL", command line] or ["NONE"]';
  const isCommand = kind === 'CMD' || kind === 'CMD-SHELL';
  if (isCommand && rest.length === 0) check.fail('test', expected);
  // The engine runs no check for a test of an unknown kind.
  const isOff = kind !== undefined && !isCommand;
  if (isOff && kind !== 'NONE') check.warn(['test'], `is ignored, and no check runs: ${expected}`);
  return presentOrNone({
    Test: isOff ? ['NONE'] : test,
    Interval: check.duration('interval'),
    Timeout: check.duration('timeout'),
    Retries: check.integer('retries', 0),
    StartPeriod: check.duration('start_period'),
    StartInterval: check.duration('start_interval'),
  });
}

/** Converts `ulimits`, sorted by name. A single number sets the soft and the hard limit. */
function convertUlimits(service: Section): ContainerSpec['Ulimits'] {
  const value = service.node.entries.get('ulimits');
  if (value?.kind !== 'map') return [];
  const both = new Map([...value.entries].filter(([, node]) => node.kind === 'scalar'));
  const limits = service.named('ulimits').map(([name, section]) => {
    const single = both.get(name);
    if (single !== undefined) {
      const limit = limitOf(textOf(single), (message) => section.failWhole(message));
      return { Name: name, Soft: limit, Hard: limit };
    }
    const soft = limitOf(section.text('soft'), (message) => section.fail('soft', message));
    const hard = limitOf(section.text('hard'), (message) => section.fail('hard', message));
    if (hard !== -1 && (soft === -1 || toBigInt(soft) > toBigInt(hard))) {
      section.fail('soft', `${soft} is more than hard, ${hard}`);
    }
    return { Name: name, Soft: soft, Hard: hard };
  });
  return limits.sort((a, b) => (a.Name < b.Name ? -1 : 1));
}

/** Reads the value of a ulimit, which has 64 bits. */
function limitOf(text: string | undefined, fail: (message: string) => void): number {
  if (text === undefined) return 0;
  if (/^(?:-1|\d{1,19})$/.test(text) && BigInt(text) <= INT64_MAX) return fromBigInt(BigInt(text));
  fail(`${text} is not a valid limit: expected a whole number, or -1`);
  return 0;
}

/** Converts `extra_hosts` to `/etc/hosts` lines of the form `ADDRESS NAME`. */
function convertHosts(service: Section): string[] {
  const value = service.node.entries.get('extra_hosts');
  service.skip('extra_hosts');
  if (value?.kind !== 'map') return [];
  return [...value.entries].flatMap(([host, addresses]) =>
    addresses.kind === 'list'
      ? addresses.items.flatMap((address) => {
          const text = textOf(address);
          return text === undefined ? [] : [`${text.replace(/^\[(.*)\]$/, '$1')} ${host}`];
        })
      : [],
  );
}

/** Converts a service's `logging` section to a log driver spec. */
export function convertLogging(service: Section): TaskSpec['LogDriver'] {
  const logging = service.section('logging');
  if (logging === undefined) return undefined;
  return presentOrNone({ Name: logging.text('driver'), Options: logging.pairs('options') });
}
