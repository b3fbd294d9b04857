import { RUNTIME_LABEL } from '../../protocol/options/runtimes.ts';
import { usageError } from '../common/cli-error.ts';
import type { ContainerSpec, ServiceSpec, TaskSpec } from '../common/docker-types.ts';
import { withAddresses } from './address-flags.ts';
import { withContainerFlags, withLogDriver } from './container-flags.ts';
import { withContainerLists } from './container-lists.ts';
import type { CreateFlags } from './create-flags.ts';
import { changeEnvironment } from './environment-flags.ts';
import { withHealth } from './health-flags.ts';
import { withRoutes } from './http-flags.ts';
import { withPolicies } from './policy-flags.ts';
import { joinPorts, restrictionLabel, withoutRestriction } from './publish-flags.ts';
import { withResources } from './resource-flags.ts';
import { withRestart, withRollout } from './rollout-flags.ts';
import { toMode } from './service-mode.ts';

/** Inputs other than flags that the CLI needs to build a service spec. */
export interface SpecContext {
  /** `IMAGE [COMMAND] [ARG...]`, or only the command line with `--runtime process`. */
  readonly argv: readonly string[];
  /** Environment that supplies the value for `--env NAME` without a value. */
  readonly environment: Readonly<Record<string, string | undefined>>;
  /** Absolute base directory for relative bind mount sources. */
  readonly directory: string;
}

/** A service of plain processes has no image, and the positional arguments are its command. */
export function isProcessRuntime(flags: Pick<CreateFlags, 'runtime' | 'label'>): boolean {
  if (flags.runtime !== undefined) return flags.runtime === 'process';
  return flags.label.some(([name, value]) => name === RUNTIME_LABEL && value === 'process');
}

/** Omits what the user did not set, so the cluster's defaults apply. Throws for a contradiction. */
export function toServiceSpec(flags: CreateFlags, context: SpecContext): ServiceSpec {
  checkFlags(flags);
  const labels = new Map(flags.label);
  if (flags.runtime === 'process') labels.set(RUNTIME_LABEL, 'process');
  const given = joinPorts(flags.publish.flat());
  const Ports = given.map(withoutRestriction);
  const Labels = Object.fromEntries(labels);
  const spec = {
    ...(flags.name ? { Name: flags.name } : {}),
    Labels: { ...Labels, ...restrictionLabel({ Labels }, Ports, given, flags.label) },
    TaskTemplate: toTaskSpec(flags, context),
    Mode: toMode(flags),
    EndpointSpec: { Mode: flags.endpointMode ?? 'vip', Ports },
  };
  return withRoutes(withAddresses(withPolicies(withRollout(spec, flags), flags), flags), flags);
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

function toTaskSpec(flags: CreateFlags, context: SpecContext): TaskSpec {
  const placement = toPlacement(flags);
  const template: TaskSpec = {
    ContainerSpec: toContainerSpec(flags, context),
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

function toContainerSpec(flags: CreateFlags, context: SpecContext): ContainerSpec {
  const { entrypoint = [] } = flags;
  const [image = '', ...args] = context.argv;
  const isProcess = isProcessRuntime(flags);
  const env = changeEnvironment([], { add: flags.env, isProcess }, context.environment);
  const container: ContainerSpec = {
    ...(isProcess
      ? { Command: [...entrypoint, ...context.argv] }
      : {
          Image: image,
          ...(entrypoint.length === 0 ? {} : { Command: entrypoint }),
          ...(args.length === 0 ? {} : { Args: args }),
        }),
    ...(env.length === 0 ? {} : { Env: env }),
  };
  const whole = withContainerFlags(container, flags);
  return withHealth(withContainerLists(whole, flags, context.directory), flags);
}
