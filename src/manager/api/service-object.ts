import type {
  Service,
  ServiceEndpoint,
  ServiceStatus,
  UpdateStatus,
} from '../../core/docker-api.ts';
import {
  isGlobal,
  isJob,
  replicasOf,
  type ServiceSpec,
  type UpdateConfig,
} from '../../core/service-spec.ts';
import { timestamp } from '../http/docker-json.ts';
import type { DiscoveredCount } from '../objects/discovered-counts.ts';
import type { ClusterState } from '../state/cluster-state.ts';
import type { ServiceRecord, UpdateRecord } from '../state/records.ts';
import { isLive } from '../state/task-states.ts';
import { objectHeader, withPrefixes } from './docker-objects.ts';

const NANOSECONDS_PER_S = 1e9;
const UPDATE_DEFAULTS = {
  Parallelism: 1,
  FailureAction: 'pause',
  Monitor: 5 * NANOSECONDS_PER_S,
  MaxFailureRatio: 0,
  Order: 'stop-first',
} as const;

/** Options that select the optional fields of Docker's `Service` object. */
export interface ServiceView {
  /**
   * Number of containers that joined each service through a `weft.service` label. If this option is
   * set, Docker's `Service` object includes `ServiceStatus`.
   */
  readonly withStatus?: ReadonlyMap<string, DiscoveredCount>;
  /** True to fill the absent fields of the service spec with their defaults. */
  readonly withDefaults?: boolean;
}

/** Builds Docker's `Service` object from a service record. */
export function serviceObject(
  state: ClusterState,
  service: ServiceRecord,
  { withStatus, withDefaults = false }: ServiceView = {},
): Service {
  const { spec, previous, update, job } = service;
  return {
    ...objectHeader(state, 'services', service),
    Spec: withDefaults ? withSpecDefaults(spec) : withLabels(spec),
    ...(previous === undefined ? {} : { PreviousSpec: withLabels(previous.spec) }),
    Endpoint: endpoint(state, service),
    ...(update === undefined ? {} : { UpdateStatus: updateStatus(update) }),
    ...(job === undefined
      ? {}
      : {
          JobStatus: {
            JobIteration: { Index: job.iteration },
            LastExecution: timestamp(job.startedAtMs),
          },
        }),
    ...(withStatus === undefined
      ? {}
      : { ServiceStatus: serviceStatus(state, service, withStatus.get(spec.Name ?? '')) }),
  };
}

/**
 * Builds a service's `Endpoint` field, which is empty without ports and VIPs (swarmkit
 * `allocator/network.go`).
 */
function endpoint(state: ClusterState, { spec, ports, vips }: ServiceRecord): ServiceEndpoint {
  if (ports.length + vips.length === 0) return { Spec: {} };
  const Mode = spec.EndpointSpec?.Mode === 'dnsrr' ? 'dnsrr' : 'vip';
  return {
    Spec: { Mode, Ports: spec.EndpointSpec?.Ports ?? [] },
    Ports: ports,
    VirtualIPs: vips.flatMap((vip) =>
      withPrefixes(state.find('networks', vip.networkId), vip).map((Addr) => ({
        NetworkID: vip.networkId,
        Addr,
      })),
    ),
  };
}

function withLabels(spec: ServiceSpec): ServiceSpec {
  return { ...spec, Labels: spec.Labels ?? {} };
}

function updateStatus({ state, startedAtMs, completedAtMs, message }: UpdateRecord): UpdateStatus {
  return {
    State: state,
    StartedAt: timestamp(startedAtMs),
    ...(completedAtMs === undefined ? {} : { CompletedAt: timestamp(completedAtMs) }),
    Message: message,
  };
}

/**
 * Counts a service's running, desired and completed tasks. For a job, only the current execution
 * counts.
 *
 * @param discovered - Counts of the containers that joined the service by label, which count like
 *   tasks.
 */
function serviceStatus(
  state: ClusterState,
  service: ServiceRecord,
  discovered: DiscoveredCount = { all: 0, serving: 0 },
): ServiceStatus {
  const { spec, job } = service;
  const tasks = [...state.tasksOfService(service.id)].filter(
    (task) => task.jobIteration === job?.iteration,
  );
  const live = tasks.filter(isLive);
  const running = live.filter(({ status }) => status.state === 'running').length;
  const pending = live.filter(({ status }) => status.state !== 'complete').length;
  const completed = tasks.filter((task) => task.status.state === 'complete').length;
  return {
    RunningTasks: discovered.serving + running,
    DesiredTasks: discovered.all + desiredTasks(spec, pending),
    CompletedTasks: isJob(spec) ? completed : 0,
  };
}

/**
 * Returns the desired number of tasks of a service.
 *
 * @param live - Number of tasks that should run and have not completed.
 */
function desiredTasks(spec: ServiceSpec, live: number): number {
  if (isGlobal(spec)) return live;
  return isJob(spec) ? (spec.Mode?.ReplicatedJob?.MaxConcurrent ?? 1) : replicasOf(spec);
}

/**
 * Fills a service spec's absent fields with their defaults (swarmkit `api/defaults/service.go`,
 * moby `daemon/cluster/convert`). The docker CLI requests this form to display a service.
 */
function withSpecDefaults(spec: ServiceSpec): ServiceSpec {
  const { TaskTemplate: task } = spec;
  const { ContainerSpec, Resources = {}, RestartPolicy = {} } = task;
  return {
    ...spec,
    Labels: spec.Labels ?? {},
    TaskTemplate: {
      ...task,
      ContainerSpec: {
        ...ContainerSpec,
        StopGracePeriod: ContainerSpec.StopGracePeriod ?? 10 * NANOSECONDS_PER_S,
        DNSConfig: ContainerSpec.DNSConfig ?? {},
        Isolation: ContainerSpec.Isolation || 'default',
      },
      Resources: {
        ...Resources,
        Limits: Resources.Limits ?? {},
        Reservations: Resources.Reservations ?? {},
      },
      RestartPolicy: {
        ...RestartPolicy,
        Condition: RestartPolicy.Condition || 'any',
        Delay: RestartPolicy.Delay ?? 5 * NANOSECONDS_PER_S,
        MaxAttempts: RestartPolicy.MaxAttempts ?? 0,
      },
      Placement: task.Placement ?? {},
      ForceUpdate: task.ForceUpdate ?? 0,
      Runtime: task.Runtime || 'container',
    },
    UpdateConfig: withUpdateDefaults(spec.UpdateConfig),
    RollbackConfig: withUpdateDefaults(spec.RollbackConfig),
    EndpointSpec: { ...spec.EndpointSpec, Mode: spec.EndpointSpec?.Mode || 'vip' },
  };
}

function withUpdateDefaults(config: UpdateConfig = {}): UpdateConfig {
  return {
    ...UPDATE_DEFAULTS,
    ...config,
    FailureAction: config.FailureAction || UPDATE_DEFAULTS.FailureAction,
    Monitor: config.Monitor || UPDATE_DEFAULTS.Monitor,
    Order: config.Order || UPDATE_DEFAULTS.Order,
  };
}
