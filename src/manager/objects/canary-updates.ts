// Start and end of canary updates. During a canary, `ServiceRecord.previous` stays the spec of the
// old tasks, whatever else changes. A canary task shares its slot with an old task.

import type { CanaryAssignment } from '../../protocol/balancing-protocol.ts';
import { isIngressPort, replicasOf } from '../../protocol/docker/service-spec.ts';
import { invalid, preconditionFailed } from '../../protocol/http/manager-error.ts';
import { HTTP_OPTION, routeName } from '../../protocol/options/http-routes.ts';
import { POLICIES, readPolicies } from '../../protocol/options/service-policies.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { CanaryRecord, ServiceRecord, TaskRecord, UpdateRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isLive } from '../state/task-states.ts';
import { portName } from './port-allocation.ts';
import { retireTask } from './task-lifecycle.ts';

/** Tolerance for rounding errors, which would turn 7% of 100 replicas into 8 tasks. */
const ROUNDING_ERROR = 1e-9;

export interface CanaryService extends ServiceRecord {
  readonly previous: NonNullable<ServiceRecord['previous']>;
  readonly update: UpdateRecord & { readonly canary: CanaryRecord };
}

export function hasCanary(service: ServiceRecord): service is CanaryService {
  return service.update?.canary !== undefined && service.previous !== undefined;
}

/** Summarizes a service's canary for events and the dashboard. Returns undefined without a canary. */
export function canaryStateOf(
  service: ServiceRecord,
): 'running' | 'waiting' | 'failed' | undefined {
  if (!hasCanary(service)) return undefined;
  if (service.update.failures > 0) return 'failed';
  return service.update.state === 'paused' ? 'waiting' : 'running';
}

/** Returns the share of new connections that a service's canary tasks get. */
export function canaryShareOf(service: ServiceRecord): number {
  return hasCanary(service) ? (readPolicies(service.spec.Labels).canaryShare ?? 0) : 0;
}

export function canaryCountOf(service: CanaryService): number {
  const exact = canaryShareOf(service) * replicasOf(service.spec);
  return Math.max(0, Math.ceil(exact - ROUNDING_ERROR));
}

/** Checks whether a task is a canary that should run, or on which the restart policy gave up. */
export function isCanaryTask(task: TaskRecord, service: ServiceRecord): boolean {
  if (!hasCanary(service) || task.taskVersion !== service.taskVersion) return false;
  return isLive(task) || (task.isFinal && task.desiredState !== 'remove');
}

export function canaryTasksOf(view: StateView, service: CanaryService): TaskRecord[] {
  return [...view.tasksOfService(service.id)].filter((task) => isCanaryTask(task, service));
}

/** Returns the canary tasks and their share for the nodes. Stopping canaries get no share. */
export function canaryAssignmentOf(service: ServiceRecord): CanaryAssignment | undefined {
  const { canaryTaskIds: taskIds } = service;
  return taskIds === undefined ? undefined : { share: canaryShareOf(service), taskIds };
}

/** Returns the service as its old tasks see it: the previous spec with the current replicas. */
export function stableServiceOf(service: CanaryService): ServiceRecord {
  const { id, createdAtMs, updatedAtMs, vips, spec, previous, update } = service;
  return {
    ...{ id, createdAtMs, updatedAtMs, vips },
    ...previous,
    ...update.canary,
    spec: { ...previous.spec, ...(spec.Mode && { Mode: spec.Mode }) },
  };
}

/**
 * Starts, keeps or ends the canary phase for a change of a service's spec.
 *
 * @param after - Record that an ordinary update would store.
 * @throws {ManagerError} INVALID if the old tasks could not serve beside the new tasks
 */
export function applyCanary(
  draft: Draft,
  before: ServiceRecord,
  after: ServiceRecord,
  nowMs: number,
): ServiceRecord {
  const isWanted = readPolicies(after.spec.Labels).canaryShare !== undefined;
  if (!hasCanary(before)) {
    if (!isWanted || after.previous === undefined || !canStart(draft, before, after)) return after;
    const { networkIds, ports, hasHostOptions } = before;
    const canary = { networkIds, ports, ...(hasHostOptions && { hasHostOptions }) };
    return started(withPrevious(after, after.previous), canary, nowMs);
  }
  const { previous, update } = before;
  const staged = withPrevious(after, previous);
  if (after.taskVersion === before.taskVersion) {
    if (!isWanted) return promoted(draft, { ...staged, update }, nowMs);
    refuseBreakingChange(update.canary, staged);
    return { ...staged, update };
  }
  stopCanaries(draft, canaryTasksOf(draft, before), nowMs);
  if (after.taskVersion === previous.taskVersion) return after;
  return isWanted ? started(staged, update.canary, nowMs) : staged;
}

/**
 * Sets the target of a rollback, with the number of replicas that a user has last chosen. A number
 * from autoscaling, which may be 0, must not become the fixed number of the old spec.
 */
function withPrevious(
  service: ServiceRecord,
  previous: CanaryService['previous'],
): Omit<CanaryService, 'update'> {
  const { Mode, Labels } = service.spec;
  const isFixed = Mode !== undefined && readPolicies(Labels).replicas === undefined;
  const spec = isFixed ? { ...previous.spec, Mode } : previous.spec;
  return { ...service, previous: { ...previous, spec } };
}

/** Checks whether an update brings a new kind of task, and has old tasks to compare it with. */
function canStart(view: StateView, before: ServiceRecord, after: ServiceRecord): boolean {
  if (after.taskVersion === before.taskVersion) return false;
  const live = [...view.tasksOfService(before.id)].filter(isLive);
  // An update that undoes an unfinished update finds its tasks already in service.
  if (live.some(({ taskVersion }) => taskVersion === after.taskVersion)) return false;
  const isAutoscaled = readPolicies(after.spec.Labels).replicas !== undefined;
  return isAutoscaled || (live.length > 0 && replicasOf(after.spec) > 0);
}

function started(service: ServiceRecord, canary: CanaryRecord, nowMs: number): ServiceRecord {
  refuseBreakingChange(canary, service);
  const times = { startedAtMs: nowMs, roundAtMs: nowMs };
  const message = 'canary starting';
  return { ...service, update: { state: 'updating', message, ...times, failures: 0, canary } };
}

/** Refuses a change that would cut off the old tasks, because VIPs and ports change at once. */
function refuseBreakingChange(old: CanaryRecord, service: ServiceRecord): void {
  const { spec, networkIds, ports, routes = [], previous } = service;
  const refuse = (change: string, field: string): never => {
    throw invalid(
      `Cannot run a canary of service ${spec.Name}: the update ${change}, which the old tasks need, expected that change in an update with ${POLICIES.canaryShare.label}=none`,
      field,
    );
  };
  const [first] = old.networkIds;
  const isFirstKept = first === undefined || first === networkIds[0];
  if (!isFirstKept || old.networkIds.some((id) => !networkIds.includes(id))) {
    refuse('removes a network or changes the first network', 'TaskTemplate.Networks');
  }
  const targets = new Map(ports.filter(isIngressPort).map((p) => [portName(p), p.TargetPort]));
  for (const port of old.ports.filter(isIngressPort)) {
    if ((targets.get(portName(port)) ?? port.TargetPort) === port.TargetPort) continue;
    refuse(`changes the target of port ${port.PublishedPort}`, 'EndpointSpec.Ports');
  }
  const routed = new Map(routes.map((route) => [routeName(route), route.port]));
  for (const route of previous?.routes ?? []) {
    if ((routed.get(routeName(route)) ?? route.port) === route.port) continue;
    refuse(`changes the port of route ${routeName(route)}`, `Labels["${HTTP_OPTION.label}"]`);
  }
}

/**
 * Ends the canary phase, and lets the rolling update replace the old tasks.
 *
 * @param verdict - Reason for an automatic decision.
 * @throws {ManagerError} PRECONDITION if the service has no canary
 */
export function continueCanary(
  draft: Draft,
  service: ServiceRecord,
  nowMs: number,
  verdict?: string,
): ServiceRecord {
  if (!hasCanary(service)) {
    throw preconditionFailed(
      `Cannot continue the update of service ${service.spec.Name}: the service has no canary, expected an update with --canary`,
    );
  }
  const record = { ...promoted(draft, service, nowMs, verdict), updatedAtMs: nowMs };
  draft.save('services', record);
  return record;
}

/** Turns the running canaries into ordinary tasks. The orchestrator then stops their old tasks. */
function promoted(
  draft: Draft,
  service: CanaryService,
  nowMs: number,
  verdict?: string,
): ServiceRecord {
  const { running = [], other = [] } = Object.groupBy(canaryTasksOf(draft, service), (task) =>
    task.status.state === 'running' ? 'running' : 'other',
  );
  // The slot of a canary that does not run waits for its turn in the rolling update.
  stopCanaries(draft, other, nowMs);
  const slots = new Set(running.map(({ slot }) => slot));
  for (const task of [...draft.tasksOfService(service.id)]) {
    if (task.isFinal && slots.has(task.slot)) draft.save('tasks', { ...task, isFinal: false });
  }
  const { canaryTaskIds: _, ...rest } = service;
  const update: UpdateRecord = {
    state: 'updating',
    message: verdict === undefined ? 'update in progress' : `update in progress: ${verdict}`,
    startedAtMs: service.update.startedAtMs,
    roundAtMs: nowMs,
    failures: 0,
    ...(verdict === undefined ? {} : { verdict }),
  };
  return { ...rest, update };
}

/** Shuts canary tasks down, and keeps them as history. */
export function stopCanaries(draft: Draft, tasks: readonly TaskRecord[], nowMs: number): void {
  for (const task of tasks) retireTask(draft, { ...task, isFinal: false }, 'shutdown', nowMs);
}
