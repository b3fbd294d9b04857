import { type Command, Option } from 'commander';
import { refused } from './cli-error.ts';
import { repeatable } from './command.ts';
import {
  addContainerFlags,
  type ContainerFlags,
  withContainerFlags,
  withLogDriver,
} from './container-flags.ts';
import {
  addListChangeFlags,
  type ContainerListFlags,
  withContainerLists,
} from './container-lists.ts';
import { type SpecSurroundings, toEnvironment } from './create-spec.ts';
import { definedFields } from './defined-fields.ts';
import type { ContainerSpec, PortConfig, ServiceSpec, TaskSpec } from './docker-types.ts';
import { addHealthFlags, type HealthFlags, withHealth } from './health-flags.ts';
import { changePorts, type PortRemoval, publishedPorts, removedPorts } from './publish-flags.ts';
import { addResourceChangeFlags, type ResourceFlags, withResources } from './resource-flags.ts';
import {
  addRestartFlags,
  addRolloutFlags,
  type RestartFlags,
  type RolloutFlags,
  withRestart,
  withRollout,
} from './rollout-flags.ts';
import { withReplicas } from './service-mode.ts';
import { constraint, integer, label, nonEmpty, type Pair, spread } from './values.ts';
import { splitWords } from './words.ts';

/** The flags of `service update` that change a spec without a look at other objects, parsed. */
export interface ChangeFlags
  extends ContainerFlags,
    ContainerListFlags,
    ResourceFlags,
    HealthFlags,
    RestartFlags,
    RolloutFlags {
  readonly replicas?: number;
  readonly maxConcurrent?: number;
  readonly image?: string;
  readonly args?: readonly string[];
  readonly envAdd: readonly string[];
  readonly envRm: readonly string[];
  readonly labelAdd: readonly Pair[];
  readonly labelRm: readonly string[];
  readonly constraintAdd: readonly string[];
  readonly constraintRm: readonly string[];
  readonly placementPrefAdd: readonly string[];
  readonly placementPrefRm: readonly string[];
  readonly replicasMaxPerNode?: number;
  readonly endpointMode?: 'vip' | 'dnsrr';
  readonly publishAdd: readonly (readonly PortConfig[])[];
  readonly publishRm: readonly PortRemoval[];
  readonly force?: boolean;
}

/** Adds the flags of {@link ChangeFlags}. */
export function addChangeFlags(update: Command): void {
  update
    .option('--replicas <n>', 'Number of tasks', integer(0))
    .option('--max-concurrent <n>', 'Most tasks of a job at one time', integer(1))
    .option('--image <image>', 'Image of the tasks', nonEmpty)
    .option(
      '--args <command line>',
      "Arguments without the program, which stays: '-m http.server 80'",
      splitWords,
    )
    .addOption(repeatable('--env-add <name=value>', 'Add or change a variable', nonEmpty))
    .addOption(repeatable('--env-rm <name>', 'Remove a variable', nonEmpty))
    .addOption(repeatable('--label-add <name=value>', 'Add or change a label', label))
    .addOption(repeatable('--label-rm <name>', 'Remove a label', nonEmpty))
    .addOption(repeatable('--constraint-add <expression>', 'Add a constraint', constraint))
    .addOption(repeatable('--constraint-rm <expression>', 'Remove a constraint', nonEmpty))
    .addOption(repeatable('--placement-pref-add <preference>', 'Add a preference', spread))
    .addOption(repeatable('--placement-pref-rm <preference>', 'Remove a preference', spread))
    .option('--replicas-max-per-node <n>', 'Most tasks on one node, 0 for no limit', integer(0))
    .addOption(repeatable('--publish-add <port>', 'Add a published port', publishedPorts))
    .addOption(
      repeatable(
        '--publish-rm <target port>',
        'Remove a published port: 80, 53/udp or 8080:80',
        removedPorts,
      ),
    )
    .addOption(
      new Option(
        '--endpoint-mode <mode>',
        'Whether the service name resolves to the VIP or to the tasks (dnsrr)',
      ).choices(['vip', 'dnsrr']),
    );
  addContainerFlags(update, (text) => text);
  addListChangeFlags(update);
  addRestartFlags(update);
  addResourceChangeFlags(update);
  addHealthFlags(update);
  addRolloutFlags(update);
  update.option('--force', 'Replace the tasks even if nothing changed');
}

/**
 * The spec with the flags applied; what no flag names stays.
 *
 * @throws {CliError} if a flag does not fit this service
 */
export function changeServiceSpec(
  spec: ServiceSpec,
  flags: ChangeFlags,
  surroundings: Omit<SpecSurroundings, 'argv'>,
): ServiceSpec {
  const template = spec.TaskTemplate ?? {};
  const scaled = flags.replicas === undefined ? spec : withReplicas(spec, flags.replicas);
  const changed = {
    ...withConcurrency(scaled, flags.maxConcurrent),
    Labels: withLabels(spec.Labels ?? {}, flags),
    TaskTemplate: changeTaskSpec(template, flags, surroundings),
    ...withEndpoint(spec.EndpointSpec, flags),
  };
  return withRollout(changed, flags);
}

function withConcurrency(spec: ServiceSpec, maxConcurrent: number | undefined): ServiceSpec {
  if (maxConcurrent === undefined) return spec;
  const job = spec.Mode?.ReplicatedJob;
  if (job === undefined) {
    throw refused(
      `Cannot use --max-concurrent ${maxConcurrent} for service ${spec.Name}: expected one of the mode replicated-job`,
    );
  }
  return { ...spec, Mode: { ReplicatedJob: { ...job, MaxConcurrent: maxConcurrent } } };
}

function changeTaskSpec(
  template: TaskSpec,
  flags: ChangeFlags,
  { environment, directory }: Omit<SpecSurroundings, 'argv'>,
): TaskSpec {
  const container = template.ContainerSpec ?? {};
  const changed = withContainerFlags(
    {
      ...container,
      ...definedFields({ Image: flags.image }),
      ...withCommand(container, flags),
      ...withEnvironment(container.Env, flags, environment),
    },
    flags,
  );
  const task = {
    ...template,
    ContainerSpec: withHealth(withContainerLists(changed, flags, directory), flags),
    ...withPlacement(template.Placement, flags),
    ForceUpdate: (template.ForceUpdate ?? 0) + (flags.force === true ? 1 : 0),
  };
  return withLogDriver(withResources(withRestart(task, flags), flags), flags);
}

function withLabels(labels: Readonly<Record<string, string>>, flags: ChangeFlags) {
  const result = new Map(Object.entries(labels));
  for (const name of flags.labelRm) result.delete(name);
  for (const [name, value] of flags.labelAdd) result.set(name, value);
  return Object.fromEntries(result);
}

/** A process task has its whole command line in Command: its program, then the arguments. */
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

function withEnvironment(
  current: readonly string[] | undefined,
  flags: ChangeFlags,
  environment: Readonly<Record<string, string | undefined>>,
) {
  if (flags.envAdd.length === 0 && flags.envRm.length === 0) return {};
  const kept = (current ?? []).filter((line) => !flags.envRm.includes(line.split('=', 1)[0] ?? ''));
  return { Env: toEnvironment([...kept, ...flags.envAdd], environment) };
}

function withPlacement(placement: TaskSpec['Placement'], flags: ChangeFlags) {
  const { constraintAdd, constraintRm, placementPrefAdd, placementPrefRm } = flags;
  const { replicasMaxPerNode: MaxReplicas } = flags;
  const changes = [constraintAdd, constraintRm, placementPrefAdd, placementPrefRm];
  if (changes.every((list) => list.length === 0) && MaxReplicas === undefined) return {};
  const removed = new Set(constraintRm.map(normalise));
  const constraints = (placement?.Constraints ?? []).filter(
    (text) => !removed.has(normalise(text)),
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

/** `node.role == worker` and `node.role==worker` are one constraint. */
function normalise(expression: string): string {
  return expression.replaceAll(/\s+/g, '');
}

function withEndpoint(endpoint: ServiceSpec['EndpointSpec'], flags: ChangeFlags) {
  const { publishAdd, publishRm, endpointMode: Mode } = flags;
  if (publishAdd.length + publishRm.length === 0 && Mode === undefined) return {};
  return {
    EndpointSpec: {
      ...endpoint,
      ...definedFields({ Mode }),
      Ports: changePorts(endpoint?.Ports ?? [], publishAdd.flat(), publishRm),
    },
  };
}
