import { usageError } from './cli-error.ts';
import { type ContainerFlags, withContainerFlags, withLogDriver } from './container-flags.ts';
import { type ContainerListFlags, withContainerLists } from './container-lists.ts';
import type { ContainerSpec, PortConfig, ServiceSpec, TaskSpec } from './docker-types.ts';
import { type HealthFlags, withHealth } from './health-flags.ts';
import { type ResourceFlags, withResources } from './resource-flags.ts';
import { type RestartFlags, type RolloutFlags, withRestart, withRollout } from './rollout-flags.ts';
import { type ModeFlags, toMode } from './service-mode.ts';
import type { Pair } from './values.ts';

/** The label by which a service asks for a runtime other than `docker`. */
export const RUNTIME_LABEL = 'weft.runtime';

/** The flags of `service create`, parsed. Durations are in nanoseconds. */
export interface CreateFlags
  extends ModeFlags,
    ResourceFlags,
    ContainerFlags,
    ContainerListFlags,
    HealthFlags,
    RestartFlags,
    RolloutFlags {
  readonly name?: string;
  /** One entry per flag; a range makes several ports. */
  readonly publish: readonly (readonly PortConfig[])[];
  readonly env: readonly string[];
  readonly label: readonly Pair[];
  readonly constraint: readonly string[];
  /** Labels to spread over. */
  readonly placementPref: readonly string[];
  readonly runtime?: 'process' | 'docker';
  readonly endpointMode?: 'vip' | 'dnsrr';
}

/** What comes from elsewhere than the flags. */
export interface SpecSurroundings {
  /** `IMAGE [COMMAND] [ARG...]`, or the argument vector of a process. */
  readonly argv: readonly string[];
  /** Where `--env NAME` without a value takes it from. */
  readonly environment: Readonly<Record<string, string | undefined>>;
  /** The directory that relative sources of bind mounts begin in; absolute. */
  readonly directory: string;
}

/** Whether the tasks are plain processes: no image, the positional arguments are the command. */
export function isProcessRuntime(flags: Pick<CreateFlags, 'runtime' | 'label'>): boolean {
  if (flags.runtime !== undefined) return flags.runtime === 'process';
  return flags.label.some(([name, value]) => name === RUNTIME_LABEL && value === 'process');
}

/**
 * Builds the spec of a new service. Only what was given is in it: the defaults are the cluster's.
 *
 * @throws {CliError} if flags contradict each other
 */
export function toServiceSpec(flags: CreateFlags, surroundings: SpecSurroundings): ServiceSpec {
  checkFlags(flags);
  const labels = new Map(flags.label);
  if (flags.runtime === 'process') labels.set(RUNTIME_LABEL, 'process');
  const spec = {
    ...(flags.name === undefined ? {} : { Name: flags.name }),
    Labels: Object.fromEntries(labels),
    TaskTemplate: toTaskSpec(flags, surroundings),
    Mode: toMode(flags),
    EndpointSpec: { Mode: flags.endpointMode ?? 'vip', Ports: flags.publish.flat() },
  };
  return withRollout(spec, flags);
}

function checkFlags(flags: CreateFlags): void {
  const isMesh = flags.publish.flat().some((port) => port.PublishMode === 'ingress');
  if (flags.endpointMode === 'dnsrr' && isMesh) {
    throw usageError(
      'Cannot publish an ingress port with --endpoint-mode dnsrr: ' +
        'expected --endpoint-mode vip, or mode=host in --publish',
    );
  }
}

function toTaskSpec(flags: CreateFlags, surroundings: SpecSurroundings): TaskSpec {
  const placement = toPlacement(flags);
  const template: TaskSpec = {
    ContainerSpec: toContainerSpec(flags, surroundings),
    ...(Object.keys(placement).length === 0 ? {} : { Placement: placement }),
    ForceUpdate: 0,
  };
  return withLogDriver(withResources(withRestart(template, flags), flags), flags);
}

function toPlacement(flags: CreateFlags): NonNullable<TaskSpec['Placement']> {
  const { replicasMaxPerNode, constraint, placementPref } = flags;
  const preferences = placementPref.map((label) => ({ Spread: { SpreadDescriptor: label } }));
  return {
    ...(constraint.length === 0 ? {} : { Constraints: constraint }),
    ...(preferences.length === 0 ? {} : { Preferences: preferences }),
    ...(replicasMaxPerNode === undefined ? {} : { MaxReplicas: replicasMaxPerNode }),
  };
}

function toContainerSpec(flags: CreateFlags, surroundings: SpecSurroundings): ContainerSpec {
  const { entrypoint = [] } = flags;
  const [image = '', ...args] = surroundings.argv;
  const env = toEnvironment(flags.env, surroundings.environment);
  const container: ContainerSpec = {
    ...(isProcessRuntime(flags)
      ? { Command: [...entrypoint, ...surroundings.argv] }
      : {
          Image: image,
          ...(entrypoint.length === 0 ? {} : { Command: entrypoint }),
          ...(args.length === 0 ? {} : { Args: args }),
        }),
    ...(env.length === 0 ? {} : { Env: env }),
  };
  const whole = withContainerFlags(container, flags);
  return withHealth(withContainerLists(whole, flags, surroundings.directory), flags);
}

/**
 * Gives every `NAME` without a value the one of `environment`; without one there it is left out. Of
 * several values for one name the last counts.
 */
export function toEnvironment(
  given: readonly string[],
  environment: Readonly<Record<string, string | undefined>>,
): string[] {
  const lines = new Map<string, string>();
  for (const text of given) {
    const [name = ''] = text.split('=', 1);
    const value = text.includes('=') ? text.slice(name.length + 1) : environment[name];
    if (value !== undefined) lines.set(name, `${name}=${value}`);
  }
  return [...lines.values()];
}
