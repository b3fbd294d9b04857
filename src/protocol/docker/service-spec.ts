import type { ContainerSpec } from './container-spec.ts';

/** Published port of a service (Docker `EndpointPortConfig`). */
export interface PortConfig {
  readonly Name?: string;
  readonly Protocol: 'tcp' | 'udp';
  readonly TargetPort: number;
  /** Port number that the service publishes on the nodes. 0 requests automatic allocation. */
  readonly PublishedPort: number;
  /** `ingress` publishes on every node through the routing mesh, `host` on the tasks' nodes. */
  readonly PublishMode: 'ingress' | 'host';
}

/** Protocol and number of a published port, such as `tcp/8080`. */
export type PortName = `${PortConfig['Protocol']}/${number}`;

export interface EndpointSpec {
  /** Resolution mode of the service's name. The default is `vip`. */
  readonly Mode?: 'vip' | 'dnsrr' | '';
  readonly Ports?: readonly PortConfig[];
}

/** Rules for restarting a task that has exited. Absent fields have Docker Swarm's defaults. */
export interface RestartPolicy {
  /** Condition under which an exited task is restarted. The default is `any`. */
  readonly Condition?: 'none' | 'on-failure' | 'any' | '';
  /** Delay before an exited task is restarted, in nanoseconds. */
  readonly Delay?: number;
  /** Maximum number of attempts to restart a task. 0 means unlimited. */
  readonly MaxAttempts?: number;
  /** Period in which restarts count toward `MaxAttempts`, in nanoseconds. 0 means unlimited. */
  readonly Window?: number;
}

/** Spreads tasks evenly over the values of a label, such as `node.labels.zone`. */
export interface PlacementPreference {
  readonly Spread?: { readonly SpreadDescriptor: string };
}

export interface Placement {
  readonly Constraints?: readonly string[];
  /** Placement preferences that spread tasks over node labels, most important first. */
  readonly Preferences?: readonly PlacementPreference[];
  /** Maximum number of the service's tasks per node. 0 means unlimited. */
  readonly MaxReplicas?: number;
  readonly Platforms?: readonly { readonly Architecture?: string; readonly OS?: string }[];
}

/** Node resource other than CPU and memory, such as a GPU (Docker `GenericResources`). */
export interface GenericResourceSpec {
  readonly DiscreteResourceSpec?: { readonly Kind: string; readonly Value: number };
  readonly NamedResourceSpec?: { readonly Kind: string; readonly Value: string };
}

export interface ResourceRequirements {
  readonly Limits?: {
    readonly NanoCPUs?: number;
    readonly MemoryBytes?: number;
    readonly Pids?: number;
  };
  readonly Reservations?: {
    readonly NanoCPUs?: number;
    readonly MemoryBytes?: number;
    readonly GenericResources?: readonly GenericResourceSpec[];
  };
  /** Maximum swap usage, which requires a memory limit. -1 means unlimited. */
  readonly SwapBytes?: number;
  /** Swappiness from 0 to 100. -1 selects the host's setting. */
  readonly MemorySwappiness?: number;
}

export interface NetworkAttachment {
  /** ID of the network. A request may give the network's name instead. */
  readonly Target: string;
  readonly Aliases?: readonly string[];
  readonly DriverOpts?: Readonly<Record<string, string>>;
}

/** Template for the tasks of a service (Docker `TaskSpec`). */
export interface TaskSpec {
  readonly ContainerSpec: ContainerSpec;
  readonly Resources?: ResourceRequirements;
  readonly RestartPolicy?: RestartPolicy;
  readonly Placement?: Placement;
  readonly Networks?: readonly NetworkAttachment[];
  readonly LogDriver?: {
    readonly Name?: string;
    readonly Options?: Readonly<Record<string, string>>;
  };
  /** Counter behind `docker service update --force`. A change replaces all tasks. */
  readonly ForceUpdate?: number;
  readonly Runtime?: 'container' | '';
}

/** Policy for replacing tasks when a service changes. Durations are in nanoseconds. */
export interface UpdateConfig {
  /** Maximum number of replicas that are replaced at a time. 0 replaces all at once. */
  readonly Parallelism?: number;
  /** Delay between two batches of replicas in a rolling update. */
  readonly Delay?: number;
  readonly FailureAction?: 'pause' | 'continue' | 'rollback' | '';
  /** Period during which a rolling update monitors each new task for failure. */
  readonly Monitor?: number;
  /** Share of the replicas, from 0 to 1, that may fail before `FailureAction` applies. */
  readonly MaxFailureRatio?: number;
  readonly Order?: 'stop-first' | 'start-first' | '';
}

/** At most one field is set. The default is a replicated service with one replica. */
export interface ServiceMode {
  readonly Replicated?: { readonly Replicas?: number };
  readonly Global?: Readonly<Record<string, never>>;
  readonly ReplicatedJob?: {
    /** Maximum number of the job's tasks that run at once. The default is 1. */
    readonly MaxConcurrent?: number;
    /** Number of tasks that must complete to finish the job. The default is `MaxConcurrent`. */
    readonly TotalCompletions?: number;
  };
  readonly GlobalJob?: Readonly<Record<string, never>>;
}

/** Desired state of a service (Docker `ServiceSpec`). */
export interface ServiceSpec {
  readonly Name?: string;
  readonly Labels?: Readonly<Record<string, string>>;
  readonly TaskTemplate: TaskSpec;
  readonly Mode?: ServiceMode;
  readonly UpdateConfig?: UpdateConfig;
  readonly RollbackConfig?: UpdateConfig;
  /** Deprecated location of `TaskTemplate.Networks`, which old clients still use. */
  readonly Networks?: readonly NetworkAttachment[];
  readonly EndpointSpec?: EndpointSpec;
}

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
