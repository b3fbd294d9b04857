import type { AgentClient } from '../../../cli/common/agent-client.ts';
import type { Content, Network, Service } from '../../../cli/common/docker-types.ts';
import { isSameSpec } from '../../../cli/common/same-spec.ts';
import { NAMESPACE_LABEL } from '../../../protocol/docker/namespace.ts';
import { DENY_BY_DEFAULT_OPTION } from '../../../protocol/options/traffic-rules.ts';
import type { External } from '../compose/convert/convert-data.ts';
import { compareTexts, type Problem, StackError } from '../compose/stack-error.ts';
import type { StackPlan } from '../compose/stack-plan.ts';

/** Existing networks, services, secrets and configs of the cluster, by name. */
export interface Found {
  readonly networks: ReadonlyMap<string, Network>;
  readonly services: ReadonlyMap<string, Service>;
  readonly secrets: ReadonlyMap<string, Content>;
  readonly configs: ReadonlyMap<string, Content>;
}

/** Reads all objects of the cluster that a stack may refer to or collide with. */
export async function findObjects(client: AgentClient): Promise<Found> {
  const [networks, services, secrets, configs] = await Promise.all([
    client.networks(),
    client.services(),
    client.contents('secret'),
    client.contents('config'),
  ]);
  const bySpec = <T extends { readonly Spec?: { readonly Name?: string } }>(objects: T[]) =>
    new Map(objects.map((object) => [object.Spec?.Name ?? '', object]));
  // An older agent also lists the engine's side of a cluster network, under the same name.
  const clusterLast = networks.toSorted(
    (a, b) => Number(a.Scope === 'swarm') - Number(b.Scope === 'swarm'),
  );
  return {
    networks: new Map(clusterLast.map((network) => [network.Name ?? '', network])),
    services: bySpec(services),
    secrets: bySpec(secrets),
    configs: bySpec(configs),
  };
}

/** Checks whether the cluster has any service, network, secret or config of a stack. */
export function hasStack(stack: string, found: Found): boolean {
  const { networks, services, secrets, configs } = found;
  const labels = [
    ...[...networks.values()].map((network) => network.Labels),
    ...[...services.values()].map(({ Spec }) => Spec?.Labels),
    ...[...secrets.values(), ...configs.values()].map(({ Spec }) => Spec?.Labels),
  ];
  return labels.some((each) => ownerOf(each) === stack);
}

/** Returns the stack's existing services that the Compose files do not define. */
export function outdatedServices(plan: StackPlan, found: Found): Service[] {
  const desired = new Set(plan.services.map(({ spec }) => spec.Name));
  return [...found.services.values()]
    .filter((service) => ownerOf(service.Spec?.Labels) === plan.name)
    .filter((service) => !desired.has(service.Spec?.Name ?? ''))
    .sort((a, b) => compareTexts(a.Spec?.Name ?? '', b.Spec?.Name ?? ''));
}

/** Describes the services that a deployment leaves running on a volume of another, as after a renaming. */
export function leftWriters(plan: StackPlan, found: Found): string[] {
  return outdatedServices(plan, found).flatMap(({ Spec }) =>
    writtenVolumes(Spec).flatMap((volume) => {
      const other = plan.services.find(({ spec }) => writtenVolumes(spec).includes(volume));
      if (other === undefined) return [];
      return `service ${Spec?.Name} is not in the files, but keeps writing to volume ${volume} beside ${other.spec.Name}, which can corrupt a database: remove it, or deploy with --prune`;
    }),
  );
}

function writtenVolumes(spec: Service['Spec']): string[] {
  return (spec?.TaskTemplate?.ContainerSpec?.Mounts ?? []).flatMap(({ Type, Source, ReadOnly }) =>
    Type === 'volume' && Source && ReadOnly !== true ? Source : [],
  );
}

/**
 * Throws a `StackError`, before anything is created, if an `external` object does not exist, or an
 * object outside the stack has one of the stack's names.
 */
export function checkStack(plan: StackPlan, found: Found): void {
  const { external } = plan;
  const problems = [
    ...missing('network', external.networks, found.networks),
    ...missing('secret', external.secrets, found.secrets),
    ...missing('config', external.configs, found.configs),
    ...foreignNames(plan, found),
  ];
  if (problems.length > 0) throw new StackError(problems);
}

function missing(
  kind: string,
  desired: readonly External[],
  existing: ReadonlyMap<string, unknown>,
): Problem[] {
  return desired
    .filter(({ name }) => !existing.has(name))
    .map(({ name, place, path }) => ({
      place,
      path,
      message: `is external, and there is no ${kind} ${name}: create it first`,
    }));
}

/** Finds names that objects outside the stack have. A deployment must not change those. */
function foreignNames(plan: StackPlan, found: Found): Problem[] {
  const services = plan.services
    .flatMap(({ spec }) => found.services.get(spec.Name)?.Spec ?? [])
    .map((spec) => ({ kind: 'service', ...spec, remedy: '' }) as const);
  const networks = plan.networks
    .flatMap(({ Name }) => found.networks.get(Name) ?? [])
    .map((network) => ({ kind: 'network', ...network, remedy: ', or external: true' }) as const);
  return [...services, ...networks]
    .filter(({ Labels }) => ownerOf(Labels) !== plan.name)
    .map(({ kind, Name = '', remedy }) => ({
      ...plan.locate(kind, Name),
      message: `${kind} ${Name} does not belong to this stack, expected another name${remedy}`,
    }));
}

/**
 * Lists the settings in which an existing network differs from its definition in the stack.
 * Compares subnets only if the definition has any.
 */
export function networkDifferences(
  existing: Network,
  request: StackPlan['networks'][number],
): string[] {
  const subnets = (configs: readonly { readonly Subnet?: string }[] | null | undefined) =>
    (configs ?? []).map((config) => config.Subnet).sort();
  const requested = subnets(request.IPAM.Config);
  const hasOtherOption = Object.entries(request.Options).some(
    ([name, value]) => name !== DENY_BY_DEFAULT_OPTION && existing.Options?.[name] !== value,
  );
  return [
    ...((existing.EnableIPv6 ?? false) === request.EnableIPv6 ? [] : ['IPv6']),
    ...((existing.Internal ?? false) === request.Internal ? [] : ['internal']),
    ...((existing.Attachable ?? false) === request.Attachable ? [] : ['attachable']),
    ...(requested.length === 0 || isSameSpec(subnets(existing.IPAM?.Config), requested)
      ? []
      : ['subnets']),
    ...(hasOtherOption ? ['driver options'] : []),
  ];
}

function ownerOf(labels: Readonly<Record<string, string>> | null | undefined): string | undefined {
  return labels?.[NAMESPACE_LABEL];
}
