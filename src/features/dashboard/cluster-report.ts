import { NANOSECONDS_PER_MS } from '../../core/durations.ts';
import { formatRestriction } from '../../core/options/port-restrictions.ts';
import type { ClusterEvent } from '../../manager/events/cluster-events.ts';
import type { Manager } from '../../manager/manager.ts';
import { canaryStateOf } from '../../manager/objects/canary-updates.ts';
import { absenceCauseOf } from '../../manager/objects/node-absence.ts';
import type { TaskRecord } from '../../manager/state/records.ts';
import { isLive, slotKeyOf, wasDispatched } from '../../manager/state/task-states.ts';
import type { QueriedNode } from '../../node/queries/node-queries.ts';
import type {
  ClusterReport,
  DashboardEvent,
  ReportedTask,
} from '../../protocol/messages/dashboard-messages.ts';
import type { AddressAssignment, PortAssignment } from '../../protocol/session-protocol.ts';
import { type Change, EVENTS_MAX, nodeChange, serviceChange } from './node-journal.ts';

/** Sentences for the states of an update, each after "The update of service NAME". */
const UPDATE_TEXTS: Readonly<Record<string, string>> = {
  updating: 'started',
  completed: 'completed',
  paused: 'was paused',
  rollback_started: 'is being rolled back',
  rollback_paused: 'was paused during its rollback',
  rollback_completed: 'was rolled back',
};

/**
 * Builds the leader's part of a node report. Workers read the report, so it has names, states and
 * counts, and nothing else from a spec.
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
  const updates = new Map(
    Array.from(state.all('services'), (service) => [
      service.spec.Name,
      canaryStateOf(service) === 'waiting' ? 'canary' : service.update?.state,
    ]),
  );
  return {
    nodes: (health?.nodes() ?? []).map((node) => ({
      id: node.id,
      name: node.description.hostname,
      role: node.role,
      availability: node.availability,
      isDown: node.state === 'down',
      absence: absenceCauseOf(node) && node.message,
    })),
    services: (health?.services() ?? []).map(({ name, running, desired }) => ({
      name,
      running,
      desired,
      update: updates.get(name),
    })),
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
    changedAtMs: status.appliedAtMs ?? status.timestampMs,
    addresses: addressesOf(attachments),
  };
}

/** Converts a Docker event. Omits secrets, configs and the names of images. */
export function dashboardEvents({ Type, Action, Actor, timeNano }: ClusterEvent): DashboardEvent[] {
  const { name = '' } = Actor.Attributes;
  const verb = Action === 'create' ? 'created' : 'removed';
  const changes = (): Change[] => {
    if (Type === 'node') return nodeChanges(name, Action, Actor.Attributes);
    if (Action === 'run')
      return [{ severity: 'info', text: `A command was run with service ${name}`, service: name }];
    if (Action === 'exec_start') {
      const text = `A command was run in a task of service ${name}`;
      return [{ severity: 'info', text, service: name }];
    }
    if (Type === 'service') {
      return Action === 'update'
        ? serviceUpdates(name, Actor.Attributes)
        : [serviceChange(name, verb)];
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

function serviceUpdates(service: string, changed: Attributes): Change[] {
  const { 'replicas.old': before, 'replicas.new': after, 'updatestate.new': state } = changed;
  if (before !== undefined && after !== undefined) {
    const text = `Service ${service} was scaled from ${before} to ${after}`;
    return [{ severity: 'info', text, service }];
  }
  if (changed['canary.new'] === 'waiting') {
    const text = `The canary of service ${service} waits for a decision`;
    return [{ severity: 'info', text, service }];
  }
  if (state === undefined) {
    return [{ severity: 'info', text: `Service ${service} was changed`, service }];
  }
  const severity = state === 'updating' || state === 'completed' ? 'info' : 'warning';
  return [{ severity, text: `The update of service ${service} ${UPDATE_TEXTS[state]}`, service }];
}
