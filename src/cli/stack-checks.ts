import { isDeepStrictEqual } from 'node:util';
import type { External } from '../stack/convert-data.ts';
import { NAMESPACE_LABEL } from '../stack/namespace.ts';
import { compareTexts, type Problem, StackError } from '../stack/stack-error.ts';
import type { StackPlan } from '../stack/stack-plan.ts';
import type { AgentClient } from './agent-client.ts';
import { refused } from './cli-error.ts';
import type { Content, Network, Service } from './docker-types.ts';

/** What is in the cluster, by name. */
export interface Found {
  readonly networks: ReadonlyMap<string, Network>;
  readonly services: ReadonlyMap<string, Service>;
  readonly secrets: ReadonlyMap<string, Content>;
  readonly configs: ReadonlyMap<string, Content>;
}

/** Asks for all that a stack may refer to or collide with. */
export async function findObjects(client: AgentClient): Promise<Found> {
  const [networks, services, secrets, configs] = await Promise.all([
    client.networks(),
    client.services(),
    client.contents('secret'),
    client.contents('config'),
  ]);
  const bySpec = <T extends { readonly Spec?: { readonly Name?: string } }>(objects: T[]) =>
    new Map(objects.map((object) => [object.Spec?.Name ?? '', object]));
  return {
    networks: new Map(networks.map((network) => [network.Name ?? '', network])),
    services: bySpec(services),
    secrets: bySpec(secrets),
    configs: bySpec(configs),
  };
}

/** Tells whether anything of a stack exists. */
export function hasStack(stack: string, found: Found): boolean {
  const { networks, services, secrets, configs } = found;
  const labels = [
    ...[...networks.values()].map((network) => network.Labels),
    ...[...services.values()].map(({ Spec }) => Spec?.Labels),
    ...[...secrets.values(), ...configs.values()].map(({ Spec }) => Spec?.Labels),
  ];
  return labels.some((each) => ownerOf(each) === stack);
}

/** The services of a stack that its files no longer have. */
export function outdatedServices(plan: StackPlan, found: Found): Service[] {
  const wanted = new Set(plan.services.map(({ spec }) => spec.Name));
  return [...found.services.values()]
    .filter((service) => ownerOf(service.Spec?.Labels) === plan.name)
    .filter((service) => !wanted.has(service.Spec?.Name ?? ''))
    .sort((a, b) => compareTexts(a.Spec?.Name ?? '', b.Spec?.Name ?? ''));
}

/**
 * Checks that a stack fits into the cluster, before anything of it is made.
 *
 * @param pruned - Services that will be gone.
 * @throws {StackError} if something is external, and not there
 * @throws {CliError} if something of its names or ports is somebody else's
 */
export function checkStack(plan: StackPlan, found: Found, pruned: readonly Service[]): void {
  checkExternal(plan, found);
  checkOwners(plan, found);
  checkPorts(plan, found, pruned);
}

function checkExternal({ external }: StackPlan, found: Found): void {
  const problems = [
    ...missing('network', external.networks, found.networks),
    ...missing('secret', external.secrets, found.secrets),
    ...missing('config', external.configs, found.configs),
  ];
  if (problems.length > 0) throw new StackError(problems);
}

function missing(
  kind: string,
  wanted: readonly External[],
  there: ReadonlyMap<string, unknown>,
): Problem[] {
  return wanted
    .filter(({ name }) => !there.has(name))
    .map(({ name, place, path }) => ({
      place,
      path,
      message: `is external, and there is no ${kind} ${name}: create it first`,
    }));
}

/** Services and networks of the stack's names must be the stack's: others are not to be changed. */
function checkOwners({ name: stack, services, networks }: StackPlan, found: Found): void {
  const foreign = [
    ...services
      .map(({ spec }) => found.services.get(spec.Name))
      .filter((service) => service !== undefined && ownerOf(service.Spec?.Labels) !== stack)
      .map((service) => `service ${service?.Spec?.Name}`),
    ...networks
      .map((network) => found.networks.get(network.Name))
      .filter((network) => network !== undefined && ownerOf(network.Labels) !== stack)
      .map((network) => `network ${network?.Name}`),
  ];
  if (foreign.length === 0) return;
  throw refused(
    `Cannot deploy stack ${stack}: ${foreign.join(', ')} is not of this stack, ` +
      'expected another name, or external: true for a network',
  );
}

/** A port that another service has would be refused halfway through. */
function checkPorts(plan: StackPlan, found: Found, pruned: readonly Service[]): void {
  const own = new Set(plan.services.map(({ spec }) => spec.Name));
  const holders = new Map<string, string>(); // BOUNDED by the published ports of the cluster
  for (const [name, service] of found.services) {
    if (own.has(name) || pruned.includes(service)) continue;
    for (const port of service.Endpoint?.Ports ?? []) {
      if (port.PublishMode !== 'host') holders.set(`${port.PublishedPort}/${port.Protocol}`, name);
    }
  }
  for (const { spec } of plan.services) {
    for (const port of spec.EndpointSpec.Ports) {
      const name = `${port.PublishedPort}/${port.Protocol}`;
      const holder = port.PublishMode === 'ingress' ? holders.get(name) : undefined;
      if (holder === undefined) continue;
      throw refused(
        `Cannot deploy stack ${plan.name}: service ${spec.Name} publishes ${name}, ` +
          `which service ${holder} has`,
      );
    }
  }
}

/** What of a network is not as it is asked for; subnets that nobody asks for are as they are. */
export function networkDifferences(
  there: Network,
  request: StackPlan['networks'][number],
): string[] {
  const subnets = (configs: readonly { readonly Subnet?: string }[] | null | undefined) =>
    (configs ?? []).map((config) => config.Subnet).sort();
  const asked = subnets(request.IPAM.Config);
  const hasOtherOption = Object.entries(request.Options).some(
    ([name, value]) => there.Options?.[name] !== value,
  );
  return [
    ...((there.EnableIPv6 ?? false) === request.EnableIPv6 ? [] : ['IPv6']),
    ...((there.Internal ?? false) === request.Internal ? [] : ['internal']),
    ...((there.Attachable ?? false) === request.Attachable ? [] : ['attachable']),
    ...(asked.length === 0 || isSameSpec(subnets(there.IPAM?.Config), asked) ? [] : ['subnets']),
    ...(hasOtherOption ? ['driver options'] : []),
  ];
}

function ownerOf(labels: Readonly<Record<string, string>> | null | undefined): string | undefined {
  return labels?.[NAMESPACE_LABEL];
}

/** Zero of these is not the same as nothing: Go has pointers there. */
const MEANINGFUL_ZEROS: ReadonlySet<string> = new Set([
  'Replicas',
  'MaxConcurrent',
  'TotalCompletions',
  'Parallelism',
]);

/** Maps of names to texts. An entry with an empty text counts there. */
const MAPS: ReadonlySet<string> = new Set(['DriverOpts', 'Labels', 'Options', 'Sysctls']);

/**
 * Whether two specs ask for the same. Zeros, empty texts, lists and objects count as left out, as the
 * API has it (Go's `omitempty`).
 */
export function isSameSpec(a: unknown, b: unknown): boolean {
  return isDeepStrictEqual(whatItSays('', a), whatItSays('', b));
}

/** @returns undefined if it says nothing */
function whatItSays(key: string, value: unknown): unknown {
  if (Array.isArray(value)) {
    return value.length === 0 ? undefined : value.map((item) => whatItSays('', item));
  }
  if (typeof value === 'object' && value !== null) {
    const entries = Object.entries(value)
      .map(([name, inner]) => [name, MAPS.has(key) ? inner : whatItSays(name, inner)] as const)
      .filter(([, inner]) => inner !== undefined);
    // A mode is named by an object that may be empty: {"Global": {}}.
    return entries.length === 0 && !key.startsWith('Global')
      ? undefined
      : Object.fromEntries(entries);
  }
  if (MEANINGFUL_ZEROS.has(key)) return value ?? undefined;
  return value || undefined;
}
