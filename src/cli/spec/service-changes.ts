import { incremented } from '../../core/int64.ts';
import { RUNTIME_LABEL } from '../../protocol/options/runtimes.ts';
import { refused } from '../common/cli-error.ts';
import { definedFields } from '../common/defined-fields.ts';
import type { ContainerSpec, ServiceSpec, TaskSpec } from '../common/docker-types.ts';
import { choice, flag, type Parsed, repeatable, withoutDefault } from '../common/flags.ts';
import { constraint, integer, label, nonEmpty, spread } from '../common/values.ts';
import { splitWords } from '../common/words.ts';
import { ADDRESS_CHANGE_FLAGS, withAddresses } from './address-flags.ts';
import { CONTAINER_FLAGS, withContainerFlags, withLogDriver } from './container-flags.ts';
import {
  CONTAINER_LIST_CHANGE_FLAGS,
  type ContainerListFlags,
  withContainerLists,
} from './container-lists.ts';
import type { SpecContext } from './create-spec.ts';
import { changeEnvironment } from './environment-flags.ts';
import { HEALTH_FLAGS, withHealth } from './health-flags.ts';
import { HTTP_CHANGE_FLAGS, withRoutes } from './http-flags.ts';
import { type PolicyFlags, policyFlags, replicasOrRange, withPolicies } from './policy-flags.ts';
import {
  changePorts,
  joinPorts,
  publishedPorts,
  removedPorts,
  restrictionLabel,
  withoutRestriction,
} from './publish-flags.ts';
import { RESOURCE_CHANGE_FLAGS, withResources } from './resource-flags.ts';
import {
  RESTART_FLAGS,
  ROLLOUT_FLAGS,
  type RolloutFlags,
  withRestart,
  withRollout,
} from './rollout-flags.ts';
import { withReplicas } from './service-mode.ts';

/** Flags of `service update` that change the spec without a look at other objects. */
export const CHANGE_FLAGS = [
  flag(
    '--replicas <n>',
    'Number of tasks, or a range for autoscaling, such as 0..10',
    replicasOrRange,
  ),
  flag('--max-concurrent <n>', 'Number of job tasks to run concurrently', integer(1)),
  flag(
    '--image <image>',
    'Replace the image; the same tag again selects its current digest',
    nonEmpty,
  ),
  flag(
    '--args <command line>',
    "Replace the command's arguments, such as '-m http.server 80'",
    splitWords,
  ),
  repeatable('--env-add <name=value>', 'Add or update an environment variable', nonEmpty),
  repeatable('--env-rm <name>', 'Remove an environment variable', nonEmpty),
  repeatable('--label-add <name=value>', 'Add or update a service label', label),
  repeatable('--label-rm <name>', 'Remove a service label', nonEmpty),
  repeatable(
    '--constraint-add <expression>',
    'Add a placement constraint, such as node.role==worker',
    constraint,
  ),
  repeatable('--constraint-rm <expression>', 'Remove a placement constraint', nonEmpty),
  repeatable(
    '--placement-pref-add <preference>',
    'Add a placement preference, such as spread=node.labels.zone',
    spread,
  ),
  repeatable('--placement-pref-rm <preference>', 'Remove a placement preference', spread),
  flag(
    '--replicas-max-per-node <n>',
    'Maximum number of tasks per node (0 for unlimited)',
    integer(0),
  ),
  repeatable(
    '--publish-add <port>',
    'Add or update a published port, such as 8080:80, 53:53/udp or 8080:80,from=10.0.0.0/8; from=any lifts its restriction',
    publishedPorts,
  ),
  repeatable(
    '--publish-rm <target port>',
    'Remove a published port by its target port, such as 80, 53/udp or 8080:80',
    removedPorts,
  ),
  choice(
    '--endpoint-mode <mode>',
    'Resolve the service name to a virtual IP, or to the tasks if the mode is "dnsrr"',
    ['vip', 'dnsrr'],
  ),
  ...CONTAINER_FLAGS,
  ...CONTAINER_LIST_CHANGE_FLAGS,
  ...RESTART_FLAGS,
  ...RESOURCE_CHANGE_FLAGS,
  ...HEALTH_FLAGS,
  ...ROLLOUT_FLAGS,
  ...policyFlags('update'),
  ...ADDRESS_CHANGE_FLAGS,
  ...HTTP_CHANGE_FLAGS,
  flag('--force', 'Replace the tasks even if no changes require it'),
].map(withoutDefault);
export type ChangeFlags = Parsed<typeof CHANGE_FLAGS> &
  ContainerListFlags &
  PolicyFlags &
  RolloutFlags;

/** Fields that no flag sets keep their value. Throws if a flag does not apply to this service. */
export function changeServiceSpec(
  spec: ServiceSpec,
  flags: ChangeFlags,
  context: Omit<SpecContext, 'argv'>,
): ServiceSpec {
  const scaled = typeof flags.replicas === 'number' ? withReplicas(spec, flags.replicas) : spec;
  const Labels = withLabels(spec.Labels ?? {}, flags);
  const changed = {
    ...withConcurrency(scaled, flags.maxConcurrent),
    Labels,
    TaskTemplate: changeTaskSpec(spec, flags, context),
    ...withEndpoint({ ...spec, Labels }, flags),
  };
  return withRoutes(withAddresses(withPolicies(withRollout(changed, flags), flags), flags), flags);
}

function withConcurrency(spec: ServiceSpec, maxConcurrent: number | undefined): ServiceSpec {
  if (maxConcurrent === undefined) return spec;
  const job = spec.Mode?.ReplicatedJob;
  if (job === undefined) {
    throw refused(
      `Cannot use --max-concurrent ${maxConcurrent} for service ${spec.Name}: expected a service in replicated-job mode`,
    );
  }
  return { ...spec, Mode: { ReplicatedJob: { ...job, MaxConcurrent: maxConcurrent } } };
}

function changeTaskSpec(
  { TaskTemplate: template = {}, Labels }: ServiceSpec,
  flags: ChangeFlags,
  { environment, directory }: Omit<SpecContext, 'argv'>,
): TaskSpec {
  const { ContainerSpec: container = {}, ForceUpdate = 0 } = template;
  const { envAdd: add, envRm: remove } = flags;
  const isProcess = Labels?.[RUNTIME_LABEL] === 'process';
  const changed = withContainerFlags(
    {
      ...container,
      ...definedFields({ Image: flags.image }),
      ...withCommand(container, flags),
      ...(add.length + remove.length === 0
        ? {}
        : { Env: changeEnvironment(container.Env ?? [], { add, remove, isProcess }, environment) }),
    },
    flags,
  );
  const task = {
    ...template,
    ContainerSpec: withHealth(withContainerLists(changed, flags, directory), flags),
    ...withPlacement(template.Placement, flags),
    ForceUpdate: flags.force === true ? incremented(ForceUpdate) : ForceUpdate,
  };
  return withLogDriver(withResources(withRestart(task, flags), flags), flags);
}

function withLabels(labels: Readonly<Record<string, string>>, flags: ChangeFlags) {
  const result = new Map(Object.entries(labels));
  for (const name of flags.labelRm) result.delete(name);
  for (const [name, value] of flags.labelAdd) result.set(name, value);
  return Object.fromEntries(result);
}

/**
 * Applies `--entrypoint` and `--args` to a container spec. With `--runtime process`, the spec
 * stores the program and all arguments in `Command`.
 */
function withCommand(
  container: ContainerSpec,
  { args, entrypoint }: ChangeFlags,
): Pick<ContainerSpec, 'Command' | 'Args'> {
  if (args === undefined && entrypoint === undefined) return {};
  const [program, ...rest] = container.Command ?? [];
  return container.Image || program === undefined
    ? { ...definedFields({ Args: args, Command: entrypoint }) }
    : { Command: [...(entrypoint ?? [program]), ...(args ?? rest)] };
}

function withPlacement(placement: TaskSpec['Placement'], flags: ChangeFlags) {
  const { constraintAdd, constraintRm, placementPrefAdd, placementPrefRm } = flags;
  const { replicasMaxPerNode: MaxReplicas } = flags;
  const changes = [constraintAdd, constraintRm, placementPrefAdd, placementPrefRm];
  if (changes.every((list) => list.length === 0) && MaxReplicas === undefined) return {};
  const removed = new Set(constraintRm.map(normalize));
  const constraints = (placement?.Constraints ?? []).filter(
    (text) => !removed.has(normalize(text)),
  );
  const { Preferences: known = [], ...rest } = placement ?? {};
  const preferences = known.filter(
    ({ Spread }) => !placementPrefRm.includes(Spread?.SpreadDescriptor ?? ''),
  );
  const added = placementPrefAdd.map((name) => ({ Spread: { SpreadDescriptor: name } }));
  return {
    Placement: {
      ...rest,
      Constraints: [...constraints, ...constraintAdd],
      ...(preferences.length + added.length === 0
        ? {}
        : { Preferences: [...preferences, ...added] }),
      ...(MaxReplicas === undefined ? {} : { MaxReplicas }),
    },
  };
}

/** Removes whitespace from a constraint, so `node.role == worker` equals `node.role==worker`. */
function normalize(expression: string): string {
  return expression.replaceAll(/\s+/g, '');
}

function withEndpoint({ EndpointSpec: endpoint, Labels = {} }: ServiceSpec, flags: ChangeFlags) {
  const { publishAdd, publishRm, endpointMode: Mode } = flags;
  if (publishAdd.length + publishRm.length === 0 && Mode === undefined) return {};
  const added = joinPorts(publishAdd.flat());
  const Ports = changePorts(endpoint?.Ports ?? [], added.map(withoutRestriction), publishRm);
  return {
    Labels: { ...Labels, ...restrictionLabel({ Labels }, Ports, added, flags.labelAdd) },
    EndpointSpec: { ...endpoint, ...definedFields({ Mode }), Ports },
  };
}
