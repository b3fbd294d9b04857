import { NANOSECONDS_PER_MS } from '../../../core/durations.ts';
import type { ClusterEvent } from '../../../manager/events/cluster-events.ts';
import type { Manager } from '../../../manager/manager.ts';
import { absenceCauseOf } from '../../../manager/objects/node-absence.ts';
import type { TaskRecord } from '../../../manager/state/records.ts';
import { isLive, slotKeyOf, wasDispatched } from '../../../manager/state/task-states.ts';
import type { QueriedNode } from '../../../node/queries/node-queries.ts';
import type {
  ClusterReport,
  DashboardEvent,
  ReportedTask,
} from '../../../protocol/messages/dashboard-messages.ts';
import { formatRestriction } from '../../../protocol/options/port-restrictions.ts';
import type { AddressAssignment, PortAssignment } from '../../../protocol/session-protocol.ts';
import { type Change, EVENTS_MAX, nodeChange, serviceChange } from './node-journal.ts';
import { reportedServices } from './service-reports.ts';

/** Sentences for the states of an update, each after "The update of service NAME". */
const UPDATE_TEXTS: Readonly<Record<string, string>> = {
  updating: 'started',
  completed: 'completed',
  paused: 'was paused',
  rollback_started: 'is being rolled back',
  rollback_paused: 'was paused during its rollback',
  rollback_completed: 'was rolled back',
};
/** Sentences for the states of a canary, each after "The canary of service NAME". */
const CANARY_TEXTS: Readonly<Record<string, string>> = {
  running: 'started',
  waiting: 'waits for a decision',
  failed: 'failed',
};

/**
 * Builds the leader's part of a node report. Workers read the report, so only the errors of tasks and
 * the `details` of services have more of a spec than names, states and counts.
 *
 * @param queried - Nodes as targets of queries. The leader reports the tasks of the older nodes.
 */
export function clusterReport(
  { state, health, events }: Pick<Manager, 'state' | 'health' | 'events'>,
  queried: readonly QueriedNode[],
): ClusterReport {
  const tooOld = new Set(queried.filter(({ isTooOld }) => isTooOld).map(({ id }) => id));
  const isUnreported = (task: TaskRecord): boolean =>
    wasDispatched(task)
      ? tooOld.has(task.nodeId ?? '')
      : isLive(task) || task.status.state === 'rejected';
  return {
    nodes: (health?.nodes() ?? []).map((node) => ({
      id: node.id,
      name: node.description.hostname,
      role: node.role,
      availability: node.availability,
      isDown: node.state === 'down',
      absence: absenceCauseOf(node) && node.message,
    })),
    services: reportedServices(state, health?.services() ?? []),
    tasks: [...state.all('tasks')].filter(isUnreported).map(reportedTask),
    events: events.flatMap(dashboardEvents).slice(-EVENTS_MAX),
  };
}

export function addressesOf(attachments: readonly AddressAssignment[]): string[] {
  return attachments.flatMap(({ address, address6 }) => (address6 ? [address, address6] : address));
}

/** Formats a published port as the value of `--publish`. */
export function portText({
  publishedPort,
  targetPort,
  protocol,
  restriction,
}: PortAssignment): string {
  const mapping = `${publishedPort}:${targetPort}/${protocol}`;
  return restriction === undefined ? mapping : `${mapping},${formatRestriction(restriction)}`;
}

function reportedTask(task: TaskRecord): ReportedTask {
  const { id, serviceName, nodeId, status, attachments } = task;
  return {
    id,
    name: `${serviceName}.${slotKeyOf(task)}`,
    service: serviceName,
    ...(nodeId !== undefined && { nodeId }),
    state: status.state,
    ...(status.err !== undefined && { error: status.err }),
    changedAtMs: status.timestampMs,
    addresses: addressesOf(attachments),
  };
}

/** Converts a Docker event. Omits secrets, configs and the names of images. */
export function dashboardEvents(event: ClusterEvent): DashboardEvent[] {
  const { Type, Action, Actor, timeNano } = event;
  const { name = '' } = Actor.Attributes;
  const verb = Action === 'create' ? 'created' : 'removed';
  const changes = (): Change[] => {
    if (Type === 'node') return nodeChanges(name, Action, Actor.Attributes);
    if (Action === 'run' || Action === 'exec_start') {
      const text = `A command was run ${Action === 'run' ? 'with' : 'in a task of'} service ${name}`;
      return [{ severity: 'info', text, service: name }];
    }
    if (Type === 'service') {
      return Action === 'update' ? serviceUpdates(name, event) : [serviceChange(name, verb)];
    }
    const isShown = Type === 'network' && Action !== 'update';
    return isShown ? [{ severity: 'info', text: `Network ${name} was ${verb}` }] : [];
  };
  return changes().map((change) => ({
    atMs: Math.round(timeNano / NANOSECONDS_PER_MS),
    ...change,
  }));
}

type Attributes = ClusterEvent['Actor']['Attributes'];

function nodeChanges(node: string, action: ClusterEvent['Action'], changed: Attributes): Change[] {
  const info = (text: string): Change => ({ severity: 'info', text: `Node ${node} ${text}`, node });
  if (action !== 'update')
    return [info(action === 'create' ? 'joined the cluster' : 'was removed')];
  const { 'role.new': role, 'availability.new': availability, 'state.new': state } = changed;
  return [
    ...(role ? [info(`became a ${role}`)] : []),
    ...(availability ? [info(`changed its availability to ${availability}`)] : []),
    ...(state === 'down' ? [nodeChange(node, 'down')] : []),
    ...(state === 'ready' && changed['state.old'] === 'down' ? [nodeChange(node, 'back')] : []),
  ];
}

/** Words an update of a service's record. One that only renews a status, such as a canary's, has none. */
function serviceUpdates(service: string, { Actor, isSpecChange }: ClusterEvent): Change[] {
  const { Attributes: changed } = Actor;
  const { 'replicas.old': before, 'replicas.new': after, 'updatestate.new': state } = changed;
  const one = (text: string, isFine = true): Change[] => [
    { severity: isFine ? 'info' : 'warning', text, service },
  ];
  if (before !== undefined && after !== undefined) {
    return one(`Service ${service} was scaled from ${before} to ${after}`);
  }
  if (changed['node.new'] !== undefined) {
    return one(`Task ${service}.${changed.slot} was moved to balance the nodes`);
  }
  const canary = changed['canary.new'];
  if (canary !== undefined) {
    return one(`The canary of service ${service} ${CANARY_TEXTS[canary]}`, canary !== 'failed');
  }
  if (changed['canary.old'] !== undefined && !state?.startsWith('rollback')) {
    return one(`The canary of service ${service} ended`);
  }
  if (state === undefined) return isSpecChange ? one(`Service ${service} was changed`) : [];
  const isFine = state === 'updating' || state === 'completed';
  return one(`The update of service ${service} ${UPDATE_TEXTS[state]}`, isFine);
}
