// Traffic rules and restricted ports of services. A mistake in their labels would leave a service
// open, so the manager refuses every ambiguous change.

import { isSameJson } from '../../core/json-values.ts';
import type { PortConfig, ServiceSpec } from '../../protocol/docker/service-spec.ts';
import { invalidLabel } from '../../protocol/http/manager-error.ts';
import {
  ACCESS_WARNING,
  accessLabelsOf,
  emptyAccessLabels,
  hasSameAccess,
  invalidAccessLabel,
  misdirectedDenial,
} from '../../protocol/options/access-labels.ts';
import {
  type PortRestriction,
  PUBLISH_LABEL,
  restrictionKey,
  storedRestrictions,
} from '../../protocol/options/port-restrictions.ts';
import { RULE_LABELS } from '../../protocol/options/traffic-rules.ts';
import { usesHostNetwork } from '../spec/predefined-networks.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { ServiceRecord, TaskPortRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isFinished } from '../state/task-states.ts';
import { type AccessGrant, limitsAccess, restrictionsOf } from './access-limits.ts';
import { requireFeature } from './node-features.ts';

/** Replaces a new empty allow list, as after an unset variable, with a list that admits no client. */
export function withClosedAllowList(spec: ServiceSpec, before?: ServiceSpec): ServiceSpec {
  const label = RULE_LABELS.allowFrom;
  const isEmpty = emptyAccessLabels(spec.Labels, before?.Labels).some(({ name }) => name === label);
  return isEmpty ? { ...spec, Labels: { ...spec.Labels, [label]: 'none' } } : spec;
}

/**
 * Validates the access labels of a new or changed service. Labels that an older version stored take
 * effect only when one of them changes.
 *
 * @param before - Service before the change.
 * @returns the field of the record that puts the labels into effect
 * @throws {ManagerError} INVALID if a label is invalid, PRECONDITION if a node is too old
 */
export function admitAccess(
  view: StateView,
  spec: ServiceSpec,
  before?: ServiceRecord,
): Pick<ServiceRecord, 'hasAccessLabels'> {
  const isUnchanged = hasSameAccess(spec.Labels, before?.spec.Labels);
  if (isUnchanged && before?.hasAccessLabels !== true) return {};
  const stored = before?.hasAccessLabels === true ? before.spec.Labels : undefined;
  const ports = (spec.EndpointSpec?.Ports ?? []).map(({ PublishedPort, TargetPort }) => ({
    publishedPort: PublishedPort,
    targetPort: TargetPort,
  }));
  const problem =
    invalidAccessLabel(spec.Labels, stored) ??
    misdirectedDenial(ports, spec.Labels, stored) ??
    emptyAccessLabels(spec.Labels, stored).find(({ name }) =>
      // An empty `weft.publish` lifts the stored restrictions.
      name === PUBLISH_LABEL
        ? before?.spec.Labels?.[name] === undefined && keysOf(spec).length > 0
        : name === RULE_LABELS.allowFrom,
    );
  if (problem !== undefined) throw invalidLabel(problem.name, problem.reason);
  refuseStrayRestrictions(spec, before?.spec);
  const granted = { spec, hasAccessLabels: true };
  if (limitsAccess(granted) && usesHostNetwork(spec.TaskTemplate)) {
    const [name = ''] = Object.keys(accessLabelsOf(spec.Labels));
    throw invalidLabel(
      name,
      'weft sees no traffic of the network host, expected an overlay network',
    );
  }
  if (!isUnchanged && limitsAccess(granted)) {
    requireFeature(view.all('nodes'), 'traffic-rules', `limit the access to service ${spec.Name}`);
  }
  return { hasAccessLabels: true };
}

/**
 * Refuses the restriction of a port that the service does not publish, which suggests that another
 * port is open by mistake. An update that only removes ports may leave their restrictions behind.
 */
function refuseStrayRestrictions(spec: ServiceSpec, before: ServiceSpec | undefined): void {
  const keys = keysOf(spec);
  const stray = [...storedRestrictions(spec).keys()].find((key) => !keys.includes(key));
  if (stray === undefined) return;
  if (before !== undefined && spec.Labels?.[PUBLISH_LABEL] === before.Labels?.[PUBLISH_LABEL]) {
    const known = new Set(keysOf(before));
    if (keys.every((key) => known.has(key))) return;
  }
  const expected = keys.length === 0 ? 'a published port' : `one of its ports, such as ${keys[0]}`;
  throw invalidLabel(
    PUBLISH_LABEL,
    `service ${spec.Name} does not publish port ${stray}, expected ${expected}`,
  );
}

/**
 * Refuses an update that opens a restricted port only because the label is missing. A client that
 * does not know the label sends such an update.
 *
 * @throws {ManagerError} INVALID if a restricted port stays published
 */
export function refuseLostRestrictions(before: ServiceRecord, spec: ServiceSpec): void {
  if (spec.Labels?.[PUBLISH_LABEL] !== undefined) return;
  const restrictionOf = restrictionsOf(before);
  const ports = spec.EndpointSpec?.Ports ?? [];
  const lost = before.ports.find(
    (port) => restrictionOf(port) !== undefined && ports.some((other) => isSuccessor(port, other)),
  );
  if (lost === undefined) return;
  throw invalidLabel(
    PUBLISH_LABEL,
    `the update would open the restricted port ${restrictionKey(lost)} to all clients, ` +
      `expected the label with its value ${JSON.stringify(before.spec.Labels?.[PUBLISH_LABEL])}, or with an empty value to open the port`,
  );
}

/** Checks whether `after` has the published number or the target of the earlier port `before`. */
export function isSuccessor(before: PortConfig, after: PortConfig): boolean {
  const isSameNumber = before.PublishedPort !== 0 && before.PublishedPort === after.PublishedPort;
  return (
    before.Protocol === after.Protocol && (isSameNumber || before.TargetPort === after.TargetPort)
  );
}

function keysOf({ EndpointSpec }: ServiceSpec): string[] {
  return (EndpointSpec?.Ports ?? []).map(restrictionKey);
}

/**
 * Copies a changed service's restrictions to the host-mode ports of its tasks. A port that the
 * service no longer publishes keeps its restriction until the task has stopped.
 */
export function restrictTaskPorts(draft: Draft, service: ServiceRecord, before: AccessGrant): void {
  if (service.hasAccessLabels !== true && before.hasAccessLabels !== true) return;
  const current = new Map(hostPortsOf(service).map((port) => [restrictionKey(port), port]));
  for (const task of [...draft.tasksOfService(service.id)]) {
    if (isFinished(task.status.state)) continue;
    const hostPorts = task.hostPorts.map((port) => {
      const now = current.get(restrictionKey(port));
      return now === undefined ? port : withRestriction(port, now.restriction);
    });
    if (!isSameJson(hostPorts, task.hostPorts)) {
      draft.save('tasks', { ...task, hostPorts });
    }
  }
}

/** Lists the host-mode ports of a service's new tasks, with their restrictions. */
export function hostPortsOf(service: ServiceRecord): TaskPortRecord[] {
  const ports = service.ports.filter((port) => port.PublishMode === 'host');
  if (ports.length === 0) return ports;
  const restrictionOf = restrictionsOf(service);
  return ports.map((port) => withRestriction(port, restrictionOf(port)));
}

function withRestriction(
  { restriction: _, ...port }: TaskPortRecord,
  restriction: PortRestriction | undefined,
): TaskPortRecord {
  return restriction === undefined ? port : { ...port, restriction };
}

/** Returns the warnings about the new empty lists of rules in an accepted request. */
export function emptyListWarnings({ Labels }: ServiceSpec, before?: ServiceSpec): string[] {
  const effects: Readonly<Record<string, string>> = {
    [RULE_LABELS.allowFrom]: 'the service accepts no client; use "any" to accept every client',
    [RULE_LABELS.denyFrom]: 'it refuses no client',
  };
  return emptyAccessLabels(Labels, before?.Labels).flatMap(({ name }) =>
    name in effects ? `${ACCESS_WARNING}the label ${name} is empty, so ${effects[name]}` : [],
  );
}
