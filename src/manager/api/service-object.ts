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

/** What a service object has beside the usual. */
export interface ServiceView {
  /** Its tasks counted, as lists have it when asked, with the containers that labels join to services. */
  readonly withStatus?: ReadonlyMap<string, DiscoveredCount>;
  /** What its spec leaves out. */
  readonly withDefaults?: boolean;
}

/** Docker's `Service`. */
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

/** Empty if there is nothing that a service could be reached by (swarmkit `allocator/network.go`). */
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
 * Of a job only the tasks of its present execution count.
 *
 * @param labelled - Containers that are part of it beside its tasks: they count as tasks do.
 */
function serviceStatus(
  state: ClusterState,
  service: ServiceRecord,
  labelled: DiscoveredCount = { all: 0, serving: 0 },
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
    RunningTasks: labelled.serving + running,
    DesiredTasks: labelled.all + desiredTasks(spec, pending),
    ...(isJob(spec) ? { CompletedTasks: completed } : { CompletedTasks: 0 }),
  };
}

/** @param live - Tasks that are wanted and not done. */
function desiredTasks(spec: ServiceSpec, live: number): number {
  if (isGlobal(spec)) return live;
  return isJob(spec) ? (spec.Mode?.ReplicatedJob?.MaxConcurrent ?? 1) : replicasOf(spec);
}

const NANOSECONDS_PER_S = 1e9;
const UPDATE = {
  Parallelism: 1,
  FailureAction: 'pause',
  Monitor: 5 * NANOSECONDS_PER_S,
  MaxFailureRatio: 0,
  Order: 'stop-first',
} as const;

/**
 * A spec with all that it leaves out, as it is understood (swarmkit `api/defaults/service.go`, moby
 * `daemon/cluster/convert`). The docker CLI asks for it to show a service.
 */
export function withSpecDefaults(spec: ServiceSpec): ServiceSpec {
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
    ...UPDATE,
    ...config,
    FailureAction: config.FailureAction || UPDATE.FailureAction,
    Monitor: config.Monitor || UPDATE.Monitor,
    Order: config.Order || UPDATE.Order,
  };
}
