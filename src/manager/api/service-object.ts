import type {
  Service,
  ServiceEndpoint,
  ServiceStatus,
  UpdateStatus,
} from '../../protocol/docker/docker-api.ts';
import { engineEndpointSpec, engineSpec, withoutZeros } from '../../protocol/docker/engine-spec.ts';
import {
  isGlobal,
  isJob,
  replicasOf,
  type ServiceSpec,
  type UpdateConfig,
} from '../../protocol/docker/service-spec.ts';
import { timestamp } from '../../protocol/http/docker-json.ts';
import { traitsOf } from '../../protocol/network-traits.ts';
import { canaryCountOf, canaryShareOf, hasCanary } from '../objects/canary-updates.ts';
import type { DiscoveredCount } from '../objects/discovered-rules.ts';
import { slotsOf } from '../orchestration/slots.ts';
import type { ClusterState } from '../state/cluster-state.ts';
import { indexOf } from '../state/record-indexes.ts';
import type { ServiceRecord, TaskRecord, UpdateRecord } from '../state/records.ts';
import { isLive, isNodeBound } from '../state/task-states.ts';
import { objectHeader, withPrefixes } from './docker-objects.ts';
import type { ObjectSource } from './listings.ts';

const RUNNING_TASKS_BY_SERVICE = indexOf('tasks', (task) =>
  isLive(task) && task.status.state === 'running' && !task.isOneOff ? [task.serviceId] : [],
);
const WANTED_TASKS_BY_SERVICE = indexOf('tasks', (task) =>
  isNodeBound(task) && isLive(task) && task.status.state !== 'complete' && !task.isOneOff
    ? [task.serviceId]
    : [],
);

const NANOSECONDS_PER_S = 1e9;

export interface ServiceView {
  readonly status?: ServiceStatus;
  /** True to fill the absent fields of the service spec with their defaults. */
  readonly withDefaults?: boolean;
  /** True to repeat the networks in the spec's `Networks`, their only place in API 1.24. */
  readonly withSpecNetworks?: boolean;
}

export function serviceObject(
  state: ObjectSource,
  service: ServiceRecord,
  { status, withDefaults = false, withSpecNetworks = false }: ServiceView = {},
): Service {
  const { spec, previous, update, job } = service;
  const shown = (stored: ServiceSpec): ServiceSpec => {
    const { Networks = [] } = stored.TaskTemplate;
    return engineSpec(withSpecNetworks ? { ...stored, Networks } : stored);
  };
  return {
    ...objectHeader(state, 'services', service),
    Spec: shown(withDefaults ? withSpecDefaults(spec) : spec),
    ...(previous === undefined ? {} : { PreviousSpec: shown(previous.spec) }),
    Endpoint: endpoint(state, service),
    ...(update === undefined
      ? {}
      : { UpdateStatus: { ...updateStatus(update), ...canaryStatus(service) } }),
    ...(job === undefined
      ? {}
      : {
          JobStatus: {
            JobIteration: withoutZeros({ Index: job.iteration }),
            LastExecution: timestamp(job.startedAtMs),
          },
        }),
    ...(status && { ServiceStatus: status }),
  };
}

/** The field is empty without ports and VIPs (swarmkit `allocator/network.go`). */
function endpoint(state: ObjectSource, service: ServiceRecord): ServiceEndpoint {
  const { spec, ports, vips, networkIds } = service;
  const floating = service.addresses && {
    FloatingAddresses: service.addresses.map(({ address }) => address),
  };
  if (ports.length + vips.length === 0) return { Spec: {}, ...floating };
  return withoutZeros({
    Spec: spec.EndpointSpec === undefined ? {} : engineEndpointSpec(spec.EndpointSpec),
    Ports: ports,
    VirtualIPs: vips.flatMap((vip) => {
      const network = state.find('networks', vip.networkId);
      const addresses = withPrefixes(network, vip);
      // An ingress VIP leads to the tasks' first network, so its IPv6 side needs IPv6 there.
      const first = network?.ingress ? state.find('networks', networkIds[0] ?? '') : network;
      const hasIpv6 = first?.subnet6 !== undefined && !(network && traitsOf(network).hasRouteVips);
      const answering = hasIpv6 ? addresses : addresses.slice(0, 1);
      return answering.map((Addr) => ({ NetworkID: vip.networkId, Addr }));
    }),
    ...floating,
  });
}

function updateStatus(update: UpdateRecord): UpdateStatus {
  const { state, startedAtMs, completedAtMs, message, waitsFor, failedTaskId } = update;
  return {
    State: state,
    StartedAt: timestamp(startedAtMs),
    ...(completedAtMs === undefined ? {} : { CompletedAt: timestamp(completedAtMs) }),
    Message: message,
    ...(waitsFor && !state.endsWith('paused') && { WaitsFor: waitsFor }),
    ...(failedTaskId && completedAtMs === undefined && { FailedTaskID: failedTaskId }),
  };
}

function canaryStatus(service: ServiceRecord): Pick<UpdateStatus, 'Canary'> {
  if (!hasCanary(service)) return {};
  const { canaryTaskIds: TaskIDs = [] } = service;
  return {
    Canary: {
      Share: canaryShareOf(service),
      DesiredTasks: canaryCountOf(service),
      TaskIDs,
      ...(service.update.isBypassed && { IsBypassed: true }),
    },
  };
}

/** Counts tasks and `discovered` containers alike. Of a job, only the current execution. */
export function serviceStatus(
  state: ClusterState,
  service: ServiceRecord,
  discovered: DiscoveredCount = { all: 0, serving: 0 },
): ServiceStatus {
  const { id, spec } = service;
  const counts = isJob(spec)
    ? jobCountsOf(state, service)
    : {
        RunningTasks: state.count(RUNNING_TASKS_BY_SERVICE, id),
        DesiredTasks: isGlobal(spec) ? state.count(WANTED_TASKS_BY_SERVICE, id) : replicasOf(spec),
        CompletedTasks: 0,
      };
  return {
    ...counts,
    RunningTasks: discovered.serving + counts.RunningTasks,
    DesiredTasks: discovered.all + counts.DesiredTasks,
  };
}

function jobCountsOf(state: ClusterState, service: ServiceRecord): ServiceStatus {
  const { spec, job } = service;
  const tasks = [...state.tasksOfService(service.id)].filter(
    (task) => task.jobIteration === job?.iteration,
  );
  const live = tasks.filter(isLive);
  const pending = live.filter(({ status }) => status.state !== 'complete').length;
  return {
    RunningTasks: live.filter(({ status }) => status.state === 'running').length,
    DesiredTasks: isGlobal(spec) ? pending : (spec.Mode?.ReplicatedJob?.MaxConcurrent ?? 1),
    CompletedTasks: tasks.filter(({ status }) => status.state === 'complete').length,
    ...failuresOf(tasks, service),
  };
}

/** Counts the slots of a job's run that have given up, and those that are tried again. */
function failuresOf(
  tasks: readonly TaskRecord[],
  service: ServiceRecord,
): Pick<ServiceStatus, 'FailedTasks' | 'RetriedTasks'> {
  const hasFailed = ({ status }: TaskRecord) => ['failed', 'rejected'].includes(status.state);
  const open = [...slotsOf(tasks, service).values()].filter(
    ({ holder }) => holder !== undefined && holder.status.state !== 'complete',
  );
  const failed = open.filter(({ holder }) => holder?.isFinal).length;
  const retried = open.filter(({ holder, history }) => !holder?.isFinal && history.some(hasFailed));
  return withoutZeros({ FailedTasks: failed, RetriedTasks: retried.length });
}

/** Fills in the defaults that only `insertDefaults` shows (swarmkit `api/defaults/service.go`). */
function withSpecDefaults(spec: ServiceSpec): ServiceSpec {
  const { TaskTemplate: task } = spec;
  return {
    ...spec,
    TaskTemplate: {
      Resources: {},
      Placement: {},
      ...task,
      ContainerSpec: {
        StopGracePeriod: 10 * NANOSECONDS_PER_S,
        DNSConfig: {},
        ...task.ContainerSpec,
      },
      RestartPolicy: { Delay: 5 * NANOSECONDS_PER_S, ...task.RestartPolicy },
    },
    UpdateConfig: withMonitor(spec.UpdateConfig),
    RollbackConfig: withMonitor(spec.RollbackConfig),
  };
}

function withMonitor(config: UpdateConfig = {}): UpdateConfig {
  return { ...config, Monitor: config.Monitor || 5 * NANOSECONDS_PER_S };
}
