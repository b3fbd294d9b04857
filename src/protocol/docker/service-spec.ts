// The schemas have their own file, so that the CLI and the nodes do not build them.
import type { Infer } from '../../core/schemas.ts';
import type { serviceSpecSchema } from './service-schema.ts';

type Item<List extends readonly unknown[] | undefined> = NonNullable<List>[number];

/** Desired state of a service (Docker `ServiceSpec`). Durations are in nanoseconds. */
export type ServiceSpec = Infer<typeof serviceSpecSchema>;
/** At most one field is set. The default is a replicated service with one replica. */
export type ServiceMode = NonNullable<ServiceSpec['Mode']>;
/** Policy for replacing tasks when a service changes. */
export type UpdateConfig = NonNullable<ServiceSpec['UpdateConfig']>;
export type EndpointSpec = NonNullable<ServiceSpec['EndpointSpec']>;
/** Published port of a service (Docker `EndpointPortConfig`). */
export type PortConfig = Item<EndpointSpec['Ports']>;
/** Protocol and number of a published port, such as `tcp/8080`. */
export type PortName = `${PortConfig['Protocol']}/${number}`;

/** Template for the tasks of a service (Docker `TaskSpec`). */
export type TaskSpec = ServiceSpec['TaskTemplate'];
/** Rules for restarting a task that has exited. Absent fields have Docker Swarm's defaults. */
export type RestartPolicy = NonNullable<TaskSpec['RestartPolicy']>;
export type Placement = NonNullable<TaskSpec['Placement']>;
export type PlacementPreference = Item<Placement['Preferences']>;
export type NetworkAttachment = Item<TaskSpec['Networks']>;
export type ResourceRequirements = NonNullable<TaskSpec['Resources']>;
/** Node resource other than CPU and memory, such as a GPU (Docker `GenericResources`). */
export type GenericResourceSpec = Item<
  NonNullable<ResourceRequirements['Reservations']>['GenericResources']
>;

/** Returns the desired number of tasks of a replicated service. The default is 1. */
export function replicasOf(spec: ServiceSpec): number {
  return spec.Mode?.Replicated?.Replicas ?? 1;
}

/** Service modes, as list filters and the CLI spell them. */
export const SERVICE_MODES = ['replicated', 'global', 'replicated-job', 'global-job'] as const;
export type ModeName = (typeof SERVICE_MODES)[number];

type WithMode = Pick<ServiceSpec, 'Mode'> | undefined;

export function isGlobal(spec: WithMode): boolean {
  return spec?.Mode?.Global !== undefined || spec?.Mode?.GlobalJob !== undefined;
}

export function isJob(spec: WithMode): boolean {
  return spec?.Mode?.ReplicatedJob !== undefined || spec?.Mode?.GlobalJob !== undefined;
}

export function modeOf(spec: WithMode): ModeName {
  if (isJob(spec)) return isGlobal(spec) ? 'global-job' : 'replicated-job';
  return isGlobal(spec) ? 'global' : 'replicated';
}

/** Checks whether the routing mesh publishes `port` on every node. */
export function isIngressPort(port: PortConfig): boolean {
  return port.PublishMode === 'ingress';
}

/** Returns a task's full argument vector: `Command` followed by `Args`. */
export function argvOf(spec: TaskSpec): readonly string[] {
  return [...(spec.ContainerSpec.Command ?? []), ...(spec.ContainerSpec.Args ?? [])];
}
