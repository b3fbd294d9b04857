import type { Hono } from 'hono';
import type { Task, TaskNetwork, TaskStatus } from '../../protocol/docker/docker-api.ts';
import { engineTaskSpec, withoutZeros } from '../../protocol/docker/engine-spec.ts';
import type { PortConfig } from '../../protocol/docker/service-spec.ts';
import { timestamp } from '../../protocol/http/docker-json.ts';
import {
  parseFilters,
  passes,
  passesSwarmLabels,
  requireValues,
  withKeywords,
} from '../../protocol/http/query-filters.ts';
import type { TaskEjection } from '../../protocol/messages/ejection.ts';
import { runtimeOf } from '../../protocol/options/runtimes.ts';
import { TASK_STATES } from '../../protocol/reported-states.ts';
import type { PortAssignment } from '../../protocol/session-protocol.ts';
import { hungNodeOf } from '../objects/sick-nodes.ts';
import { isOutdated } from '../orchestration/slots.ts';
import type { ClusterState } from '../state/cluster-state.ts';
import { findNode, findService, findTask, taskName } from '../state/lookup.ts';
import type { NetworkRecord, TaskRecord } from '../state/records.ts';
import { newestFirst, stateOrder } from '../state/task-states.ts';
import type { ApiContext } from './api-context.ts';
import { driverOptions, listsIpv6, objectHeader, withPrefixes } from './docker-objects.ts';
import { JsonCache } from './json-cache.ts';
import { listResponse, type ObjectSource } from './listings.ts';
import { logsResponse } from './log-requests.ts';
import { predefinedAttachments } from './predefined-objects.ts';
import { taskFilterOf } from './release-0.2.0-jobs.ts';

/** `_up-to-date` selects the tasks with the current spec, for the docker CLI's progress. */
const FILTERS = [
  '_up-to-date',
  'desired-state',
  'id',
  'label',
  'name',
  'node',
  'runtime',
  'service',
];
/** Values of Docker's `runtime` filter that match every weft task. */
const CONTAINER_RUNTIMES = ['container', ''];

export function taskRoutes(app: Hono, context: ApiContext): void {
  const { state } = context;
  const ejectionOf = ({ serviceId, id }: TaskRecord) => context.local.ejectionOf?.(serviceId, id);
  const objectOf = (source: ObjectSource, task: TaskRecord) =>
    taskObject(source, task, ejectionOf(task));
  const texts = new JsonCache<TaskRecord>(objectOf, (source, task) => {
    const [meshId, ejection] = [meshNetworkId(source, task), ejectionOf(task)];
    const hang = hangOf(source, task);
    return ejection || hang ? JSON.stringify([meshId, ejection, hang]) : meshId;
  });

  app.get('/tasks', (c) => {
    const tasks = selectTasks(state, c.req.query('filters')).filter(taskFilterOf(c, state));
    return listResponse(c, context, tasks, texts.textOf);
  });

  app.get('/tasks/:id', (c) => c.json(objectOf(state, findTask(state, c.req.param('id')))));

  app.get('/tasks/:id/logs', (c) => {
    const task = findTask(state, c.req.param('id'));
    return logsResponse(c, context, { tasks: [task] }, task.spec);
  });
}

/** Sorts by slot, then newest first. As in moby, an unknown or ambiguous filter value throws. */
function selectTasks(state: ClusterState, query: string | undefined): TaskRecord[] {
  const filters = withKeywords(parseFilters(query, FILTERS), 'desired-state');
  requireValues(filters, 'desired-state', TASK_STATES);
  const idsOf = (key: string, find: (reference: string) => { readonly id: string }): Set<string> =>
    new Set(filters.get(key)?.map((reference) => find(reference).id));
  const serviceIds = idsOf('service', (reference) => findService(state, reference));
  const nodeIds = idsOf('node', (reference) => findNode(state, reference));
  const isUpToDate = filters.get('_up-to-date')?.length ? upToDate(state) : () => true;
  const tasks =
    serviceIds.size === 0
      ? [...state.all('tasks')].filter(({ isOneOff }) => !isOneOff) // Proxies and scrapers read this list.
      : [...serviceIds].flatMap((id) => [...state.tasksOfService(id)]);
  return tasks
    .filter(
      (task) =>
        (nodeIds.size === 0 || nodeIds.has(task.nodeId ?? '')) &&
        passes(filters, 'id', (id) => task.id.startsWith(id)) &&
        passes(filters, 'name', (name) => taskName(task).startsWith(name)) &&
        passes(filters, 'desired-state', (desired) => task.desiredState === desired) &&
        passes(filters, 'runtime', (runtime) => CONTAINER_RUNTIMES.includes(runtime)) &&
        passesSwarmLabels(filters, 'label', task.serviceLabels) &&
        isUpToDate(task),
    )
    .sort((a, b) => a.slot - b.slot || newestFirst(a, b));
}

function upToDate(state: ClusterState): (task: TaskRecord) => boolean {
  return (task) => {
    const service = state.find('services', task.serviceId);
    if (service === undefined) return false;
    return !isOutdated(task, state.find('nodes', task.nodeId ?? ''), service);
  };
}

function taskObject(
  state: ObjectSource,
  task: TaskRecord,
  ejection: TaskEjection | undefined,
): Task {
  const { genericResources: resources, jobIteration } = task;
  const attachments = task.attachments.map((attachment) => ({
    Network: attachedNetwork(state, attachment.networkId),
    Addresses: withPrefixes(state.find('networks', attachment.networkId), attachment),
  }));
  const meshId = meshNetworkId(state, task);
  const mesh =
    meshId === undefined ? [] : [{ Network: attachedNetwork(state, meshId), Addresses: [] }];
  const networks = [...attachments, ...mesh, ...predefinedAttachments(task.spec)];
  return {
    ...objectHeader(state, 'tasks', task),
    Name: taskName(task),
    Labels: task.serviceLabels,
    Spec: engineTaskSpec(task.spec),
    ServiceID: task.serviceId,
    ...(task.slot === 0 ? {} : { Slot: task.slot }),
    ...(task.nodeId === undefined ? {} : { NodeID: task.nodeId }),
    Status: {
      ...hangOf(state, task),
      ...taskStatus(task),
      ...(ejection && { Ejection: ejection }),
    },
    DesiredState: task.desiredState,
    ...(networks.length === 0 ? {} : { NetworksAttachments: networks }),
    // The API documents `AssignedGenericResources`, but clients use `GenericResources`.
    ...(resources === undefined
      ? {}
      : { AssignedGenericResources: resources, GenericResources: resources }),
    ...(jobIteration === undefined ? {} : { JobIteration: withoutZeros({ Index: jobIteration }) }),
    Volumes: null,
  };
}

/**
 * Returns the ID of the ingress network if the routing mesh reaches a task through another network.
 * Docker lists the ingress network for such a task. In weft, the task has no address there.
 */
function meshNetworkId(state: ObjectSource, task: TaskRecord): string | undefined {
  if (task.attachments.length === 0) return undefined;
  return state
    .find('services', task.serviceId)
    ?.vips.map(({ networkId }) => networkId)
    .find((id) => !task.networkIds.includes(id) && state.find('networks', id)?.ingress);
}

/** Explains why a task stays `starting`. It may run, so no other node gets its slot. */
function hangOf(state: ObjectSource, task: TaskRecord): Pick<TaskStatus, 'Err'> | undefined {
  const node = task.status.state === 'starting' ? hungNodeOf(state, task) : undefined;
  return node === undefined ? undefined : { Err: `waiting for node ${node}` };
}

function taskStatus(task: TaskRecord): TaskStatus {
  const { state, message, err, timestampMs, pid, exitCode, containerId, ports = [] } = task.status;
  // A process has no container, so the task's ID stands in for the container's ID.
  const ContainerID = containerId ?? (runtimeOf(task.serviceLabels) === 'process' ? task.id : '');
  return {
    Timestamp: timestamp(timestampMs),
    State: state,
    Message: message,
    ...(err === undefined ? {} : { Err: err }),
    ...(task.status.lacksEngine && { LacksEngine: true }),
    // Clients wait for this field before they use the container (swarmkit `agent/exec`, `Do`).
    ...(stateOrder(state) < stateOrder('starting')
      ? {}
      : { ContainerStatus: { ContainerID, PID: pid ?? 0, ExitCode: exitCode ?? 0 } }),
    PortStatus: ports.length === 0 ? {} : { Ports: ports.map(hostPortConfig) },
  };
}

function hostPortConfig({ protocol, targetPort, publishedPort }: PortAssignment): PortConfig {
  return {
    Protocol: protocol,
    TargetPort: targetPort,
    PublishedPort: publishedPort,
    PublishMode: 'host',
  };
}

function attachedNetwork(state: ObjectSource, networkId: string): TaskNetwork {
  const network = state.find('networks', networkId);
  if (network === undefined) return { ID: networkId };
  const { subnet, gateway, subnet6, gateway6 } = network;
  const Configs = [{ Subnet: subnet, Gateway: gateway }];
  if (subnet6 !== undefined && gateway6 !== undefined && listsIpv6(network)) {
    Configs.push({ Subnet: subnet6, Gateway: gateway6 });
  }
  return {
    ...objectHeader(state, 'networks', network),
    Spec: attachedNetworkSpec(network),
    DriverState: { Name: 'overlay', Options: driverOptions(network) },
    IPAMOptions: { Driver: { Name: 'default' }, Configs },
  };
}

/** Builds a network's spec in swarmkit's form, which lists only the requested subnets. */
function attachedNetworkSpec(network: NetworkRecord): NonNullable<TaskNetwork['Spec']> {
  const { Labels = {}, Options = {}, IPAM, Internal = false, Attachable = false } = network.spec;
  const Configs = (IPAM?.Config ?? []).map(({ Subnet = '', IPRange = '' }) => ({
    Subnet,
    Range: IPRange,
    Gateway: (Subnet.includes(':') ? network.gateway6 : network.gateway) ?? '',
  }));
  return {
    Name: network.name,
    Labels,
    ...withoutZeros({
      DriverConfiguration: { Name: 'overlay', Options },
      IPv6Enabled: listsIpv6(network),
      Internal,
      Attachable,
      Ingress: network.ingress,
      ...(IPAM && { IPAMOptions: { Driver: { Name: 'default' }, Configs } }),
    }),
    Scope: 'swarm',
  };
}
